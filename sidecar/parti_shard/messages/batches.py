"""Frames of the message path as parallel lists: the values that go in and out of the router.

Item i of a batch is element i of each list. Payloads, keys and headers are opaque and relayed by
reference. An empty `keys`, `timeouts_ms` or `epochs` list means the default for every item. Times
are remaining milliseconds at the moment the batch is made.
"""

# ruff: noqa: FBT001, FBT002, PLR0913, PLR0917 - a constructor takes the fields of its frame

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from parti_shard.errors import Failure, Reason

CANCEL: Final = 0  # as a value of `windows`: cancel the streamed reply


@dataclass(slots=True)
class Chunks:
    """Chunks of streamed replies, in order. They precede the outcomes of their batch."""

    ids: list[int]
    payloads: list[bytes]
    interruptible: Sequence[int] = ()  # streams that the worker ends at once in a move


class Batch:  # noqa: PLW1641 - mutable
    """Gives frames equality and a text. Unlike a dataclass's, their constructors get compiled."""

    def fields(self) -> dict[str, object]:
        """Return the fields by name."""
        names = [name for name in dir(self) if name != "fields" and not name.startswith("_")]
        return {name: getattr(self, name) for name in names}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Batch) and self.fields() == other.fields()

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.fields()})"


class SendBatch(Batch):
    """Messages from a client stream (partition BY_KEY: route by key)."""

    def __init__(
        self,
        ids: list[int],
        partitions: list[int],
        keys: list[bytes],
        payloads: list[bytes],
        timeouts_ms: list[int],
        idempotent_at: list[int] | None = None,
        headers: dict[int, bytes] | None = None,
        waiting: dict[int, dict[int, str]] | None = None,
        ping_at: list[int] | None = None,
        stream_at: list[int] | None = None,
        windows: dict[int, int] | None = None,
        fullness: dict[int, float] | None = None,
    ) -> None:
        self.ids = ids
        self.partitions = partitions
        self.keys = keys
        self.payloads = payloads
        self.timeouts_ms = timeouts_ms
        self.idempotent_at = [] if idempotent_at is None else idempotent_at
        self.headers = {} if headers is None else headers  # position -> serialized Headers
        # Position -> {partition that waits for its reply: error text if it is sent to that one}.
        self.waiting = {} if waiting is None else waiting
        self.ping_at = [] if ping_at is None else ping_at
        # Positions that ask for a streamed reply.
        self.stream_at = [] if stream_at is None else stream_at
        self.windows = {} if windows is None else windows  # id -> bytes returned, or CANCEL
        # Id -> the used share, up to 1, of a limit that the message occupies outside the router.
        self.fullness = fullness


class ForwardBatch(Batch):
    """Messages from an origin to an owner, ids rising within the stream."""

    def __init__(
        self,
        ids: list[int],
        partitions: list[int],
        epochs: list[int],
        keys: list[bytes],
        payloads: list[bytes],
        timeouts_ms: list[int],
        headers: dict[int, bytes] | None = None,
        ping_at: list[int] | None = None,
        stream_at: list[int] | None = None,
        windows: dict[int, int] | None = None,
    ) -> None:
        self.ids = ids
        self.partitions = partitions
        self.epochs = epochs
        self.keys = keys
        self.payloads = payloads
        self.timeouts_ms = timeouts_ms
        self.headers = {} if headers is None else headers
        # These are rare, and None is cheaper than an empty container.
        self.ping_at = ping_at or None
        self.stream_at = stream_at or None
        self.windows = windows or None


class ResultBatch(Batch):
    """Outcomes, to a client or from an owner to an origin. Items not in `failures` succeeded."""

    def __init__(
        self,
        ids: list[int],
        epochs: list[int],
        payloads: list[bytes],
        failures: dict[int, Failure] | None = None,
        chunks: Chunks | None = None,
        key_order: bool | None = None,
        shared_methods: frozenset[str] | None = None,
        awaiting_keys: frozenset[bytes] | None = None,
    ) -> None:
        self.ids = ids
        self.epochs = epochs
        self.payloads = payloads
        self.failures = {} if failures is None else failures  # position -> failure
        self.chunks = chunks
        self.key_order = key_order  # from an owner: as its worker announced it; None: unchanged
        self.shared_methods = shared_methods  # announced together with `key_order`
        self.awaiting_keys = awaiting_keys  # from an owner: as its worker has just reported them


class WorkerResults(Batch):
    """Outcomes from a worker. Items not in `failures` succeeded."""

    def __init__(
        self,
        ids: list[int],
        payloads: list[bytes],
        failures: dict[int, Failure] | None = None,
        by_sidecar: bool = False,
        chunks: Chunks | None = None,
    ) -> None:
        self.ids = ids
        self.payloads = payloads
        self.failures = {} if failures is None else failures
        # The sidecar created the failures, so they are passed on unchanged.
        self.by_sidecar = by_sidecar
        self.chunks = chunks


@dataclass(slots=True)
class MemoryPiece:
    """The part of an epoch's memory that begins at `offset`; the whole has `size_bytes`."""

    partition: int
    epoch: int
    size_bytes: int
    offset: int
    data: bytes
    format: str = ""  # empty from a worker: the format that it named when it attached


@dataclass(slots=True)
class WorkerLoad:
    """A worker's load per partition since its last report. An empty list means all zeros."""

    partitions: list[int]
    seconds: list[float] = field(default_factory=list)  # time in handlers
    charges: list[float] = field(default_factory=list)
    # Work that bypasses the router and counts like admitted messages, such as a gateway's requests.
    messages: list[int] = field(default_factory=list)


class WorkerInput(Batch):
    """One frame from a worker. Its fields are processed in declaration order."""

    def __init__(
        self,
        started: list[tuple[int, int]] | None = None,
        results: WorkerResults | None = None,
        released: list[tuple[int, int]] | None = None,
        closing: bool = False,
        errors: dict[int, str] | None = None,
        memory: Sequence[MemoryPiece] = (),
        prepared: Sequence[int] = (),
        closing_within_ms: int = 0,
        busy: frozenset[int] | None = None,
        load: WorkerLoad | None = None,
        awaiting_keys: frozenset[bytes] | None = None,
        retrying: frozenset[int] | None = None,
    ) -> None:
        self.started = [] if started is None else started  # (partition, epoch)
        self.results = results
        self.released = [] if released is None else released
        self.closing = closing
        # The error of each partition that the worker failed to start.
        self.errors = {} if errors is None else errors
        self.memory = memory  # processed before `released`
        self.prepared = prepared
        # With `closing`: the time until the worker exits; 0 if unknown.
        self.closing_within_ms = closing_within_ms
        self.busy = busy  # replaces the set of busy partitions; None: unchanged
        self.load = load
        self.awaiting_keys = awaiting_keys  # see `ordered_reads.py`
        self.retrying = retrying  # replaces the previous set; None: unchanged


class WorkerOutput(Batch):
    """One frame to a worker. Its fields are processed in declaration order."""

    def __init__(
        self,
        lease_until_ms: int = 0,
        taken_ms: int = 0,
        assign: list[tuple[int, int]] | None = None,
        deliver: ForwardBatch | None = None,
        cancel: list[tuple[int, int]] | None = None,
        revoke: list[tuple[int, int, int]] | None = None,
        closed: str = "",
        closed_reason: Reason = Reason.OK,
        memory_follows: Sequence[int] = (),
        memory: MemoryPiece | None = None,
        prepare: Sequence[tuple[int, bool]] = (),
        windows: dict[int, int] | None = None,
    ) -> None:
        # The end of the lease, on the lease clock; 0 if unchanged.
        self.lease_until_ms = lease_until_ms
        self.taken_ms = taken_ms  # When this frame was created, on the lease clock.
        self.assign = [] if assign is None else assign
        self.deliver = deliver
        self.cancel = [] if cancel is None else cancel
        # The partitions that the worker must release: (partition, epoch, ms left to finish).
        self.revoke = [] if revoke is None else revoke
        self.closed = closed
        self.closed_reason = closed_reason
        self.memory_follows = memory_follows  # the partitions of `assign` that start with memory
        self.memory = memory
        # Partitions to prepare (True), and those whose preparation is to be dropped (False).
        self.prepare = prepare
        self.windows = windows  # processed together with `deliver`
