"""The event loop of programs that leave it to the SDK: uvloop where installed, it is quicker."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop]:
    """Return what makes the best loop there is."""
    try:
        import uvloop  # noqa: PLC0415 - optional: the client installs without it
    except ImportError:
        return asyncio.new_event_loop
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def run_with_best_loop(main: Coroutine[Any, Any, T]) -> T:
    """Run a program, like `asyncio.run`."""
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(main)


async def as_coroutine(work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Wrap compiled code for a task: tools that list tasks expect Python's own coroutines."""
    return await work()


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the loop that runs in this thread, if one does."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def check_loop(own: asyncio.AbstractEventLoop) -> None:
    """Refuse a call from another loop before it has an effect: its answer could not come back."""
    if asyncio.get_running_loop() is not own:
        raise RuntimeError(
            "this client was opened in another event loop: open a Client in each loop, "
            "or share a SyncClient"
        )
