"""One direction of a relayed connection, which can be cut, delayed or throttled.

A `Way` is the one-way link from one member to another, shared by all their connections. A `Pipe`
carries the bytes of one connection along a link, in order, as soon as the link allows. The end of a
connection is queued like its bytes, so a process that dies behind a cut looks alive until the cut
is healed.

Above `HELD_BYTES_MAX` a pipe stops reading, which pushes back on the sender.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

HELD_BYTES_MAX: Final = 256 << 10
END: Final = b""  # queued to mark the sender's EOF


@dataclass(frozen=True, slots=True)
class Condition:
    """The faults that currently apply to a link."""

    cut: bool = False
    delay_ms: int = 0
    bytes_per_s: int = 0  # 0: unlimited


CLEAR: Final = Condition()


@dataclass(slots=True)
class Way:
    """The one-way link from one member to another."""

    condition: Condition = CLEAR
    pipes: set[Pipe] = field(default_factory=set)
    waiting: set[asyncio.Future[None]] = field(default_factory=set)

    def change(self, condition: Condition) -> None:
        """Apply a new condition, also to the bytes that are already held."""
        self.condition = condition
        for pipe in list(self.pipes):
            pipe.pump()
        if not condition.cut:
            for future in self.waiting:
                if not future.done():
                    future.set_result(None)
            self.waiting.clear()

    async def passable(self) -> None:
        """Wait until it is not cut."""
        while self.condition.cut:
            future = asyncio.get_running_loop().create_future()
            self.waiting.add(future)
            await future


class Pipe:
    """Carries what one transport receives to another one."""

    def __init__(self, way: Way, on_lost: Callable[[], None], on_ended: Callable[[], None]) -> None:
        self.ended = False  # the source's EOF has reached the sink
        self._way = way
        self._on_lost = on_lost
        self._on_ended = on_ended
        self._loop = asyncio.get_running_loop()
        self._source: asyncio.Transport | None = None
        self._sink: asyncio.Transport | None = None
        self._queue: deque[tuple[float, bytes]] = deque()
        self._held_bytes = 0
        self._free_at_s = 0.0  # a throttled link is busy until then
        self._sink_full = self._source_paused = self._source_lost = self._closed = False
        self._timer: asyncio.TimerHandle | None = None
        way.pipes.add(self)

    def reads_from(self, source: asyncio.Transport) -> None:
        self._source = source

    def writes_to(self, sink: asyncio.Transport) -> None:
        """Attach the sink and start delivering."""
        self._sink = sink
        self.pump()

    def received(self, data: bytes) -> None:
        """Queue data from the source, or `END`."""
        self._queue.append((self._loop.time(), data))
        self._held_bytes += len(data)
        self.pump()
        if self._held_bytes > HELD_BYTES_MAX and self._source is not None:
            self._source_paused = True
            self._source.pause_reading()

    def source_lost(self) -> None:
        """Record that the source is closed; `on_lost` is called once the queue has drained."""
        self._source_lost = True
        self._source = None
        self.pump()

    def sink_full(self, *, full: bool) -> None:
        self._sink_full = full
        self.pump()

    def close(self) -> None:
        """Stop delivering and discard the queue."""
        self._closed = True
        self._way.pipes.discard(self)
        self._queue.clear()
        self._disarm()

    def pump(self) -> None:
        """Deliver all data that is due, and set a timer for the next chunk."""
        self._disarm()
        if self._closed:
            return
        while self._queue and self._sink is not None and not self._sink_full:
            condition, (came_s, data) = self._way.condition, self._queue[0]
            if condition.cut:
                return
            leaves_s = max(came_s + condition.delay_ms / 1000, self._free_at_s)
            if leaves_s > self._loop.time():
                self._timer = self._loop.call_at(leaves_s, self.pump)
                return
            self._queue.popleft()
            self._held_bytes -= len(data)
            if condition.bytes_per_s:
                self._free_at_s = self._loop.time() + len(data) / condition.bytes_per_s
            self._write(data)
        self._resume_reading()
        cut = self._way.condition.cut
        if self._source_lost and not self._queue and not cut:
            self._on_lost()

    def _write(self, data: bytes) -> None:
        assert self._sink is not None
        if self._sink.is_closing():
            return
        if data == END:
            with suppress(OSError):  # reset by the peer; the loop calls connection_lost
                self._sink.write_eof()
            self.ended = True
            self._on_ended()
        else:
            self._sink.write(data)

    def _resume_reading(self) -> None:
        if self._source_paused and self._held_bytes <= HELD_BYTES_MAX // 2:
            self._source_paused = False
            if self._source is not None and not self._source.is_closing():
                self._source.resume_reading()

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
