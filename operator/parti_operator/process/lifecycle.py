"""Start, run and shut down the operator process.

Startup order: the health server (so the kubelet sees a slow start), the initial listing, the
watches, then the election. Only the leader processes the queue. Shutdown order: start no new pass,
wait for running ones, release the Lease, stop the watches. If the Lease is lost or a task fails,
the process exits at once with an error. All state is in Kubernetes, so a new process can resume.
"""

import asyncio
import logging
import random
import secrets
import signal
from dataclasses import dataclass, field

from parti_common.clocks import lease_clock_ms, wall_clock_unix_ms
from parti_common.logs import event
from parti_common.net.listening_sockets import listening_socket
from parti_operator.admin_client import Sidecars
from parti_operator.injection.certificate import WebhookCertificate
from parti_operator.injection.server import Webhook
from parti_operator.kube.api import (
    CLAIM,
    CONFIG_MAP,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    NODE,
    OPTIONAL_KINDS,
    PARTI_CLUSTER,
    POD,
    SERVICE,
    STATEFUL_SET,
    KubeApi,
)
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.kube.leader_election import Election
from parti_operator.kube.resync import Resync
from parti_operator.kube.slow_writes import SlowWrites
from parti_operator.kube.watches import Watches
from parti_operator.metrics import Metrics
from parti_operator.pki.authority import Authority
from parti_operator.pki.cluster_secrets import CertificateSecrets
from parti_operator.pki.identities import Identities
from parti_operator.process.config import OperatorConfig
from parti_operator.process.health import HealthServer, Vitals
from parti_operator.reconcile.act import Actor
from parti_operator.reconcile.cluster_ownership import ClusterOwnership
from parti_operator.reconcile.events import Recorder
from parti_operator.reconcile.failpoints import Failpoints
from parti_operator.reconcile.fleet import Fleet
from parti_operator.reconcile.observe import Encryption, Observer
from parti_operator.reconcile.queue import QueueLimits, WorkQueue
from parti_operator.reconcile.reconciler import PlanMaker, Reconciler, Refuser
from parti_operator.reconcile.statuses import Statuses

DRAIN_MS = 20_000

_CLUSTER_KINDS = (
    PARTI_CLUSTER,
    STATEFUL_SET,
    POD,
    CLAIM,
    SERVICE,
    CONFIG_MAP,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
)

_log = logging.getLogger(__name__)


class AddressTakenError(Exception):
    """The health server cannot listen on its address."""


@dataclass(frozen=True, slots=True)
class Dependencies:
    """The clients and planning functions that the operator uses; tests replace them."""

    kube: KubeApi
    sidecars: Sidecars
    metrics: Metrics
    failpoints: Failpoints
    make_plan: PlanMaker
    refuse: Refuser
    identities: Identities | None = None  # TLS identities for sidecars; None: plaintext only
    slow_writes: SlowWrites = field(default_factory=SlowWrites)  # those of `kube`


class Operator:
    """Wires up and runs all parts of the operator process on one event loop."""

    def __init__(self, config: OperatorConfig, dependencies: Dependencies) -> None:
        self._config = config
        self._metrics = dependencies.metrics
        self._started_s = asyncio.get_running_loop().time()
        self._stop = asyncio.Event()
        self._leads = False
        self._kinds = (*_CLUSTER_KINDS, *((NODE,) if config.reads_nodes else ()))
        self._cache = Cache(self._changed)
        self._resync = Resync(
            dependencies.kube,
            self._cache,
            kinds=self._kinds,
            optional=OPTIONAL_KINDS,
            namespaces=config.namespaces,
            missed=lambda plural, number: self._metrics.missed.labels(plural).inc(number),
        )
        self._election = Election(
            dependencies.kube,
            namespace=config.namespace,
            name=config.lease_name,
            identity=f"{config.pod_name}_{secrets.token_hex(4)}",
            clock_ms=lease_clock_ms,
            wall_ms=wall_clock_unix_ms,
            api_returned=self._resync.api_returned,
        )
        self._ownership = ClusterOwnership(f"{config.namespace}/{config.lease_name}")
        self._authority = Authority(
            dependencies.kube,
            namespace=config.namespace,
            name=f"{config.lease_name}-ca",
            wall_ms=wall_clock_unix_ms,
        )
        self._webhook = self._new_webhook(dependencies.kube)
        self._queue: WorkQueue[ClusterKey] = WorkQueue(
            self._reconciler(dependencies).reconcile,
            limits=QueueLimits(concurrency=config.concurrency),
            jitter=random.random,
        )
        # A slow webhook in one namespace must not delay the clusters of the others.
        dependencies.slow_writes.on_count = self._queue.set_extra_slots
        self._watches: Watches | None = None
        self._health = HealthServer(self._vitals, self._metrics.text)
        self._metrics.read_queue(
            lambda: self._queue.depth, lambda: self._queue.longest_running_ms() / 1000
        )

    async def run(self) -> None:
        """Run until SIGTERM or SIGINT. Re-raises any fatal error after shutting down."""
        self._take_signals()
        config = self._config
        try:
            port = await self._health.start(config.http_host, config.http_port)
        except OSError as error:
            address = f"{config.http_host}:{config.http_port}"
            raise AddressTakenError(f"cannot listen on {address}: {error.strerror}") from error
        self._metrics.last_sync.set_function(
            lambda: wall_clock_unix_ms() / 1000 - self._since_resync_s()
        )
        event(_log, "operator started", http_port=port, namespaces=config.namespaces or "all")
        work = asyncio.create_task(self._work(), name="work")
        stop = asyncio.create_task(self._stop.wait(), name="stop")
        try:
            await asyncio.wait([work, stop], return_when=asyncio.FIRST_COMPLETED)
            await self._queue.drain(0 if work.done() else DRAIN_MS)
        finally:
            await self._end(work, stop)

    async def _end(self, *tasks: asyncio.Task[object]) -> None:
        failed = [task for task in tasks if task.done() and task.exception() is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._election.resign()
        await self._health.stop()
        if self._watches is not None:
            await self._watches.stop()
        for task in failed:
            task.result()
        event(_log, "operator stopped")

    async def _work(self) -> None:
        await self._resync.first()
        known = (kind for kind in OPTIONAL_KINDS if kind.name in self._resync.known_optional)
        allowed = (k for k in self._kinds if k != NODE or not self._resync.nodes_refusal)
        watched = [*allowed, *known]
        self._watches = Watches(
            self._cache,
            kinds=watched,
            namespaces=self._resync.namespaces,
            on_event=self._metrics.on_event,
        )
        watching = await self._watches.start(self._take_signals)
        async with asyncio.TaskGroup() as group:
            group.create_task(_join(watching), name="watches")
            group.create_task(self._resync.run(self._config.resync_ms), name="resync")
            group.create_task(self._lead(), name="leader")
            if self._webhook is not None:
                listening = listening_socket(self._config.http_host, self._config.webhook_port)
                group.create_task(self._webhook.run(listening), name="webhook")
        # When kopf fails, it cancels every younger task, which ends the group without an error.
        # Its own task may never end, so do not wait for that.
        raise self._watches.failure()

    async def _lead(self) -> None:
        """Wait to be elected, then reconcile clusters until the process exits."""
        await self._election.win()
        self._authority.expire()  # the webhook may have cached an old CA during standby
        self._leads = True
        self._metrics.leader.set(1)
        for key in self._cache.clusters():
            self._queue.add(key)
        async with asyncio.TaskGroup() as group:
            group.create_task(self._election.keep(), name="election")
            group.create_task(self._queue.run(), name="queue")

    def _reconciler(self, dependencies: Dependencies) -> Reconciler:
        metrics = self._metrics
        fleet = Fleet(
            rolls_max=self._config.rolls_max,
            count=lambda: self._cache.count(PARTI_CLUSTER),
            wake=self._changed,
        )
        observer = Observer(
            dependencies.kube,
            self._cache,
            dependencies.sidecars,
            fleet,
            sidecar_image=self._config.sidecar_image,
            pod_monitor_labels=dict(self._config.pod_monitor_labels),
            reads_nodes=NODE in self._kinds,
            optional_kinds=lambda: self._resync.known_optional,
        )
        observer.encryption = self._encryption(dependencies)
        observer.nodes_refusal = lambda: self._resync.nodes_refusal
        actor = Actor(
            dependencies.kube,
            dependencies.sidecars,
            self._election,
            failpoints=dependencies.failpoints,
            count=lambda action, outcome: metrics.actions.labels(action, outcome).inc(),
            certificates=observer.encryption.secrets if observer.encryption is not None else None,
        )
        recorder = Recorder(
            dependencies.kube,
            instance=self._config.pod_name,
            clock_ms=lease_clock_ms,
            wall_ms=wall_clock_unix_ms,
            dropped=lambda why: metrics.events_dropped.labels(why).inc(),
        )
        return Reconciler(
            Statuses(dependencies.kube, observer, self._ownership),
            observer,
            actor,
            recorder,
            metrics,
            make_plan=dependencies.make_plan,
            refuse=dependencies.refuse,
            wall_ms=wall_clock_unix_ms,
        )

    def _encryption(self, dependencies: Dependencies) -> Encryption | None:
        if dependencies.identities is None:
            return None
        secrets = CertificateSecrets(dependencies.kube, self._authority, wall_clock_unix_ms)
        return Encryption(secrets, dependencies.identities)

    def _new_webhook(self, kube: KubeApi) -> Webhook | None:
        name = self._config.webhook_name
        if not name:
            return None
        certificate = WebhookCertificate(kube, self._authority, name, wall_clock_unix_ms)
        return Webhook(self._cache, certificate)

    def _changed(self, key: ClusterKey) -> None:
        """Queue a changed cluster. A standby skips this: it queues all clusters when elected."""
        if self._leads:
            self._queue.add(key)

    def _vitals(self) -> Vitals:
        watches = self._watches
        return Vitals(
            longest_pass_ms=self._queue.longest_running_ms(),
            since_resync_ms=round(self._since_resync_s() * 1000),
            resync_ms=self._config.resync_ms,
            dead_watches=watches.dead_watches() if watches is not None else 0,
            cache_filled=self._resync.last_s is not None,
            left_to_others=tuple("/".join(key) for key in self._ownership.known),
            webhook_failure=self._webhook.failure if self._webhook is not None else "",
        )

    def _since_resync_s(self) -> float:
        last_s = self._resync.last_s or self._started_s
        return asyncio.get_running_loop().time() - last_s

    def _take_signals(self) -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._stop.set)


async def _join(task: asyncio.Task[None]) -> None:
    """Wait for a task without cancelling it if this wait is cancelled."""
    await asyncio.shield(task)
