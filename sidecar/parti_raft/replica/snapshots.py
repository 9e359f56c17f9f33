"""Take a snapshot of a state machine incrementally, one slice per tick.

Encoding a large state at once would block the member long enough to miss heartbeats and lease
renewals. Freezing the machine only copies references; the chunks are encoded later, a few at a
time, while the machine keeps running. A small state fits into the first slice.

A finished snapshot is written to disk if it was taken to compact the log, and is offered to lagging
members if any has requested it. It is kept only briefly, because it uses memory.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from io import BytesIO

from msgspec.structs import replace

from parti_raft.types import ConfState, LogIndex, Snapshot


@dataclass(slots=True)
class _Taking:
    head: Snapshot  # the snapshot's metadata, without its data
    chunks: Iterator[bytes]
    compacts: bool
    asked: bool = False  # True if a lagging member needs this snapshot
    # A BytesIO grows in place, so the finished snapshot needs no extra copy.
    data: BytesIO = field(default_factory=BytesIO)


class SnapshotTaker:
    """At most one snapshot is being taken, and at most one is offered."""

    def __init__(self, chunks_per_slice: int, offered_ticks: int) -> None:
        self._chunks_per_slice = chunks_per_slice
        self._offered_ticks = offered_ticks
        self._taking: _Taking | None = None
        self._offered: Snapshot | None = None
        self._offered_until = 0

    @property
    def busy(self) -> bool:
        """Whether a snapshot is being taken."""
        return self._taking is not None

    def begin(self, head: Snapshot, chunks: Iterator[bytes], *, compacts: bool) -> None:
        """Start a snapshot from its metadata (`head`) and its lazily encoded chunks."""
        assert self._taking is None, "one snapshot is taken at a time"
        self._taking = _Taking(head, chunks, compacts, asked=not compacts)

    def take_slice(self, ticks: int) -> tuple[Snapshot, bool] | None:
        """Encode one slice. After the last, return the snapshot and whether it is for
        compaction.
        """
        taking = self._taking
        if taking is None:
            return None
        for _ in range(self._chunks_per_slice):
            chunk = next(taking.chunks, None)
            if chunk is None:
                break
            taking.data.write(chunk)
        else:
            return None
        self._taking = None
        snapshot = replace(taking.head, data=taking.data.getvalue())
        if taking.asked:
            self._offered = snapshot
            self._offered_until = ticks + self._offered_ticks
        return snapshot, taking.compacts

    def offered(self, conf_state: ConfState, floor: LogIndex) -> Snapshot | None:
        """Return the offered snapshot if its membership is current and the log continues from
        it.
        """
        offered = self._offered
        if offered is None or offered.conf_state != conf_state or offered.index < floor:
            return None
        return offered

    def ask(self) -> None:
        """Mark the snapshot in progress as requested by a member."""
        assert self._taking is not None, "nothing is being taken"
        self._taking.asked = True

    def tick(self, ticks: int) -> None:
        """Discard the offered snapshot when its time is up."""
        if self._offered is not None and ticks >= self._offered_until:
            self._offered = None

    def abandon(self) -> None:
        """Discard the snapshot in progress, because the state is being replaced."""
        self._taking = None
