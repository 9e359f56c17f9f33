"""The threads of plain handlers. A generator keeps its thread until it is closed.

Thread-local variables and database connections belong to one thread, so a generator must continue
in the thread in which its handler began. A shared queue cannot promise that. Each thread therefore
has an executor of its own, which one handler uses at a time.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Self

from parti import _limits as limits
from parti._runtime.threads import thread_pool
from parti._serving.in_thread import in_thread

_END: Final = object()


class HandlerThreads:
    """Runs at most `HANDLER_THREADS` plain functions at once.

    A generator counts only while it computes a chunk, so stalled readers delay no other message.
    The worker's credits bound the number of threads that such generators keep.
    """

    def __init__(self) -> None:
        self.running = asyncio.Semaphore(limits.HANDLER_THREADS)
        self._idle: list[ThreadPoolExecutor] = []
        self._closed = False

    async def call(self, function: Callable[[], object]) -> Any:
        """Return the result of a plain function; an iterator becomes a `ThreadChunks`."""
        context = contextvars.copy_context()
        async with self.running:
            thread = self._take()
            try:
                result = await in_thread(thread, function, cancellable=True, context=context)
            except BaseException:
                self.put_back(thread)
                raise
        if isinstance(result, Iterator):
            return ThreadChunks(result, self, thread, context)
        self.put_back(thread)
        return result

    def iterate(self, chunks: Iterator[object]) -> ThreadChunks:
        """Give a thread to a plain iterator that an async handler returned."""
        return ThreadChunks(chunks, self, self._take(), contextvars.copy_context())

    def put_back(self, thread: ThreadPoolExecutor) -> None:
        """Keep a thread for the next handler, or end it if enough are idle."""
        if self._closed or len(self._idle) >= limits.HANDLER_THREADS:
            thread.shutdown(wait=False)
        else:
            self._idle.append(thread)

    def close(self) -> None:
        """End the idle threads, and each other one when its handler has ended."""
        self._closed = True
        while self._idle:
            self.put_back(self._idle.pop())

    def _take(self) -> ThreadPoolExecutor:
        return self._idle.pop() if self._idle else thread_pool(1, "parti-handler")


class ThreadChunks:
    """An async iterator over a plain one, which runs in one thread and context until `aclose`."""

    def __init__(
        self,
        chunks: Iterator[object],
        threads: HandlerThreads,
        thread: ThreadPoolExecutor,
        context: contextvars.Context,
    ) -> None:
        self._chunks = chunks
        self._threads = threads
        self._thread = thread
        self._run = functools.partial(in_thread, thread, context=context)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> object:
        async with self._threads.running:
            chunk = await self._run(functools.partial(next, self._chunks, _END), cancellable=True)
        if chunk is _END:
            raise StopAsyncIteration
        return chunk

    async def aclose(self) -> None:
        """Run the generator's `finally` blocks in its thread, and release that thread."""
        try:
            if hasattr(self._chunks, "close"):
                await self._run(self._chunks.close, cancellable=False)
        finally:
            self._threads.put_back(self._thread)
