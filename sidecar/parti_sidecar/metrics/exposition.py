"""Metrics for Prometheus: read from plain counters at scrape time, never written per message.

A metric is one row of a table (`catalog`): name, kind, help, labels and a function that
reads its samples from the sources. The same table makes the exposition and the documentation.

Names begin with `parti_` and end with their unit; counters end with `_total`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Protocol

import msgspec

from parti_common.formats.checkpoints import Checkpoint
from parti_shard.member.router import RouterStats
from parti_sidecar.metrics.loop_lag import LoopLagProbe
from parti_sidecar.metrics.meters import DiskMeter, SpanCounts, TableMeter
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats


class MetricKind(StrEnum):
    """The types of Prometheus that are used."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"


class Buckets(Protocol):
    """A histogram as it is counted: one number per bound and one for what is over them."""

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
    """The key-value store as this member has it, and what was asked of it here."""

    keys: int
    bytes_used: int
    bytes_max: int
    revision: int
    sessions: int
    sessions_expired: int  # on this member's decision, as the leader
    locks: int
    watchers: int
    operations: Mapping[tuple[str, str], int]  # by kind and outcome
    refused: Mapping[str, int]  # by reason
    batches_repeated: int
    batches_handed_over: int


class MemberReading(msgspec.Struct, frozen=True):
    """The member's state at the moment of a scrape; only in a cluster there is one."""

    router: RouterStats
    table: TableMeter
    store: StoreReading
    now_ms: int  # of the lease clock
    raft_role: str
    term: int
    is_leader: bool
    leader_changes: int
    commit_index: int
    applied_index: int
    last_index: int
    lease_margin_ms: int  # until the lease ends; 0 without one
    partitions: int
    partitions_owned: int
    partitions_free: int
    partitions_revoking: int
    members: int
    level: int  # of the cluster
    newest_level: int  # that this program can
    partitions_unsplit: int = 0
    member_loads: Sequence[float] = ()  # of members that may own partitions; on the leader
    feeds: Mapping[str, Sequence[Checkpoint]] = msgspec.field(default_factory=dict)  # owned ones
    items: Mapping[str, int] = msgspec.field(default_factory=dict)  # of the cluster, by set
    items_unserved: Mapping[str, int] = msgspec.field(default_factory=dict)  # of this member
    commands_rejected: Mapping[str, int] = msgspec.field(default_factory=dict)  # by reason


class HttpCounts(Protocol):
    """What the HTTP port counts."""

    @property
    def answers(self) -> Mapping[tuple[str, int], int]: ...

    @property
    def connections_refused(self) -> int: ...


class Sources(msgspec.Struct, frozen=True):
    """Where the numbers come from; `member` is asked once per scrape."""

    member: Callable[[], MemberReading | None]
    rpc: RpcMeter
    disk: DiskMeter
    loop: LoopLagProbe
    http: HttpCounts
    tls_listeners: ListenerStats = msgspec.field(default_factory=ListenerStats)
    tls: Tls | None = None  # of a sidecar that has certificates
    worker_requests: Counter[str] = msgspec.field(default_factory=Counter)
    spans: SpanCounts = msgspec.field(default_factory=SpanCounts)


class Readings(msgspec.Struct, frozen=True):
    """One scrape's view of the sources."""

    sources: Sources
    member: MemberReading | None


class MetricDefinition(msgspec.Struct, frozen=True):
    """One row of the catalog."""

    name: str
    kind: MetricKind
    help_text: str
    read: Callable[[Readings], Iterable[Sample]]
    labels: tuple[str, ...] = ()
