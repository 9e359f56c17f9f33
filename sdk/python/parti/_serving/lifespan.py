"""The application's lifespan: a context manager that encloses the serving of a worker.

It runs in a task of its own and is left without the worker's exception. So the code after its
`yield` also runs when partitions are cut off, and it cannot suppress the worker's error.
"""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

from parti import _limits as limits
from parti_common.tasks import start_task

type Lifespan[R] = AbstractAsyncContextManager[R] | Callable[[], AbstractAsyncContextManager[R]]


class LifespanTask[R]:
    """Enters and leaves a worker's lifespan, and holds what it has yielded."""

    def __init__(self, given: Lifespan[R] | None) -> None:
        if given is not None and not isinstance(given, AbstractAsyncContextManager):
            _check_function(given)
        self.given = given
        self._yielded: list[R] = []
        self._task: asyncio.Task[None] | None = None
        self._entered = asyncio.Event()
        self._unused = asyncio.Event()
        self._ended_worker = False

    @property
    def is_leaving(self) -> bool:
        """Whether the worker has stopped serving, so that only the lifespan remains."""
        return self._unused.is_set()

    def resources(self) -> R:
        """Return what the lifespan has yielded, or raise RuntimeError."""
        if not self._yielded:
            cause = "has no `lifespan`" if self.given is None else "has not entered its lifespan"
            raise RuntimeError(f"the worker {cause}, so it has no resources")
        return self._yielded[0]

    async def enter(self, stopping: asyncio.Event) -> None:
        """Wait until the lifespan has yielded, or `stopping` is set.

        If it fails before that, this sets `stopping`. If it fails later, it cancels the calling
        task. In both cases, `leave` raises its error.
        """
        if self.given is None or stopping.is_set():
            return
        worker = asyncio.current_task()
        assert worker is not None
        self._task = start_task(self._hold(self.given, worker), name="parti-lifespan")
        waits = [start_task(x.wait()) for x in (self._entered, stopping)]
        try:
            await asyncio.wait([self._task, *waits], return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()
        if not self._yielded and self._task.done():
            self._ended_worker = True
            stopping.set()

    async def leave(self) -> None:
        """Leave the lifespan, or cancel its entry, and raise its error."""
        self._unused.set()
        if (task := self._task) is None:
            return
        if not self._yielded:
            task.cancel()
        timeout_s = limits.LIFESPAN_EXIT_MS_MAX / 1000
        try:
            _, is_late = await asyncio.wait({task}, timeout=timeout_s)
        finally:
            if task.cancel():
                await asyncio.wait({task}, timeout=limits.CLOSE_MS_MAX / 1000)
        if task.done() and not task.cancelled():
            task.result()
        if is_late:
            raise TimeoutError(
                f"the lifespan did not end within {timeout_s:g} s, and was cancelled: "
                "cancel its background tasks after its `yield`"
            )
        if self._ended_worker:
            raise RuntimeError("the lifespan was cancelled, which ends the worker")

    async def _hold(self, given: Lifespan[R], worker: asyncio.Task[Any]) -> None:
        manager = given if isinstance(given, AbstractAsyncContextManager) else given()
        async with manager as yielded:
            self._yielded.append(yielded)
            self._entered.set()
            try:
                await self._unused.wait()
            except asyncio.CancelledError:
                # A task group of the lifespan has failed. Stop the handlers before its exit.
                if not (self.is_leaving or worker.cancelling()):
                    self._ended_worker = worker.cancel()
                await self._unused.wait()
                raise


def _check_function(given: object) -> None:
    """Raise TypeError if calling `given` cannot return a context manager."""
    is_undecorated = inspect.isasyncgenfunction(given) or inspect.iscoroutinefunction(given)
    if is_undecorated or not callable(given):
        raise TypeError(
            "the lifespan must be an async context manager, or a function with the decorator "
            f"`contextlib.asynccontextmanager`, not {given!r}"
        )
