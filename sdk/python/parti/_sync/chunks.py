"""A streamed reply for blocking callers."""

import contextlib
from collections import deque
from typing import Self

from parti._sending.chunks import ReplyStream, next_chunks
from parti._sync.batches import Batches
from parti._sync.loop_thread import LoopThread, Source


class SyncReplyStream:
    """A blocking `ReplyStream`, as an iterator: `with client.stream(key="alice") as chunks`."""

    def __init__(self, loop: LoopThread, stream: ReplyStream) -> None:
        self._loop = loop
        self._stream = stream
        self._chunks: deque[bytes] = deque()  # fetched together, to save switches of threads

    @property
    def epoch(self) -> int:
        """The epoch that the handler ran under; 0 until the stream has ended successfully."""
        return self._stream.epoch

    def __enter__(self) -> Self:
        self._loop.call(self._stream.__aenter__())
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        if not self._chunks:
            self._chunks.extend(self._loop.call(next_chunks(self._stream)))
        if not self._chunks:
            raise StopIteration
        return self._chunks.popleft()

    def close(self) -> None:
        """Cancel the stream unless it has ended. Any thread may call this."""
        with contextlib.suppress(RuntimeError):  # closing the client has already cancelled it
            self._loop.call(self._stream.aclose())


def source_of(stream: SyncReplyStream) -> Source[bytes]:
    """Return the source of a stream's unread chunks."""
    loop, fetched, rest = stream._loop, stream._chunks, stream._stream  # noqa: SLF001  # own class

    async def read() -> Batches[bytes]:
        while chunks := await next_chunks(rest):
            yield chunks

    return Source(loop, read(), fetched)
