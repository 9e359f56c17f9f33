"""Waiting for a condition, with a deadline that a slow machine does not reach."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

DEADLINE_S = 60.0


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
