"""Ending tasks that run the code of brokers' clients, which now and then swallow a cancellation."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from typing import Any

from parti.feeds import _limits as limits

logger = logging.getLogger("parti.feeds")


def is_cancelled() -> bool:
    """Whether the running task is to end, and not only something that it waited for."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def end(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancel until they have ended, for a limited time."""
    left = set(tasks)
    for _ in range(limits.CANCELS_MAX):
        if not left:
            return
        for task in left:
            task.cancel()
        _, left = await asyncio.wait(left, timeout=limits.CANCEL_AGAIN_S)
    if left:
        logger.error("%d calls of a feed do not end although they were cancelled", len(left))
