"""The detour planners of a cluster together, in virtual time. Each member links to every other."""

from collections import Counter

from msgspec.structs import replace

from parti_shard.detours import DIRECT
from parti_shard.state_machine.commands import MemberRecord

STEP_MS = 100  # the time of a probe that passes or is refused
CONNECT_MS = 600
SILENT_TUNNEL_MS = 2_500
S = 1_000


class Cluster:
    """Member n is in `zones[n - 1]`. The paths for which `is_cut` holds fail as `how` says."""

    def __init__(self, module, zones, leader, is_cut, how="SILENT", dead=()):
        self.members = {n: MemberRecord(f"m{n}", "", z, session=n) for n, z in enumerate(zones, 1)}
        self.planners = {n: module.DetourPlanner(n) for n in self.members if n not in dead}
        self.leader, self.now_ms = leader, 0
        self.opened, self.relayed = Counter(), Counter()  # tunnels, by member and second
        self.cut = {(a, b) for a in self.planners for b in self.members if is_cut(a, b)}
        self._passed, self._failed = module.Result.PASSED, module.Result[how]
        for me, target in sorted(self.cut):
            self.planners[me].link_failed(target, self.members, leader)

    def end_sessions(self, members):
        for each in members:
            self.members[each] = replace(self.members[each], session=0)

    def _finish(self, me, probe):
        via, target = probe.via, probe.target
        hops = {(me, target)} if via == DIRECT else {(me, via), (via, target)}
        silent_ms = CONNECT_MS if via in (DIRECT, target) else SILENT_TUNNEL_MS
        if self.cut.isdisjoint(hops):
            self.planners[me].probed(probe, self._passed, self.now_ms)
            if via != DIRECT:
                self.planners[target].heard(me, on_detour=True)
        elif self._failed.name == "REFUSED" or self.now_ms >= probe.began_ms + silent_ms:
            self.planners[me].probed(probe, self._failed, self.now_ms)

    def run(self, duration_ms):
        for _ in range(duration_ms // STEP_MS):
            self.now_ms += STEP_MS
            for me, planner in self.planners.items():
                for probe in planner.probes:
                    self._finish(me, probe)
                planner.poll(self.now_ms, self.members, self.leader)
                for probe in planner.probes:
                    if probe.began_ms == self.now_ms and probe.via != DIRECT:
                        self.opened[me, self.now_ms // S] += 1
                        self.relayed[probe.via, self.now_ms // S] += (me, probe.via) not in self.cut

    def healed_after_ms(self):
        while sum(len(each.vias) for each in self.planners.values()) < len(self.cut):
            assert self.now_ms < 20 * S
            self.run(STEP_MS)
        return self.now_ms
