"""The planners of a large cluster together, in virtual time, and beside those of the last release.

Every member has a link to every other. `pytest -s` prints the figures.
"""

import sys
from collections import Counter
from types import ModuleType

import pytest
from msgspec.structs import replace

from parti_shard import detours
from parti_shard.detours import DIRECT
from parti_shard.ids import NO_MEMBER
from parti_shard.state_machine.commands import MemberRecord
from tests.released.programs import LAST_RELEASE, released_text

pytestmark = pytest.mark.slow

STEP_MS = 100  # the time of a probe that passes or is refused
CONNECT_MS = 600
SILENT_TUNNEL_MS = 2_500
S = 1_000
OPENED_MAX, RELAYED_MAX = 16, 40  # by one member in one second


@pytest.fixture
def last_release(monkeypatch):
    module = ModuleType("released_detours")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(released_text(LAST_RELEASE, "sidecar/parti_shard/detours.py"), vars(module))
    return module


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


def after_66_of_200_have_died(module, zones, how):
    """Return the most tunnels a second that a member has opened, and that one has relayed."""
    dead = range(1, 67)
    cluster = Cluster(module, zones, NO_MEMBER, lambda _, target: target in dead, how, dead)
    cluster.run(500)
    cluster.leader = 200  # which gives every session a whole lease more
    cluster.run(4 * S)
    cluster.end_sessions(dead)
    cluster.run(3 * S)
    peaks = max(cluster.opened.values()), max(cluster.relayed.values())
    sys.stdout.write(f"{module.__name__}: tunnels a second, opened and relayed: {peaks}\n")
    return peaks


THREE_ZONES = "a" * 66 + "bc" * 67


@pytest.mark.parametrize(
    ("zones", "how"),
    [(THREE_ZONES, "SILENT"), ("a" * 200, "REFUSED"), ("a" * 66 + "b" * 133 + "c", "SILENT")],
    ids=["a zone vanishes", "crashes in one zone", "the leader is alone in the third zone"],
)
def test_dead_members_cause_few_tunnels_at_each_member(zones, how):
    opened, relayed = after_66_of_200_have_died(detours, zones, how)
    assert 0 < opened <= OPENED_MAX
    assert 0 < relayed <= RELAYED_MAX


@pytest.mark.parametrize(
    ("size", "third", "labelled", "how"),
    [
        (60, 60, True, "SILENT"),
        (20, 20, True, "REFUSED"),
        (20, 20, False, "SILENT"),
        (10, 1, True, "SILENT"),
        (10, 1, False, "SILENT"),
    ],
)
def test_a_cut_between_zones_heals_within_a_second_of_the_last_release(
    last_release, size, third, labelled, how
):
    zones = "ab" * size + "c" * third
    labels = zones if labelled else [""] * len(zones)

    def is_cut(me, target):
        return zones[me - 1] + zones[target - 1] in ("ab", "ba")

    old, new = (Cluster(each, labels, len(zones), is_cut, how) for each in (last_release, detours))
    old_ms, new_ms = old.healed_after_ms(), new.healed_after_ms()
    sys.stdout.write(f"zones of {size}: healed after {new_ms} ms, released: {old_ms} ms\n")
    assert new_ms <= old_ms + S
    assert third == 1 or new.opened.total() <= 1.05 * old.opened.total()


def test_the_leader_finds_a_zone_whose_sessions_have_ended(last_release):
    """Only the leader's direction is cut, so it gets no sign of life."""
    far, took_ms = range(1, 61), []
    for module in (last_release, detours):
        cluster = Cluster(module, "a" * 60 + "bc" * 60, 61, lambda a, b: a == 61 and b in far)
        cluster.end_sessions(far)
        took_ms.append(cluster.healed_after_ms())
    assert took_ms[1] <= took_ms[0] + S
