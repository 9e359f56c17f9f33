"""Reads one streamed reply inside the sidecar, for `Router.Stream` and the HTTP API."""

import asyncio
from typing import Self

from parti_shard.errors import Failure, PartiError
from parti_shard.limits import CHUNK_OVERHEAD_BYTES, STREAM_WINDOW_BYTES
from parti_shard.messages.outboxes import chunks_unread
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import Outcome, SendRequest

# The chunks that all readers of one API may leave unread. Above it, a stream fails if its reader
# is a full window behind.
UNREAD_BYTES_MAX = 64 << 20


class ReplyStream:
    """Sends a message and buffers the chunks of its reply. Leaving the `with` block cancels it.

    Chunks return to the window only when the caller asks for the next ones, so a caller that waits
    for its own client holds back the handler.
    """

    def __init__(self, sends: UnarySends, message: SendRequest) -> None:
        """Send the message. Raises PartiError."""
        self.epoch = 0  # the epoch that it ran under, once `read` has returned no chunks
        self._sends = sends
        self._chunks: list[bytes] = []
        self._buffered_bytes = 0  # the size of `_chunks`
        self._lent_bytes = 0  # the size of the chunks that the last `read` returned
        self._consumed_bytes = 0  # not yet returned to the window
        self._ended = False
        self._failure: Failure | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._id = sends.submit_streamed(message, self._on_chunk, self._on_done)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._sends.unread_chunk_bytes -= self._buffered_bytes + self._lent_bytes
        self._sends.close_streamed(self._id)

    async def read(self) -> list[bytes]:
        """Return the next chunks, or an empty list at the end. Raises PartiError after the last
        chunk if the message failed.
        """
        self._consume()
        if not self._chunks and not self._ended:
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        chunks, self._chunks = self._chunks, []
        self._lent_bytes, self._buffered_bytes = self._buffered_bytes, 0
        if not chunks and self._failure is not None:
            raise PartiError(self._failure)
        return chunks

    def _consume(self) -> None:
        self._sends.unread_chunk_bytes -= self._lent_bytes
        self._consumed_bytes += self._lent_bytes
        self._lent_bytes = 0
        if self._consumed_bytes >= STREAM_WINDOW_BYTES // 2 and not self._ended:
            self._sends.return_window(self._id, self._consumed_bytes)
            self._consumed_bytes = 0

    def _on_chunk(self, payload: bytes) -> None:
        if self._ended:
            return
        sends, size_bytes = self._sends, len(payload) + CHUNK_OVERHEAD_BYTES
        behind = self._buffered_bytes + self._lent_bytes + size_bytes >= STREAM_WINDOW_BYTES
        if behind and sends.unread_chunk_bytes > UNREAD_BYTES_MAX:
            self._on_done(chunks_unread(sends.unread_chunk_bytes))
            asyncio.get_running_loop().call_soon(sends.close_streamed, self._id)
            return
        self._chunks.append(payload)
        self._buffered_bytes += size_bytes
        sends.unread_chunk_bytes += size_bytes
        self._wake()

    def _on_done(self, outcome: Outcome | Failure) -> None:
        if isinstance(outcome, Outcome) and outcome.payload:
            self._on_chunk(outcome.payload)
        if self._ended:
            return
        self._ended = True
        if isinstance(outcome, Failure):
            self._failure = outcome
        else:
            self.epoch = outcome.epoch
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
