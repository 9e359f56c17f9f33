"""The application's functions, made uniform: async ones as they are, plain ones in a thread."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator
from concurrent.futures import Executor
from datetime import timedelta
from typing import Any, TypeVar, cast

from parti._arguments import seconds
from parti._context.call_chain import CALLER, ThreadCaller, current_chain
from parti._values import Message

HandlerResult = bytes | str | None
AsyncHandler = Callable[[Message], Coroutine[Any, Any, HandlerResult]]
Handler = AsyncHandler | Callable[[Message], HandlerResult]
AsyncCallback = Callable[[int, int], Awaitable[None]]
Callback = AsyncCallback | Callable[[int, int], None]

T = TypeVar("T")


def is_async(function: Callable[..., object]) -> bool:
    """Tell whether calling it gives something to await."""
    call = getattr(function, "__call__", None)  # noqa: B004 - of an object with async __call__
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(call)


class GiveBack(Exception):  # noqa: N818 - a request, not a failure
    """Raised by a handler to say: this message has not begun and has had no effect.

    The message keeps its place in the order. If its partition is ending, it runs at the next
    owner; otherwise the handler gets it again in `after` seconds. If that is past its deadline,
    the sender gets `NotExecuted` with the text `why`.
    """

    def __init__(self, why: str = "", *, after: float | timedelta = 0.05) -> None:
        super().__init__(why)
        self.after = max(0.001, seconds(after, "pause"))  # never a loop without a pause


class NotStartedError(Exception):
    """When there was a thread for the message, it could not start any more, or not now."""


def async_handler(
    handler: Handler, threads: Executor, may_start: Callable[[Message], bool]
) -> AsyncHandler:
    """Return a handler to await.

    One that is a plain function may have to wait for a thread. `may_start` is asked again in it,
    and what may not start raises NotStartedError.
    """
    if is_async(handler):
        return cast("AsyncHandler", handler)
    plain = cast("Callable[[Message], HandlerResult]", handler)

    def start(message: Message) -> HandlerResult:
        if not may_start(message):
            raise NotStartedError
        return plain(message)

    async def in_thread(message: Message) -> HandlerResult:
        return await run_in_thread(threads, functools.partial(start, message), cancellable=True)

    return in_thread


@types.coroutine
def in_context(
    context: contextvars.Context, work: Coroutine[Any, Any, T]
) -> Generator[Any, Any, T]:
    """Await the work with context variables of its own: what it sets is gone with it.

    A task has this, too, but costs ten times as much.
    """
    resume: Callable[[Any], Any] = work.send
    value = None
    while True:
        try:
            waits_for = context.run(resume, value)
        except StopIteration as end:
            return cast("T", end.value)
        try:
            resume, value = work.send, (yield waits_for)
        except BaseException as error:  # noqa: BLE001 - also a cancellation is the work's to see
            resume, value = work.throw, error


def payload_of(result: object) -> bytes:
    """Return the reply that a handler's result stands for."""
    if result is None:
        return b""
    payload = result.encode() if isinstance(result, str) else result
    if isinstance(payload, bytearray | memoryview):
        return bytes(payload)
    if not isinstance(payload, bytes):
        text = f"the handler must return bytes, str or None, not {type(result).__name__}"
        raise TypeError(text)
    return payload


def async_callback(callback: Callback | None, threads: Executor) -> AsyncCallback | None:
    """Return a callback to await."""
    if callback is None or is_async(callback):
        return cast("AsyncCallback | None", callback)
    plain = cast("Callable[[int, int], None]", callback)

    async def in_thread(partition: int, epoch: int) -> None:
        call = functools.partial(plain, partition, epoch)
        await run_in_thread(threads, call, cancellable=False)

    return in_thread


async def run_in_thread(threads: Executor, function: Callable[[], T], *, cancellable: bool) -> T:
    """Run a plain function, and the coroutine that it gives if it only wraps an async one."""
    result = await _in_thread(threads, function, cancellable=cancellable)
    return cast("T", await result) if inspect.iscoroutine(result) else result


async def _in_thread(threads: Executor, function: Callable[[], T], *, cancellable: bool) -> T:
    """Run a function in a thread; a cancelled caller still waits until it has ended.

    A thread cannot be stopped, and a partition is only released when nothing of it runs.
    Unless it is `cancellable`, its outcome counts all the same, once it has begun: what a
    callback took has to be given back.
    """
    job = threads.submit(contextvars.copy_context().run, _call, function, current_chain())
    running = asyncio.wrap_future(job)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        if job.cancel():
            raise
        await asyncio.wait({running})
        if not running.exception() and inspect.iscoroutine(unbegun := running.result()):
            unbegun.close()
            raise
        if cancellable:
            raise
        return running.result()


def _call(function: Callable[[], T], chain: str) -> T:
    """Call a plain function; a future takes no StopIteration, so it fails as in a coroutine."""
    caller = ThreadCaller(chain)
    CALLER.set(caller.chain)
    try:
        return function()
    except StopIteration as error:
        raise RuntimeError("the function raised StopIteration") from error
    finally:
        caller.end()
