"""Types for Prometheus metrics, which are read from plain counters at scrape time.

A metric is one row of the `catalog`: name, kind, help, labels and a function that reads its samples
from the sources. The catalog generates both the exposition and the documentation. Names begin with
`parti_` and end with their unit; counters end with `_total`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Protocol

import msgspec

from parti_common.formats.checkpoints import Checkpoint
from parti_shard.member.router import RouterStats
from parti_sidecar.metrics.entities import EntityMeter
from parti_sidecar.metrics.loop_lag import LoopLagProbe
from parti_sidecar.metrics.meters import DiskMeter, GatewayMeter, SpanCounts, TableMeter
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats


class MetricKind(StrEnum):
    """The Prometheus metric types in use."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"


class Buckets(Protocol):
    """Non-cumulative histogram counts: one per bound, plus one for larger values."""

    @property
    def buckets(self) -> Sequence[int]: ...

    @property
    def sum_seconds(self) -> float: ...


class HistogramValue(msgspec.Struct, frozen=True):
    """A histogram sample."""

    bounds: Sequence[float]
    counts: Buckets


Value = int | float | HistogramValue
# Values of the labels, in the order of the definition, and the sample.
Sample = tuple[tuple[str, ...], Value]


class StoreReading(msgspec.Struct, frozen=True):
    """The local state of the key-value store, and counts of the requests made at this sidecar."""

    keys: int
    bytes_used: int
    bytes_max: int
    revision: int
    sessions: int
    sessions_expired: int  # expired by this member as the leader
    locks: int
    watchers: int
    operations: Mapping[tuple[str, str], int]  # store operations, by kind and outcome
    refused: Mapping[str, int]  # refused store requests, by reason
    batches_repeated: int
    batches_handed_over: int


class MemberReading(msgspec.Struct, frozen=True):
    """A snapshot of the member's state for one scrape."""

    router: RouterStats
    table: TableMeter
    store: StoreReading
    now_ms: int  # the current time of the lease clock
    raft_role: str
    term: int
    is_leader: bool
    leader_changes: int
    takeovers: int
    commit_index: int
    applied_index: int
    last_index: int
    lease_margin_ms: int  # time until the lease ends; 0 without a lease
    partitions: int
    partitions_owned: int
    partitions_free: int
    partitions_revoking: int
    members: int
    level: int  # the cluster's format level
    newest_level: int  # the newest format level that this version supports
    failing_links: Sequence[str] = ()  # the names of the members that they lead to
    detours: Sequence[tuple[str, str]] = ()  # the name of each target, and its way
    shed: Mapping[str, int] = {}  # by the name of the owner
    worker_missing: bool = False
    confined: Sequence[int] = ()  # the partitions that stay here because they kill the worker
    unhealthy_check: str = ""  # the name of the check that makes the worker unhealthy
    unhealthy_failovers: int = 0
    disk_stalled_ms: int = 0
    partitions_unsplit: int = 0
    partitions_announced: int = 0
    load_per_second: float = 0.0
    member_loads: Sequence[float] = ()  # partitions per eligible owner; leader only
    # The checkpoints of the feed slots that this member owns, by feed.
    feeds: Mapping[str, Sequence[Checkpoint]] = msgspec.field(default_factory=dict)
    # The number of items in the cluster, by item set.
    items: Mapping[str, int] = msgspec.field(default_factory=dict)
    # The number of items that this member owns but does not serve.
    items_unserved: Mapping[str, int] = msgspec.field(default_factory=dict)
    # The number of rejected commands, by reason.
    commands_rejected: Mapping[str, int] = msgspec.field(default_factory=dict)


class HttpCounts(Protocol):
    """The counters of the HTTP port."""

    @property
    def answers(self) -> Mapping[tuple[str, int], int]: ...

    @property
    def connections_refused(self) -> int: ...


class Sources(msgspec.Struct, frozen=True):
    """The objects that metrics are read from; `member` is called once per scrape."""

    member: Callable[[], MemberReading | None]
    rpc: RpcMeter
    disk: DiskMeter
    loop: LoopLagProbe
    http: HttpCounts
    tls_listeners: ListenerStats = msgspec.field(default_factory=ListenerStats)
    tls: Tls | None = None  # None without certificates
    worker_requests: Counter[str] = msgspec.field(default_factory=Counter)
    spans: SpanCounts = msgspec.field(default_factory=SpanCounts)
    gateway: GatewayMeter = msgspec.field(default_factory=GatewayMeter)
    entities: EntityMeter = msgspec.field(default_factory=EntityMeter)


class Readings(msgspec.Struct, frozen=True):
    """The values that one metrics scrape reads from the sidecar's components."""

    sources: Sources
    member: MemberReading | None


class MetricDefinition(msgspec.Struct, frozen=True):
    """The definition of one metric in the catalog of all metrics."""

    name: str
    kind: MetricKind
    help_text: str
    read: Callable[[Readings], Iterable[Sample]]
    labels: tuple[str, ...] = ()
