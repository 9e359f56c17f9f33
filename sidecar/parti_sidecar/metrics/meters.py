"""Counters that the process keeps itself: disk commits, partition moves and unowned time.

They are read only at scrape time. There are no locks: each meter has one writing thread, and a
slightly stale read is harmless.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from parti_shard.ids import Epoch, MemberId, PartitionId, SessionId
from parti_shard.limits import CLOCK_RATE_ERROR
from parti_shard.state_machine.commands import Cause
from parti_shard.state_machine.history import Change, PartitionChange
from parti_shard.state_machine.table import Phase, Table
from parti_sidecar.metrics.entities import EntityMeter
from parti_sidecar.metrics.loop_lag import LoopLagProbe
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.storage.writer import CommitStats
from parti_sidecar.tls.stats import ListenerStats

FSYNC_BOUNDS_S = (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0)
HANDOVER_BOUNDS_S = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 3.0, 5.0, 10.0, 30.0)
LAG_BOUNDS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0)
GRACEFUL = "graceful"
EMERGENCY = "emergency"


class SecondsHistogram:
    """A histogram of seconds; the last bucket counts values above all bounds."""

    def __init__(self, bounds: tuple[float, ...]) -> None:
        self.bounds = bounds
        self.buckets = [0] * (len(bounds) + 1)
        self.sum_seconds = 0.0

    def observe(self, seconds: float) -> None:
        self.buckets[bisect_left(self.bounds, seconds)] += 1
        self.sum_seconds += seconds


class DiskMeter:
    """Commits of the storage. Written by the storage thread."""

    def __init__(self) -> None:
        self.seconds = SecondsHistogram(FSYNC_BOUNDS_S)
        self.batches = 0
        self.entries = 0
        self.size_bytes = 0

    def committed(self, stats: CommitStats) -> None:
        self.seconds.observe(stats.seconds)
        self.batches += stats.batches
        self.entries += stats.entries
        self.size_bytes += stats.size_bytes


@dataclass(slots=True)
class GatewayMeter:
    """The sums of the gateway's reports. `routes` has the routes' paths; none without a gateway."""

    routes: tuple[str, ...] = ()
    requests: Counter[tuple[str, str]] = field(default_factory=Counter)  # by route and outcome
    responses: Counter[tuple[str, str]] = field(default_factory=Counter)  # by route and code
    waits: dict[str, SecondsHistogram] = field(default_factory=dict)  # by route
    log_lines_dropped: int = 0
    cuts: Counter[str] = field(default_factory=Counter)
    bytes: Counter[str] = field(default_factory=Counter)
    connections: dict[str, int] = field(default_factory=dict)
    waiting: int = 0
    restarts: int = 0
    failing_links: dict[int, str] = field(default_factory=dict)  # by member, how it fails


@dataclass(slots=True)
class SpanCounts:
    """Span counts by outcome. The event loop writes `dropped`, the exporter's thread the others."""

    exported: int = 0
    failed: int = 0
    dropped: int = 0


@dataclass(slots=True)
class Meters:
    """What the process counts outside the member."""

    rpc: RpcMeter = field(default_factory=RpcMeter)
    disk: DiskMeter = field(default_factory=DiskMeter)
    loop: LoopLagProbe = field(default_factory=LoopLagProbe)
    tls_listeners: ListenerStats = field(default_factory=ListenerStats)
    # HTTP requests to the worker, by outcome.
    worker_requests: Counter[str] = field(default_factory=Counter)
    spans: SpanCounts = field(default_factory=SpanCounts)
    gateway: GatewayMeter = field(default_factory=GatewayMeter)
    entities: EntityMeter = field(default_factory=EntityMeter)


class Handover(NamedTuple):
    """The kind and duration of a completed partition move."""

    kind: str
    seconds: float


class TableMeter:
    """Measures partition moves and unowned time from this member's table.

    Only the receiving member counts a move, so a sum over all members counts it once. Its duration
    runs from the revoke to the grant. After a crash it starts at the last renewal that the leader
    can have received: one lease, plus clock drift, before the expiry. Both timestamps come from the
    leader's wall clock, so a change of leader adds the skew between two clocks.
    """

    def __init__(self, me: MemberId) -> None:
        self.handovers = {
            kind: SecondsHistogram(HANDOVER_BOUNDS_S) for kind in (GRACEFUL, EMERGENCY)
        }
        self.moves: Counter[Cause] = Counter()
        self.lag = SecondsHistogram(LAG_BOUNDS_S)
        self._me = me
        self._lease_ms = 0.0
        # The latest epoch of each partition that this member has received since it started.
        self._seen: dict[PartitionId, Epoch] = {}
        self._unowned: set[PartitionId] = set()
        self._announced: dict[PartitionId, Epoch] = {}
        self._unowned_ms = 0
        self._counted_to_ms = 0

    def attach(self, table: Table, now_ms: int) -> None:
        """Start measuring from the table's current state."""
        every = map(PartitionId, range(table.partitions))
        self._unowned = {each for each in every if table.phase[each] is not Phase.OWNED}
        self._unowned.difference_update(table.splits.unborn)
        self._counted_to_ms = now_ms

    def changed(
        self,
        table: Table,
        session: SessionId,
        partitions: Iterable[PartitionId],
        now_ms: int,
        unix_ms: int,
    ) -> None:
        """Record applied table changes; `session` is this process's current session."""
        self._count_unowned(now_ms)
        self._lease_ms = table.lease_ttl_ms * (1 + CLOCK_RATE_ERROR)
        newest_unix_ms = 0
        for partition in partitions:
            if table.phase[partition] is Phase.OWNED or partition in table.splits.unborn:
                self._unowned.discard(partition)
            else:
                self._unowned.add(partition)
            changes = table.history[partition]
            self._count_quiet_move(table, partition)
            if changes and session and table.session[partition] == session:
                newest_unix_ms = max(newest_unix_ms, self._received(partition, changes))
        if newest_unix_ms:
            self.lag.observe(max(0, unix_ms - newest_unix_ms) / 1000)

    def unowned_seconds(self, now_ms: int) -> float:
        """Return the total time without a serving owner, summed over all partitions."""
        self._count_unowned(now_ms)
        return self._unowned_ms / 1000

    def _count_unowned(self, now_ms: int) -> None:
        self._unowned_ms += len(self._unowned) * max(0, now_ms - self._counted_to_ms)
        self._counted_to_ms = now_ms

    def _count_quiet_move(self, table: Table, partition: PartitionId) -> None:
        """Add the pause of a move in a quiet moment, during which the table showed an owner."""
        announced = self._announced.pop(partition, None)
        if partition in table.announced:
            self._announced[partition] = table.epoch[partition]
        if announced is not None and table.epoch[partition] == announced + 1:
            move = handover(table.history[partition], self._lease_ms)
            self._unowned_ms += round(1000 * move.seconds) if move is not None else 0

    def _received(self, partition: PartitionId, changes: Sequence[PartitionChange]) -> int:
        """Count the latest grant if it is new and for this member; return its Unix time in ms, or
        0.
        """
        grant = changes[-1]
        if grant.change is not Change.GRANTED or grant.member != self._me:
            return 0
        if grant.epoch <= self._seen.get(partition, 0):
            return 0
        self._seen[partition] = grant.epoch
        self.moves[grant.cause] += 1
        move = handover(changes, self._lease_ms)
        if move is not None:
            self.handovers[move.kind].observe(move.seconds)
        return grant.at_unix_ms


def handover(changes: Sequence[PartitionChange], lease_ms: float) -> Handover | None:
    """Return the handover that ended in the latest grant; None if no outage preceded it."""
    grant = changes[-1]
    pause: list[PartitionChange] = []
    for change in reversed(changes[:-1]):
        if change.change is Change.GRANTED:
            break
        pause.append(change)
    if not pause:
        return None
    expired = [change for change in pause if change.change is Change.EXPIRED]
    if expired:
        since_ms = expired[0].at_unix_ms - lease_ms
        return Handover(EMERGENCY, max(0.0, grant.at_unix_ms - since_ms) / 1000)
    return Handover(GRACEFUL, max(0, grant.at_unix_ms - pause[-1].at_unix_ms) / 1000)
