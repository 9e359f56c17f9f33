"""Waiting for a condition, with a deadline that a slow machine does not reach."""

import asyncio
import time
from collections.abc import Awaitable, Callable

DEADLINE_S = 60.0
PROCESS_DEADLINE_S = 30.0
POLL_S = 0.02


async def until(condition: Callable[[], object], what: str = "the condition") -> None:
    """Run the event loop until the condition holds."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + DEADLINE_S
    while not condition():
        assert loop.time() < deadline, f"{what} did not hold within {DEADLINE_S:g} s"
        await asyncio.sleep(0.001)


def wait_until(condition: Callable[[], object], what: str = "the condition") -> None:
    """Block until the condition holds."""
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, f"{what} did not hold within {DEADLINE_S:g} s"
        time.sleep(0.01)


async def eventually(
    condition: Callable[[], object | Awaitable[object]],
    what: str,
    timeout_s: float = PROCESS_DEADLINE_S,
) -> None:
    """Poll a sync or async condition on other processes, seldom enough to leave them the CPU."""
    deadline = time.monotonic() + timeout_s
    while not (await held if isinstance(held := condition(), Awaitable) else held):
        assert time.monotonic() < deadline, f"{what}: not within {timeout_s:g} s"
        await asyncio.sleep(POLL_S)
