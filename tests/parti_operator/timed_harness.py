"""A rig whose pods start and stop as slowly as on the testbed, to time changes in virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter

from parti_operator.kube.api import POD
from parti_operator.observed import Intent
from tests.parti_operator.memory_harness import MemoryHarness
from tests.parti_operator.memory_sidecars import MemorySidecars
from tests.parti_operator.rig import STEP_S, Rig
from tests.parti_operator.virtual_time import now_ms

SIDECAR_STARTS_MS, READY_MS, GONE_MS = 1_400, 3_200, 6_000
COMMIT_S = 0.01  # of an admin call, and of the removal of a member
API_MS = 10


class TimedSidecars(MemorySidecars):
    """Sidecars whose removed members lose their votes at once, and leave when they have stopped."""

    async def carry_out(self, address, action):
        await asyncio.sleep(COMMIT_S)
        await super().carry_out(address, action)

    def _promote(self, cluster):
        """Also spread the votes over zones, as a leader does; a batch needs them spread."""
        super()._promote(cluster)
        zones = Counter(voter.zone for voter in cluster.voters())
        crowded = [
            v for v in cluster.voters() if zones[v.zone] > 1 and v.member_id != cluster.leader
        ]
        apart = (m for m in cluster.members.values() if m.zone not in zones and self._may_own(m))
        if crowded and (learner := next(apart, None)):
            crowded[0].voter, learner.voter = False, True
            cluster.config_index += 1

    def _remove_one(self, cluster):
        going = [m for m in cluster.members.values() if m.intent is Intent.REMOVE and not m.voter]
        ended = [member for member in going if self._process_of(member.member_id) is None]
        for member in ended[: round(STEP_S / COMMIT_S)]:
            del cluster.members[member.member_id]
            cluster.config_index += 1


class TimedHarness(MemoryHarness):
    """Kubelets that take their time, and a disruption budget of one pod."""

    def __init__(self, kube, sidecars):
        super().__init__(kube, sidecars)
        self._since_ms = {}

    def step(self):
        super().step()
        self.kube.evictions_allowed = all(map(is_serving, self.kube.all(POD)))

    def _has_lasted(self, pod, what, time_ms):
        since_ms = self._since_ms.setdefault((pod["metadata"]["uid"], what), now_ms())
        return now_ms() - since_ms >= time_ms

    def _start(self, pod):
        if self._has_lasted(pod, "exists", SIDECAR_STARTS_MS):
            super()._start(pod)

    def _set_ready(self, pod, *, ready):
        if not (ready and is_serving(pod)):
            super()._set_ready(pod, ready=ready and self._has_lasted(pod, "exists", READY_MS))

    def _end(self, pod):
        if self._has_lasted(pod, "terminates", GONE_MS):
            super()._end(pod)


class TimedRig(Rig):
    new_sidecars, new_harness = TimedSidecars, TimedHarness

    def __init__(self):
        super().__init__(latency_ms=API_MS)


def is_serving(pod):
    ready = {"type": "Ready", "status": "True"} in pod["status"].get("conditions", ())
    return ready and "deletionTimestamp" not in pod["metadata"]
