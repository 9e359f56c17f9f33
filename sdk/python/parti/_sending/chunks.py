"""The client's side of a streamed reply: buffers chunks and returns their bytes to the window."""

import asyncio
import contextlib
import copy
from collections import deque
from typing import Self

from parti import _limits as limits
from parti._errors import NotExecuted, PartiError, Reason, UnknownOutcome
from parti._sending.pending import Item
from parti._sending.stream import Link
from parti._values import Reply


class ChunkBuffer:
    """Receives the chunks and the outcome of one message. The link holds it until the outcome."""

    def __init__(self, link: Link, item: Item) -> None:
        self.abandoned = False  # never set: `cancel` settles the message itself
        self.chunks: deque[bytes] = deque()
        self.outcome: Reply | PartiError | None = None
        self.link = link
        self._item: Item | None = item  # None after the outcome
        self._offered = False
        self._consumed_bytes = 0  # not yet returned to the window
        self._changed = asyncio.Event()

    def start(self) -> None:
        """Send the message, unless it was sent or cancelled."""
        item = self._item
        if item is not None and not self._offered:
            self.link.check_caller()
            item.batch, item.on_chunk = self, self._add
            self.link.offer(item)
            self._offered = True

    def settle(self, _index: int, outcome: Reply | PartiError) -> None:
        """Record the outcome. The payload of a reply is the last chunk."""
        if isinstance(outcome, Reply) and outcome.payload:
            self.chunks.append(outcome.payload)
        self.outcome, self._item = outcome, None
        self._changed.set()

    async def wait(self) -> bool:
        """Wait for a chunk. Return False at the end, or raise the message's error."""
        self.start()
        while not self.chunks:
            if isinstance(self.outcome, PartiError):
                # The traceback references this buffer, which therefore must not keep it.
                raise copy.copy(self.outcome)
            if self.outcome is not None:
                return False
            self._changed.clear()
            await self._changed.wait()
        return True

    def pop(self) -> bytes:
        """Remove and return the oldest chunk."""
        chunk = self.chunks.popleft()
        self._consumed_bytes += len(chunk) + limits.CHUNK_OVERHEAD_BYTES
        if self._consumed_bytes >= limits.STREAM_WINDOW_BYTES // 2 and self._item is not None:
            self.link.pending.return_window(self._item, self._consumed_bytes)
            self.link.wake()
            self._consumed_bytes = 0
        return chunk

    def cancel(self) -> None:
        """Cancel the message unless it has an outcome."""
        item, pending = self._item, self.link.pending
        if item is None:
            return
        error: PartiError = NotExecuted("the stream was closed before it began", Reason.CANCELLED)
        if item.id in pending.sent:
            error = UnknownOutcome("the stream was closed before its end", Reason.CANCELLED)
        if self._offered:
            pending.return_window(item, 0)
            pending.settle_error(item, error)
            self.link.wake()
        else:
            self.settle(0, error)

    def _add(self, chunk: bytes) -> None:
        self.chunks.append(chunk)
        self._changed.set()


class ReplyStream:
    """The chunks of a streamed reply, as an async iterator. `Client.stream` creates it.

    The message is sent when the `async with` block is entered or the first chunk is awaited.
    Leaving the block, or dropping the last reference, cancels a handler that still produces chunks.
    """

    def __init__(self, buffer: ChunkBuffer) -> None:
        self._buffer = buffer

    @property
    def epoch(self) -> int:
        """The epoch that the handler ran under; 0 until the stream has ended successfully."""
        outcome = self._buffer.outcome
        return outcome.epoch if isinstance(outcome, Reply) else 0

    async def __aenter__(self) -> Self:
        self._buffer.start()
        return self

    async def __aexit__(self, *_error: object) -> None:
        self._buffer.cancel()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        buffer = self._buffer
        if buffer.chunks or await buffer.wait():
            return buffer.pop()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Cancel the stream. If it had not ended, reading past its last chunk raises an error."""
        self._buffer.cancel()

    def __del__(self) -> None:
        # The garbage collector may run in any thread, and after the loop was closed.
        if self._buffer.outcome is None:
            with contextlib.suppress(RuntimeError):
                self._buffer.link.loop.call_soon_threadsafe(self._buffer.cancel)


async def next_chunks(stream: ReplyStream) -> list[bytes]:
    """Wait for a chunk and return all that have arrived; an empty list at the end."""
    buffer = stream._buffer  # noqa: SLF001  # this module's own class
    return [buffer.pop() for _ in range(len(buffer.chunks))] if await buffer.wait() else []
