"""The threads of plain handlers. A generator keeps its thread until it is closed.

Thread-local variables and database connections belong to one thread, so a generator must continue
in the thread in which its handler began. That it is a generator shows only in the handler's result.
So each thread has an executor of its own. It takes handlers from a shared queue until one returns
an iterator; then it leaves the pool and runs only that iterator's steps.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any, Final, NamedTuple, Self

from parti import _limits as limits
from parti._runtime.threads import thread_pool
from parti._serving.in_thread import in_thread

_END: Final = object()


class _Begun(NamedTuple):
    """An iterator that a handler returned, with the thread that has left the pool for it."""

    chunks: Iterator[object]
    thread: ThreadPoolExecutor


class HandlerThreads(Executor):
    """Runs at most `HANDLER_THREADS` plain handlers at once, and as many steps of generators.

    Stalled readers therefore delay no other message. The worker's credits bound the number of
    threads that their generators keep.
    """

    def __init__(self) -> None:
        self.steps = asyncio.Semaphore(limits.HANDLER_THREADS)
        self._lock = threading.RLock()  # guards all of the following
        self._jobs: deque[tuple[Future[Any], Callable[[], object]]] = deque()
        self._idle: list[ThreadPoolExecutor] = []
        self._serving_count = 0  # threads that take jobs
        self._waking = False  # one of them is about to take its first
        self._closed = False

    async def call(self, function: Callable[[], object]) -> Any:
        """Return the result of a plain function; an iterator becomes a `ThreadChunks`."""
        context = contextvars.copy_context()
        result = await in_thread(self, function, cancellable=True, context=context)
        return ThreadChunks(result, self, context) if type(result) is _Begun else result

    def iterate(self, chunks: Iterator[object]) -> ThreadChunks:
        """Give a thread to a plain iterator that an async handler returned."""
        return ThreadChunks(_Begun(chunks, self._take()), self, contextvars.copy_context())

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Queue a call for the next free thread."""
        future: Future[Any] = Future()
        with self._lock:
            self._jobs.append((future, functools.partial(function, *args, **kwargs)))
            self._wake()
        return future

    def put_back(self, thread: ThreadPoolExecutor) -> None:
        """Keep a thread for later handlers, or end it if the pool has enough."""
        with self._lock:
            if self._closed or len(self._idle) + self._serving_count >= limits.HANDLER_THREADS:
                thread.shutdown(wait=False)
            else:
                self._idle.append(thread)

    def close(self) -> None:
        """Drop the queued calls, and end each thread as soon as it is idle."""
        with self._lock:
            self._closed = True
            while self._jobs:
                self._jobs.pop()[0].cancel()
            while self._idle:
                self.put_back(self._idle.pop())

    def _take(self) -> ThreadPoolExecutor:
        with self._lock:
            return self._idle.pop() if self._idle else thread_pool(1, "parti-handler")

    def _wake(self) -> None:
        """Let one more thread take jobs. It wakes the next, so short jobs share one thread."""
        if self._waking or not self._jobs or self._serving_count >= limits.HANDLER_THREADS:
            return
        thread = self._take()
        try:
            thread.submit(self._serve, thread)
        except RuntimeError as error:  # the system has no room for another thread
            while self._jobs and not self._serving_count:
                future, _ = self._jobs.popleft()
                if future.set_running_or_notify_cancel():
                    future.set_exception(error)
        else:
            self._waking = True
            self._serving_count += 1

    def _serve(self, thread: ThreadPoolExecutor) -> None:
        """Run jobs in this thread until there are none, or one returns an iterator."""
        with self._lock:
            self._waking = False
        while job := self._next_job(thread):
            future, function = job
            if not future.set_running_or_notify_cancel():
                continue
            try:
                result = function()
            except BaseException as error:  # noqa: BLE001 - passed to the handler's task
                future.set_exception(error)
                continue
            if isinstance(result, Iterator):
                with self._lock:
                    self._serving_count -= 1
                    self._wake()
                future.set_result(_Begun(result, thread))
                return
            future.set_result(result)

    def _next_job(
        self, thread: ThreadPoolExecutor
    ) -> tuple[Future[Any], Callable[[], object]] | None:
        """Take the oldest job, or put the thread back if there is none."""
        with self._lock:
            if not self._jobs:
                self._serving_count -= 1
                self.put_back(thread)
                return None
            job = self._jobs.popleft()
            self._wake()
            return job


class ThreadChunks:
    """An async iterator over a plain one, which runs in one thread and context until `aclose`."""

    def __init__(
        self, begun: _Begun, threads: HandlerThreads, context: contextvars.Context
    ) -> None:
        self._chunks, self._thread = begun
        self._threads = threads
        self._run = functools.partial(in_thread, self._thread, context=context)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> object:
        async with self._threads.steps:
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
