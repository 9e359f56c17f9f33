"""Frames of the message path as parallel lists: the values that go in and out of the router.

Item i of a batch is element i of each list. Payloads, keys and headers are opaque and relayed by
reference. An empty `keys`, `timeouts_ms` or `epochs` list means the default for every item. Times
are remaining milliseconds at the moment the batch is made.
"""

from __future__ import annotations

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


@dataclass(slots=True)
class SendBatch:
    """Messages from a client stream (partition BY_KEY: route by key)."""

    ids: list[int]
    partitions: list[int]
    keys: list[bytes]
    payloads: list[bytes]
    timeouts_ms: list[int]
    idempotent_at: list[int] = field(default_factory=list)
    headers: dict[int, bytes] = field(default_factory=dict)  # position -> serialized Headers
    # Position -> {partition that waits for its reply: error text if it is addressed to that one}.
    waiting: dict[int, dict[int, str]] = field(default_factory=dict)
    ping_at: list[int] = field(default_factory=list)
    stream_at: list[int] = field(default_factory=list)  # positions that ask for a streamed reply
    windows: dict[int, int] = field(default_factory=dict)  # id -> bytes returned, or CANCEL
    # Id -> the used share, up to 1, of a limit that the message occupies outside the router.
    fullness: dict[int, float] | None = None


@dataclass(slots=True)
class ForwardBatch:
    """Messages from an origin to an owner, ids rising within the stream."""

    ids: list[int]
    partitions: list[int]
    epochs: list[int]
    keys: list[bytes]
    payloads: list[bytes]
    timeouts_ms: list[int]
    headers: dict[int, bytes] = field(default_factory=dict)
    ping_at: list[int] = field(default_factory=list)
    stream_at: list[int] = field(default_factory=list)
    windows: dict[int, int] = field(default_factory=dict)


@dataclass(slots=True)
class ResultBatch:
    """Outcomes, to a client or from an owner to an origin. Items not in `failures` succeeded."""

    ids: list[int]
    epochs: list[int]
    payloads: list[bytes]
    failures: dict[int, Failure] = field(default_factory=dict)  # position -> failure
    chunks: Chunks | None = None
    key_order: bool | None = None  # from an owner: as its worker announced it; None: unchanged


@dataclass(slots=True)
class WorkerResults:
    """Outcomes from a worker. Items not in `failures` succeeded."""

    ids: list[int]
    payloads: list[bytes]
    failures: dict[int, Failure] = field(default_factory=dict)
    by_sidecar: bool = False  # the sidecar created the failures, so they are passed on unchanged
    chunks: Chunks | None = None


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


@dataclass(slots=True)
class WorkerInput:
    """One frame from a worker. Its fields are processed in declaration order."""

    started: list[tuple[int, int]] = field(default_factory=list)  # (partition, epoch)
    results: WorkerResults | None = None
    released: list[tuple[int, int]] = field(default_factory=list)
    closing: bool = False
    # The error of each partition that the worker failed to start.
    errors: dict[int, str] = field(default_factory=dict)
    memory: Sequence[MemoryPiece] = ()  # processed before `released`
    prepared: Sequence[int] = ()
    closing_within_ms: int = 0  # with `closing`: the time until the worker exits; 0 if unknown
    busy: frozenset[int] | None = None  # replaces the set of busy partitions; None: unchanged
    load: WorkerLoad | None = None


@dataclass(slots=True)
class WorkerOutput:
    """One frame to a worker. Its fields are processed in declaration order."""

    lease_until_ms: int = 0  # The end of the lease, on the lease clock; 0 if unchanged.
    taken_ms: int = 0  # When this frame was created, on the lease clock.
    assign: list[tuple[int, int]] = field(default_factory=list)
    deliver: ForwardBatch | None = None
    cancel: list[tuple[int, int]] = field(default_factory=list)
    # The partitions that the worker must release: (partition, epoch, ms left to finish).
    revoke: list[tuple[int, int, int]] = field(default_factory=list)
    closed: str = ""
    closed_reason: Reason = Reason.OK
    memory_follows: Sequence[int] = ()  # the partitions of `assign` that start with memory
    memory: MemoryPiece | None = None
    # Partitions to prepare (True), and those whose preparation is to be dropped (False).
    prepare: Sequence[tuple[int, bool]] = ()
    windows: dict[int, int] = field(default_factory=dict)  # processed together with `deliver`
