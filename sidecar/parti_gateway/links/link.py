"""One side of a link: it batches the frames of its streams, and dispatches those that arrive.

Requests for this member's own partitions use a pair of `LocalLink`s. So both cases run the same
code, and an end of a stream never gets a frame while it is sending.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Protocol

from parti_gateway.context import Context
from parti_gateway.limits import BURST_BYTES_MAX, WINDOW_BYTES
from parti_gateway.links.frames import ALL_FEATURES, GO_AWAY, WHOLE_LINK, Frame, Open


class StreamEnd(Protocol):
    """The origin's or the owner's end of a stream."""

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        """Handle a frame from the other end."""

    def on_link_lost(self) -> None:
        """Handle the loss of the link; the end has been removed from it."""

    def on_link_congestion(self) -> None:
        """Pause reading if the link is congested, and otherwise resume."""


class Link(asyncio.Protocol, ABC):
    """The streams of one link. An end that finds it congested pauses, and joins `blocked`.

    It is a protocol only for `SocketLink`, since a compiled class cannot have two bases.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self.ends: dict[int, StreamEnd] = {}
        self.blocked: list[StreamEnd] = []
        self.is_congested = False
        self.features = ALL_FEATURES  # those that both sides have
        self.accept: Callable[[Link, Open], None] | None = None  # set on the owner's side
        self.on_go_away: Callable[[], None] | None = None  # set on the origin's side
        self._call_soon = asyncio.get_running_loop().call_soon
        self._opens: list[Open] = []
        self._frames: list[Frame] = []
        self._queued_bytes = 0
        self._burst_bytes = 0  # queued although the link was congested
        self._is_due = False
        self._last_stream = 0

    def open(self, end: StreamEnd, request: Open) -> int:
        """Open a stream for the request, and return its id."""
        stream = request.stream = self._last_stream = self._last_stream + 1
        self.ends[stream] = end
        self._opens.append(request)
        self._queued(len(request.data))
        return stream

    def send(self, stream: int, kind: int, number: int = 0, data: bytes = b"") -> None:
        """Queue a frame."""
        self._frames.append((stream, kind, number, data))
        self._queued(len(data))

    def _queued(self, size: int) -> None:
        self._queued_bytes += size
        if not self._is_due:
            self._is_due = True
            self._call_soon(self._flush_due)
        if self.is_congested:
            self._burst_bytes += size
            if self._burst_bytes > BURST_BYTES_MAX:
                self._pause_ends()
        if self._queued_bytes > WINDOW_BYTES:
            self._batch_full()

    def _pause_ends(self) -> None:
        """Pause all ends before they read.

        An end notices congestion only after a read, and thousands of sockets can be ready at once.
        """
        self._burst_bytes = 0
        for end in self.ends.values():
            end.on_link_congestion()

    def _flush_due(self) -> None:
        self._is_due = False
        self._flush()

    def _flush(self) -> None:
        opens, frames = self._opens, self._frames
        if opens or frames:
            self._opens, self._frames, self._queued_bytes = [], [], 0
            self._transmit(opens, frames)

    @abstractmethod
    def _batch_full(self) -> None:
        """React to a batch that has outgrown a window."""

    @abstractmethod
    def _transmit(self, opens: list[Open], frames: list[Frame]) -> None:
        """Pass a batch to the other side."""

    def receive(self, opens: list[Open], frames: list[Frame]) -> None:
        """Dispatch a batch. Frames of streams that this side has finished are dropped."""
        if self.accept is not None:
            for request in opens:
                self.accept(self, request)
        ends = self.ends
        for stream, kind, number, data in frames:
            end = ends.get(stream)
            if end is not None:
                end.on_frame(kind, number, data)
            elif stream == WHOLE_LINK and kind == GO_AWAY and self.on_go_away is not None:
                self.on_go_away()

    def _delivered(self, size: int) -> None:
        """Apply the limit on buffers if that is due. It may cut any stream, and this link."""
        if self._context.buffers.needs_check_after(size):
            self._context.buffers.tick(self._context.now_ms())

    def _drained(self) -> None:
        self.is_congested, self._burst_bytes = False, 0
        blocked, self.blocked = self.blocked, []
        for end in blocked:
            end.on_link_congestion()


class LocalLink(Link):
    """One side of the link between this gateway's own origin and owner."""

    other: LocalLink

    @classmethod
    def pair(cls, context: Context) -> tuple[LocalLink, LocalLink]:
        """Return two connected sides."""
        first, second = cls(context), cls(context)
        first.other, second.other = second, first
        return first, second

    def _batch_full(self) -> None:
        self.is_congested = True

    def _flush_due(self) -> None:
        size = self._queued_bytes
        super()._flush_due()
        self._delivered(size)

    def _transmit(self, opens: list[Open], frames: list[Frame]) -> None:
        self.other.receive(opens, frames)
        if self.is_congested:
            self._drained()
