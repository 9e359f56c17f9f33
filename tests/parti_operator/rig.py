"""Run a whole operator against the in-memory harness, on virtual time, without kopf or gRPC.

`Rig.play(script)` runs the harness alongside a test script. The script can crash the operator
before or after any action and start a new one, which has none of the old one's memory.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

from parti_operator.admin_client import Sidecars
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    CRON_JOB,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    NODE,
    PARTI_CLUSTER,
    POD,
    SERVICE,
    STATEFUL_SET,
    Object,
)
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.kube.resync import Resync
from parti_operator.metrics import Metrics
from parti_operator.plan import plan, refuse
from parti_operator.reconcile.act import Actor
from parti_operator.reconcile.cluster_ownership import ClusterOwnership
from parti_operator.reconcile.events import Recorder
from parti_operator.reconcile.failpoints import Failpoints
from parti_operator.reconcile.fleet import Fleet
from parti_operator.reconcile.observe import Encryption, Observer
from parti_operator.reconcile.queue import QueueLimits, WorkQueue
from parti_operator.reconcile.reconciler import Reconciler
from parti_operator.reconcile.statuses import Statuses
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster, with_defaults
from tests.parti_operator.memory_harness import MemoryHarness
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.memory_sidecars import Cluster, MemorySidecars
from tests.parti_operator.virtual_time import now_ms, run_virtual

STEP_S = 0.2
WALL_MS = 1_790_000_000_000  # the wall clock at virtual time 0
KINDS = (
    PARTI_CLUSTER,
    STATEFUL_SET,
    POD,
    CLAIM,
    SERVICE,
    CONFIG_MAP,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    NODE,
)


def wall_ms() -> int:
    return WALL_MS + now_ms()


class Crash(BaseException):
    """Raised by a failpoint to simulate the death of the operator process."""


class Forever:
    """A Lease that never expires."""

    remaining_ms = 1_000_000


class OperatorRun:
    """One simulated operator process."""

    def __init__(
        self, rig: Rig, failpoint: str = "", *, name: str = "parti/operator", image: str = ""
    ) -> None:
        self.crashed = asyncio.Event()
        self.ownership = ClusterOwnership(name)
        self.metrics = Metrics()
        self._rig = rig
        kube = rig.kube
        self.cache = Cache(self._changed)
        self.resync = Resync(
            kube,
            self.cache,
            kinds=KINDS,
            optional=(CRON_JOB,),
            namespaces=(),
            missed=lambda _plural, _number: None,
        )
        self.queue: WorkQueue[ClusterKey] = WorkQueue(
            self._reconcile, limits=QueueLimits(), jitter=rig.chance.random
        )
        encryption, asked = rig.encryption()
        observer = Observer(
            kube,
            self.cache,
            asked,
            Fleet(
                rolls_max=rig.rolls_max,
                count=lambda: self.cache.count(PARTI_CLUSTER),
                wake=self._changed,
            ),
            sidecar_image=image or SIDECAR_IMAGE,
            reads_nodes=True,
            optional_kinds=lambda: self.resync.known_optional,
        )
        observer.encryption = encryption
        actor = Actor(
            kube,
            asked,
            Forever(),
            failpoints=Failpoints(failpoint, self._crash),
            count=lambda action, outcome: self.metrics.actions.labels(action, outcome).inc(),
            certificates=encryption.secrets if encryption is not None else None,
        )
        recorder = Recorder(
            kube, instance="op", clock_ms=now_ms, wall_ms=wall_ms, dropped=lambda _why: None
        )
        self.reconciler = Reconciler(
            Statuses(kube, observer, self.ownership),
            observer,
            actor,
            recorder,
            self.metrics,
            make_plan=plan,
            refuse=refuse,
            wall_ms=wall_ms,
        )
        self._tasks: list[asyncio.Task[Any]] = []

    async def start(self) -> None:
        self._rig.kube.feed(self.cache)
        await self.resync.first()
        self._tasks = [
            asyncio.create_task(self.queue.run()),
            asyncio.create_task(self.resync.run(600_000)),
        ]

    async def end(self) -> None:
        """Stop the operator at once, as if it were killed."""
        self._rig.kube.unfeed(self.cache)
        for task in self._tasks:
            task.cancel()
        await self.queue.drain(0)
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _changed(self, key: ClusterKey) -> None:
        if not self.crashed.is_set():
            self.queue.add(key)

    def _crash(self) -> None:
        self.crashed.set()
        raise Crash

    async def _reconcile(self, key: ClusterKey) -> int | None:
        """Run a pass, unless the process has crashed: then no cleanup or retry may run."""
        if self.crashed.is_set():
            return None
        try:
            return await self.reconciler.reconcile(key)
        except Crash:
            return None


class Rig:
    """The fake API server, sidecars and harness on which tests start operators."""

    new_harness = MemoryHarness
    new_sidecars = MemorySidecars

    def __init__(
        self, seed: int = 1, latency_ms: int = 1, sidecars: Sidecars | None = None
    ) -> None:
        """If `sidecars` are given, they replace the simulated ones and the harness is idle."""
        self.chance = random.Random(seed)
        self.kube = MemoryKube(latency_ms)
        self.sidecars = self.new_sidecars()
        self.asked: Sidecars = sidecars or self.sidecars
        self.harness = self.new_harness(self.kube, self.sidecars)
        self.rolls_max = 1  # for operators started from now on
        self._stands_still = sidecars is not None

    def encryption(self) -> tuple[Encryption | None, Sidecars]:
        """Return a new operator's TLS support (none here) and its sidecar client."""
        return None, self.asked

    def play(self, script: Callable[[], Awaitable[None]]) -> None:
        """Run the script on virtual time while the harness advances in the background."""

        async def main() -> None:
            harness = asyncio.create_task(self._run_harness())
            try:
                await script()
            finally:
                harness.cancel()
                await asyncio.gather(harness, return_exceptions=True)

        run_virtual(main())

    async def operator(self, failpoint: str = "", **how: str) -> OperatorRun:
        """Start an operator; `how` may set its installation `name` and default sidecar `image`."""
        run = OperatorRun(self, failpoint, **how)
        await run.start()
        return run

    def create(self, name: str = "orders", **spec: Any) -> Object:
        """Create a PartiCluster with these spec fields and the CRD's defaults."""
        return self.kube.put(particluster(name=name, **spec))

    def change(self, name: str = "orders", **spec: Any) -> None:
        found = self.cluster(name)
        wanted = with_defaults({**found, "spec": {**found["spec"], **spec}})
        self.kube.edit(PARTI_CLUSTER, "shop", name, {"spec": wanted["spec"]})

    def cluster(self, name: str = "orders") -> Object:
        found = self.kube.find(PARTI_CLUSTER, "shop", name)
        assert found is not None
        return found

    def status(self, name: str = "orders") -> dict[str, Any]:
        return dict(self.cluster(name).get("status") or {})

    def raft(self, name: str = "orders") -> Cluster:
        """Return the cluster's replicated state in the simulated sidecars."""
        [found] = [c for c in self.sidecars.clusters.values() if c.group == f"shop/{name}"]
        return found

    def pods(self) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.kube.all(POD)]

    def is_settled(self, replicas: int, name: str = "orders") -> bool:
        """Return whether the status reports `replicas` ready pods and all partitions owned."""
        status = self.status(name)
        partitions = status.get("partitions") or {}
        return (
            status.get("phase") == "Ready"
            and status.get("observedGeneration") == self.cluster(name)["metadata"]["generation"]
            and status.get("ready") == f"{replicas}/{replicas}"
            and len(self.raft(name).members) == replicas
            and partitions.get("owned") == partitions.get("total")
        )

    async def until(
        self, condition: Callable[[], bool], what: str, within_s: float = 300.0
    ) -> float:
        """Wait until the condition holds, and return how many seconds that took."""
        began_s = asyncio.get_running_loop().time()
        while not condition():
            waited_s = asyncio.get_running_loop().time() - began_s
            assert waited_s < within_s, f"not {what} within {within_s} s: {self._phases()}"
            await asyncio.sleep(0.05)
        return asyncio.get_running_loop().time() - began_s

    def _phases(self) -> dict[str, Any]:
        clusters = self.kube.all(PARTI_CLUSTER)
        return {each["metadata"]["name"]: each.get("status") for each in clusters}

    async def _run_harness(self) -> None:
        while not self._stands_still:
            self.harness.step()
            await asyncio.sleep(STEP_S)
