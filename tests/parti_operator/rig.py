"""A whole operator on a world in memory and on virtual time, without kopf and without gRPC.

`Rig.play(script)` runs the world and an operator beside a script. The operator can be crashed
before or after any action and started anew; all it remembers is then gone.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

from parti_operator.admin_client import Sidecars
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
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
WALL_MS = 1_790_000_000_000  # of the moment when virtual time is 0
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
    """The operator's process ends here."""


class Forever:
    """The lease is held for ever."""

    remaining_ms = 1_000_000


class OperatorRun:
    """One process of the operator."""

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
            optional=(),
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
            optional_kinds=frozenset,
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
        """At once, as by a kill."""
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
        """A process that has crashed does nothing more, also not what follows an exception."""
        if self.crashed.is_set():
            return None
        try:
            return await self.reconciler.reconcile(key)
        except Crash:
            return None


class Rig:
    """The world, the API and whatever operators run."""

    new_world = MemoryHarness

    def __init__(
        self, seed: int = 1, latency_ms: int = 1, dependencies: Sidecars | None = None
    ) -> None:
        """With sidecars from `outside`, the world stands still but for what they do."""
        self.chance = random.Random(seed)
        self.kube = MemoryKube(latency_ms)
        self.sidecars = MemorySidecars()
        self.asked: Sidecars = dependencies or self.sidecars
        self.harness = self.new_world(self.kube, self.sidecars)
        self.rolls_max = 1  # of operators that are started from now on
        self._stands_still = dependencies is not None

    def encryption(self) -> tuple[Encryption | None, Sidecars]:
        """What a new operator has to encrypt clusters with, and how it reaches sidecars."""
        return None, self.asked

    def play(self, script: Callable[[], Awaitable[None]]) -> None:
        """Run the script on virtual time, with the world going on around it."""

        async def main() -> None:
            harness = asyncio.create_task(self._turn())
            try:
                await script()
            finally:
                harness.cancel()
                await asyncio.gather(harness, return_exceptions=True)

        run_virtual(main())

    async def operator(self, failpoint: str = "", **how: str) -> OperatorRun:
        """`how`: another `name` of the installation, another `image` of its sidecars."""
        run = OperatorRun(self, failpoint, **how)
        await run.start()
        return run

    def create(self, name: str = "orders", **spec: Any) -> Object:
        """A PartiCluster, with the defaults of the CRD."""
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
        """The cluster as its sidecars have it."""
        [found] = [c for c in self.sidecars.clusters.values() if c.group == f"shop/{name}"]
        return found

    def pods(self) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.kube.all(POD)]

    def is_settled(self, replicas: int, name: str = "orders") -> bool:
        """So many pods, all ready, all partitions owned, and the status says so."""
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
        """Wait for it; gives how long it took."""
        began_s = asyncio.get_running_loop().time()
        while not condition():
            waited_s = asyncio.get_running_loop().time() - began_s
            assert waited_s < within_s, f"not {what} within {within_s} s: {self._phases()}"
            await asyncio.sleep(0.05)
        return asyncio.get_running_loop().time() - began_s

    def _phases(self) -> dict[str, Any]:
        clusters = self.kube.all(PARTI_CLUSTER)
        return {each["metadata"]["name"]: each.get("status") for each in clusters}

    async def _turn(self) -> None:
        while not self._stands_still:
            self.harness.step()
            await asyncio.sleep(STEP_S)
