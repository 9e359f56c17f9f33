"""A loop in a background thread, for callers that block: one call, or one step of a stream."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
from collections.abc import AsyncGenerator, Coroutine, Iterator
from typing import Any, Generic, TypeVar

from parti._context.call_chain import CALLER, current_chain
from parti._runtime.forks import FORKED
from parti._runtime.loop import running_loop
from parti._runtime.threads import make_one_shot_event, start_thread
from parti._sync.event_loop import new_loop

T = TypeVar("T")

STOP_S = 5.0  # what other threads still wait for has so long to end


class Job(Generic[T]):
    """One coroutine in the loop of another thread, and the caller who waits for it."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, T], chain: str = ""
    ) -> None:
        self._loop = loop
        self._work = work
        self._done = make_one_shot_event()
        self._task: asyncio.Task[T] | None = None
        loop.call_soon_threadsafe(self._begin, chain)

    def wait(self) -> T:
        """Give what comes of it. Left early, by the handler of a signal say, it is cancelled."""
        try:
            self._done.wait()
        except BaseException:
            with contextlib.suppress(RuntimeError):  # the loop is closed: all has ended
                self._loop.call_soon_threadsafe(self._cancel)
            raise
        assert self._task is not None
        return self._task.result()

    def _begin(self, chain: str) -> None:
        CALLER.set(lambda: chain)
        self._task = self._loop.create_task(self._work)
        self._task.add_done_callback(self._ended)

    def _cancel(self) -> None:
        assert self._task is not None
        self._task.cancel()

    def _ended(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # seen: nobody may wait for it any more
        self._done.set()


class LoopThread:
    """Runs coroutines for any threads, until `stop`: whoever still waits then is told so."""

    def __init__(self) -> None:
        self._loop = new_loop()
        self._stopped = False
        # Nothing is begun behind what `stop` ends. The garbage collector may enter again.
        self._entering = threading.RLock()
        # It does not keep the process: a script that forgets to close can still end.
        self._thread = start_thread(self._run, "parti-client")

    @property
    def is_here(self) -> bool:
        """Whether the thread runs; where this process was forked from it does, but not here.

        Nor does it once the interpreter ends.
        """
        return self._thread.is_alive() and not sys.is_finalizing()

    @property
    def is_caller(self) -> bool:
        """Whether this is its own thread, as it can be in a destructor or a handler of logs."""
        return running_loop() is self._loop

    def call(self, work: Coroutine[Any, Any, T]) -> T:
        """Run it there and wait for what comes of it. RuntimeError: stopped, or not here."""
        if not (self.is_here or self._stopped):
            work.close()
            raise RuntimeError("the interpreter is ending" if sys.is_finalizing() else FORKED)
        if self.is_caller:
            work.close()
            raise RuntimeError("a SyncClient cannot be called from its own background thread")
        chain = current_chain()  # must be read in the calling thread
        with self._entering:
            if self._stopped:
                work.close()
                raise RuntimeError("the client is closed")
            job = Job(self._loop, work, chain)
        try:
            return job.wait()
        except asyncio.CancelledError:
            raise RuntimeError("the client was closed meanwhile") from None

    def iterate(self, stream: AsyncGenerator[T, None]) -> Iterator[T]:
        """Yield what the stream yields; ending the iteration ends the stream.

        The garbage collector may end it in any thread, also in that of the loop.
        """
        try:
            while True:
                yield self.call(_step(stream))
        except StopAsyncIteration:
            return
        finally:
            if self.is_caller:  # its thread cannot wait for itself
                asyncio.run_coroutine_threadsafe(_close(stream), self._loop)
            else:
                with contextlib.suppress(RuntimeError):  # stopped: the stream has ended with it
                    self.call(_close(stream))

    def stop(self) -> None:
        """End the thread."""
        with self._entering:
            self._stopped = True
            ending = Job(self._loop, _cancel_others())
        ending.wait()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def _run(self) -> None:
        """Run the loop and close it, all here: where it is stopped another loop may be running."""
        try:
            self._loop.run_forever()
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        finally:
            self._loop.close()


async def _step(stream: AsyncGenerator[T, None]) -> T:
    return await anext(stream)


async def _close(stream: AsyncGenerator[Any, None]) -> None:
    await stream.aclose()


async def _cancel_others() -> None:
    """End what other threads still wait for."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=STOP_S)
