"""Starts parti's own tasks, which never start eagerly.

An application may give its loop `asyncio.eager_task_factory`, under which a task runs before
`create_task` returns. parti registers a task after creating it, and keeps the order of messages
by the order of tasks. So code that runs in an application's loop starts tasks only through this
module, as a test of the repository checks.
"""

import asyncio
from collections.abc import Awaitable, Coroutine
from contextvars import Context
from typing import Any, Literal, overload


def start_task[T](
    work: Coroutine[Any, Any, T],
    *,
    name: str | None = None,
    context: Context | None = None,
    loop: asyncio.AbstractEventLoop | None = None,
) -> asyncio.Task[T]:
    """Like `asyncio.create_task`, but the task starts in a later iteration of the loop."""
    loop = loop or asyncio.get_running_loop()
    factory: Any = loop.get_task_factory()
    if factory is None:
        return loop.create_task(work, name=name, context=context)
    # Not through the loop: the application chooses its uvloop, which may not know `eager_start`.
    task: asyncio.Task[T] = factory(loop, work, name=name, context=context, eager_start=False)
    return task


def as_future[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Like `asyncio.ensure_future`: return a future as it is, and start a task for the rest."""
    if asyncio.isfuture(work):
        return work
    return start_task(work if asyncio.iscoroutine(work) else _awaited(work))


@overload
def gather[T](*works: Awaitable[T]) -> asyncio.Future[list[T]]: ...
@overload
def gather[T](
    *works: Awaitable[T], return_exceptions: Literal[True]
) -> asyncio.Future[list[T | BaseException]]: ...
def gather(*works: Awaitable[Any], return_exceptions: bool = False) -> asyncio.Future[list[Any]]:
    """Like `asyncio.gather`."""
    return asyncio.gather(*map(as_future, works), return_exceptions=return_exceptions)


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Like `asyncio.shield`."""
    return asyncio.shield(as_future(work))


async def _awaited[T](work: Awaitable[T]) -> T:
    return await work


async def stop_tasks(tasks: tuple[asyncio.Task[Any], ...]) -> None:
    """Cancel the tasks and wait until they have ended, without raising their exceptions."""
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
