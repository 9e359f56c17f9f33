"""The operator's Prometheus metrics.

Names begin with `parti_operator_` and end with their unit, or `_total` for counters. Label values
come from closed sets (verbs, kinds, actions, outcomes), except for per-cluster gauges. Those are
built from `clusters` at scrape time, so a deleted cluster's series disappear.

Each `Metrics` has its own registry, so tests can create many.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import get_args

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    ProcessCollector,
    generate_latest,
)
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from parti_operator.actions import Action
from parti_operator.admin_client import FAILURES, METHODS
from parti_operator.kube import api
from parti_operator.kube.cache import ClusterKey

_PASS_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
_CHILDREN = (
    api.STATEFUL_SET,
    api.SERVICE,
    api.CONFIG_MAP,
    api.DISRUPTION_BUDGET,
    api.NETWORK_POLICY,
    api.POD_MONITOR,
    api.CRON_JOB,
)
_REQUESTS = {
    "get": (
        *_CHILDREN,
        api.PARTI_CLUSTER,
        api.SECRET,
        api.LEASE,
        api.NODE,
        api.VOLUME,
        api.WEBHOOKS,
    ),
    "list": (*_CHILDREN, api.PARTI_CLUSTER, api.POD, api.CLAIM, api.NODE, api.EVENT),
    "apply": _CHILDREN,
    "merge": (*_CHILDREN, api.PARTI_CLUSTER, api.SECRET, api.CLAIM, api.WEBHOOKS),
    "create": (api.SECRET, api.LEASE, api.EVENT),
    "replace": (api.LEASE,),
    "delete": (*_CHILDREN, api.POD, api.CLAIM),
    "evict": (api.POD,),
}
# The HTTP statuses whose series start at zero. 404 and 409 are routine and not failures.
_FAILURE_STATUSES = ("0", "401", "403", "422", "429", "500", "503")


@dataclass(frozen=True, slots=True)
class ClusterReading:
    """The values from one cluster's status that are exported as gauges."""

    phase: str
    ready: bool
    degraded: bool
    quorum_healthy: bool
    up_to_date: bool
    replicas: int
    ready_replicas: int
    partitions_unowned: int
    partitions_moving: int
    last_success_s: float  # Unix time of the last successful reconciliation
    # Unix time of the last backup; 0 if there has been none, None if the spec has no backups.
    last_backup_s: float | None = None
    backup_due: bool | None = None
    majority_on_one_node: bool = False


@dataclass(frozen=True, slots=True)
class Described:
    """The name, type, labels and help text of a metric, for the documentation."""

    name: str
    kind: str
    labels: tuple[str, ...]
    text: str


class Metrics:
    """All metrics of one operator process.

    Failure counters start at zero, because Prometheus sees no increase in a series that begins with
    the first failure.
    """

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        self.clusters: dict[ClusterKey, ClusterReading] = {}
        self.catalog: list[
            Described
        ] = []  # descriptions of all metrics, for docs/reference/metrics.md
        self._define_work()
        self._define_kubernetes()
        self._count_calls_from_zero()
        ProcessCollector(registry=self.registry)
        self.registry.register(_Clusters(self.clusters))
        self.catalog += _PER_CLUSTER

    def text(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return generate_latest(self.registry)

    def read_queue(self, depth: Callable[[], float], longest_run_s: Callable[[], float]) -> None:
        """Register the callbacks that supply the work queue's gauges at each scrape."""
        self.queue_depth.set_function(depth)
        self.longest_run.set_function(longest_run_s)

    def count_request(self, verb: str, plural: str, status: int) -> None:
        """Count a completed request to the Kubernetes API."""
        self.requests.labels(verb, plural, str(status)).inc()

    def on_event(self, plural: str) -> None:
        """Record the time of the latest watch event for a kind."""
        self.last_event.labels(plural).set_to_current_time()

    def _define_work(self) -> None:
        self.leader = self._gauge(
            "parti_operator_leader", "1 while this replica acts, 0 while it stands by"
        )
        self.passes = self._counter(
            "parti_operator_reconciles_total",
            "Reconcile passes, by outcome: done, failed",
            ["outcome"],
        )
        self.pass_seconds = self._histogram(
            "parti_operator_reconcile_duration_seconds",
            "Duration of a reconcile pass",
            _PASS_SECONDS,
        )
        self.actions = self._counter(
            "parti_operator_actions_total",
            "Actions, by kind and outcome: done, failed",
            ["action", "outcome"],
        )
        for outcome in ("done", "failed"):
            self.passes.labels(outcome)
            for action in get_args(Action):
                self.actions.labels(action.__name__, outcome)
        self.queue_depth = self._gauge(
            "parti_operator_queue_depth_keys",
            "Clusters that are due for a pass and wait for a worker",
        )
        self.longest_run = self._gauge(
            "parti_operator_longest_running_reconcile_seconds",
            "Age of the oldest running pass",
        )

    def _define_kubernetes(self) -> None:
        self.requests = self._counter(
            "parti_operator_api_requests_total",
            "Requests to the Kubernetes API, except watches; status 0: no response",
            ["verb", "resource", "status"],
        )
        self.sidecar_calls_failed = self._counter(
            "parti_operator_sidecar_calls_failed_total",
            "Calls of the sidecars' admin API that failed, by method and gRPC status",
            ["method", "status"],
        )
        self.events_dropped = self._counter(
            "parti_operator_events_dropped_total",
            "Kubernetes Events not written: repeated, over the limit of a cluster, refused",
            ["why"],
        )
        for why in ("repeated", "too many", "refused"):
            self.events_dropped.labels(why)
        self.last_sync = self._gauge(
            "parti_operator_last_sync_timestamp_seconds",
            "Time of the last full resync of the cache",
        )
        self.last_event = self._gauge(
            "parti_operator_watch_last_event_timestamp_seconds",
            "Time of the last watch event of a kind; absent before the first",
            ["resource"],
        )
        self.missed = self._counter(
            "parti_operator_missed_changes_total",
            "Changes that a resync found and the watch had missed",
            ["resource"],
        )
        for kind in api.KINDS.values():
            self.missed.labels(kind.plural)

    def _count_calls_from_zero(self) -> None:
        for verb, kinds in _REQUESTS.items():
            for kind, status in product(kinds, _FAILURE_STATUSES):
                self.requests.labels(verb, kind.plural, status)
        for method, status in product(METHODS, FAILURES):
            self.sidecar_calls_failed.labels(method, status)

    def _counter(self, name: str, text: str, labels: Sequence[str] = ()) -> Counter:
        self.catalog.append(Described(name, "counter", tuple(labels), text))
        return Counter(name, text, labels, registry=self.registry)

    def _gauge(self, name: str, text: str, labels: Sequence[str] = ()) -> Gauge:
        self.catalog.append(Described(name, "gauge", tuple(labels), text))
        return Gauge(name, text, labels, registry=self.registry)

    def _histogram(self, name: str, text: str, buckets: Sequence[float]) -> Histogram:
        self.catalog.append(Described(name, "histogram", (), text))
        return Histogram(name, text, buckets=buckets, registry=self.registry)


class _Clusters(Collector):
    """Collects the per-cluster gauges from the latest readings at scrape time."""

    def __init__(self, clusters: dict[ClusterKey, ClusterReading]) -> None:
        self._clusters = clusters

    def collect(self) -> Iterator[Metric]:
        yield self._phases()
        for name, text, value in _CLUSTER_GAUGES:
            family = GaugeMetricFamily(name, text, labels=_CLUSTER_LABELS)
            for key, reading in self._clusters.items():
                if (number := value(reading)) is not None:
                    family.add_metric(list(key), number)
            yield family

    def _phases(self) -> GaugeMetricFamily:
        family = GaugeMetricFamily(_PHASE, _PHASE_TEXT, labels=[*_CLUSTER_LABELS, "phase"])
        for key, reading in self._clusters.items():
            family.add_metric([*key, reading.phase], 1)
        return family


_CLUSTER_LABELS = ("namespace", "cluster")
_PHASE = "parti_operator_cluster_phase"
_PHASE_TEXT = "1 for the phase that a cluster is in"
_CLUSTER_GAUGES: tuple[tuple[str, str, Callable[[ClusterReading], float | None]], ...] = (
    (
        "parti_operator_cluster_ready",
        "1 if the condition Ready of a cluster is True",
        lambda reading: reading.ready,
    ),
    (
        "parti_operator_cluster_degraded",
        "1 if the condition Degraded of a cluster is True",
        lambda reading: reading.degraded,
    ),
    (
        "parti_operator_cluster_quorum_healthy",
        "1 if the condition QuorumHealthy of a cluster is True, or it is not bootstrapped",
        lambda reading: reading.quorum_healthy,
    ),
    (
        "parti_operator_cluster_majority_on_one_node",
        "1 if one node runs a majority of a cluster's three or more voters",
        lambda reading: reading.majority_on_one_node,
    ),
    (
        "parti_operator_cluster_up_to_date",
        "1 if a cluster's pods match this operator version, 0 until their rollout is done",
        lambda reading: reading.up_to_date,
    ),
    (
        "parti_operator_cluster_replicas",
        "Pods that the spec of a cluster asks for",
        lambda reading: reading.replicas,
    ),
    (
        "parti_operator_cluster_ready_replicas",
        "Pods of a cluster that are ready",
        lambda reading: reading.ready_replicas,
    ),
    (
        "parti_operator_cluster_unowned_partitions",
        "Partitions of a cluster without an owner",
        lambda reading: reading.partitions_unowned,
    ),
    (
        "parti_operator_cluster_moving_partitions",
        "Partitions of a cluster that are between two owners",
        lambda reading: reading.partitions_moving,
    ),
    (
        "parti_operator_cluster_last_success_timestamp_seconds",
        "When a pass over a cluster last ended without an error, or the operator started",
        lambda reading: reading.last_success_s,
    ),
    (
        "parti_operator_cluster_last_backup_timestamp_seconds",
        "When a cluster with spec.backup last saved a backup; 0 if it never has",
        lambda reading: reading.last_backup_s,
    ),
    (
        "parti_operator_cluster_backup_due",
        "1 while a cluster's latest scheduled backup has not succeeded, or none can be scheduled",
        lambda reading: reading.backup_due,
    ),
)
_PER_CLUSTER = (
    Described(_PHASE, "gauge", (*_CLUSTER_LABELS, "phase"), _PHASE_TEXT),
    *(Described(name, "gauge", _CLUSTER_LABELS, text) for name, text, _ in _CLUSTER_GAUGES),
)
