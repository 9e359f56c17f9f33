"""A rig whose pods start and stop as slowly as on the testbed, to time changes in virtual time."""

import asyncio

from parti_operator.kube.api import POD
from parti_operator.names import ADMIN_PORT
from tests.parti_operator.memory_harness import MemoryHarness
from tests.parti_operator.memory_sidecars import MemorySidecars
from tests.parti_operator.rig import Rig
from tests.parti_operator.virtual_time import now_ms

SIDECAR_STARTS_MS, READY_MS, GONE_MS = 1_400, 3_200, 6_000
COMMIT_S = 0.01
API_MS = 10


class TimedSidecars(MemorySidecars):
    """Sidecars whose admin calls take the time of a commit."""

    async def carry_out(self, address, action):
        await asyncio.sleep(COMMIT_S)
        await super().carry_out(address, action)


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
        if process := self.sidecars.processes.get(f"{pod['status'].get('podIP')}:{ADMIN_PORT}"):
            process.draining = True  # a voter gives its vote away meanwhile
        if self._has_lasted(pod, "terminates", GONE_MS):
            super()._end(pod)


class TimedRig(Rig):
    new_sidecars, new_harness = TimedSidecars, TimedHarness

    def __init__(self):
        super().__init__(latency_ms=API_MS)


def is_serving(pod):
    ready = {"type": "Ready", "status": "True"} in pod["status"].get("conditions", ())
    return ready and "deletionTimestamp" not in pod["metadata"]
