"""Reads and writes frames on a gRPC stream, with at most one read and one write in flight.

The writer pulls frames until none is left and then waits for `wake`, which is free while it is
busy. Everything queued goes out as one frame, so batches form under load without added delay.

A write has no timeout of its own, because cancelling it would end the whole call. A watchdog
detects stalls and fails the stream instead. When a stream ends, a write in flight gets time to
finish: gRPC continues it even if it is cancelled, and cannot send the status until then.

A frozen, a killed and a finished peer all end a stream alike, so reasons must be sent in frames.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Generic, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import DecodeError, Message

from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason

FIRST_FRAME_MS = 5_000  # deadline for a stream's first frame, which identifies it
LAST_WRITE_MS = 1_000  # how long a write in flight may delay the end of a stream

_UNDECODABLE = "the bytes cannot be decoded as a message of this call"

Frame = TypeVar("Frame")
Decoded = TypeVar("Decoded", bound=Message)


class StreamBrokenError(PartiError):
    """The peer has disconnected or stopped reading."""

    def __init__(self, message: str) -> None:
        super().__init__(Failure(Reason.CONNECTION_LOST, Executed.UNKNOWN, message))


class StreamWriter(Generic[Frame]):
    """The write loop of one stream. `take` returns the next frame, or None if there is none now."""

    def __init__(
        self,
        write: Callable[[Frame], Awaitable[Any]],
        take: Callable[[], Frame | None],
        *,
        stall_ms: int = WRITE_STALL_MS,
    ) -> None:
        self._write = write
        self._take = take
        self._stall_s = stall_ms / 1000
        self._idle: asyncio.Future[None] | None = None
        self._ending = False
        self._halted = False
        self._writing = False
        self._stalled = False
        self._frames = 0

    def wake(self) -> None:
        """Notify the writer that there may be frames to send."""
        idle = self._idle
        if idle is not None:
            self._idle = None
            if not idle.done():
                idle.set_result(None)

    def end(self) -> None:
        """Make `run` return once all pending frames are written."""
        self._ending = True
        self.wake()

    def halt(self) -> None:
        """Make `run` return after the current write, dropping pending frames."""
        self._halted = True
        self.wake()

    async def run(self) -> None:
        """Write until `end` or `halt`. Raises StreamBrokenError when a write fails or stalls."""
        task = asyncio.current_task()
        assert task is not None
        watch = asyncio.get_running_loop().create_task(self._watch(task))
        try:
            await self._pump()
        except asyncio.CancelledError:
            if not self._stalled:
                raise
            raise StreamBrokenError("the other side has stopped reading frames") from None
        finally:
            watch.cancel()

    async def _pump(self) -> None:
        loop = asyncio.get_running_loop()
        while not self._halted:
            frame = self._take()
            if frame is not None:
                self._writing = True
                try:
                    await self._write(frame)
                except Exception as error:
                    # gRPC raises private exception classes here.
                    raise StreamBrokenError("the stream is closed") from error
                self._writing = False
                self._frames += 1
            elif self._ending:
                return
            else:
                self._idle = loop.create_future()
                await self._idle

    async def _watch(self, task: asyncio.Task[Any]) -> None:
        """Cancel the write loop if one write lasts a whole stall period; costs nothing per
        frame.
        """
        while True:
            before = self._frames if self._writing else -1
            await asyncio.sleep(self._stall_s)
            if self._writing and self._frames == before:
                self._stalled = True
                task.cancel()
                return


async def run_stream(
    read: Coroutine[Any, Any, None], writer: StreamWriter[Frame], *, linger_ms: int = 0
) -> None:
    """Run the reader and the writer until one ends, then stop the other.

    After the reader ends cleanly, the writer may continue for `linger_ms`. An exception from either
    is raised.
    """
    reading = asyncio.create_task(read)
    writing = asyncio.create_task(writer.run())
    tasks = (reading, writing)
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if linger_ms and reading.done() and reading.exception() is None:
            await asyncio.wait({writing}, timeout=linger_ms / 1000)
    finally:
        writer.halt()
        await asyncio.wait({writing}, timeout=LAST_WRITE_MS / 1000)
        await stop_tasks(tasks)
    for task in tasks:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            raise error


async def stop_tasks(tasks: tuple[asyncio.Task[Any], ...]) -> None:
    """Cancel the tasks and wait until they have ended, without raising their exceptions."""
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


class Undecodable:
    """Placeholder for undecodable bytes; gRPC would report a raising deserializer as INTERNAL."""


def decoded_or_stand_in(message: type[Message]) -> Callable[[bytes], Message | Undecodable]:
    """Return a deserializer for untrusted bytes that yields `Undecodable` instead of raising."""

    def decode(data: bytes) -> Message | Undecodable:
        try:
            return message.FromString(data)
        except DecodeError:
            return Undecodable()

    return decode


def require_decoded(message: Any) -> Any:
    """Return the message. Raises MalformedFrameError if it is `Undecodable`."""
    if isinstance(message, Undecodable):
        raise MalformedFrameError(_UNDECODABLE)
    return message


def decoded(message: type[Decoded], data: bytes) -> Decoded:
    """Decode untrusted bytes. Raises MalformedFrameError."""
    try:
        return message.FromString(data)
    except DecodeError as error:
        raise MalformedFrameError(_UNDECODABLE) from error


async def read_frame(source: Any) -> Any | None:
    """Read the next frame of a call or handler context; None when the stream is over."""
    frame = await source.read()
    return None if frame is grpc.aio.EOF else require_decoded(frame)


async def read_within(source: Any, limit_ms: int) -> Any | None:
    """Read the next frame. Raises StreamBrokenError when none comes in time."""
    reading = asyncio.ensure_future(read_frame(source))
    try:
        done, _ = await asyncio.wait({reading}, timeout=limit_ms / 1000)
    finally:
        reading.cancel()
    if not done:
        raise StreamBrokenError(f"no frame within {limit_ms} ms")
    return reading.result()


async def first_frame(context: grpc.aio.ServicerContext) -> Any:
    """Read a stream's first frame. Raises MalformedFrameError if none arrives in time."""
    try:
        frame = await read_within(context, FIRST_FRAME_MS)
    except StreamBrokenError as error:
        raise MalformedFrameError(f"no first frame within {FIRST_FRAME_MS} ms") from error
    if frame is None:
        raise MalformedFrameError("the stream ended before its first frame")
    return frame
