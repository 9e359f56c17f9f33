"""Keeps reference cycles from filling memory.

The garbage collector counts objects, not bytes, so a few cycles can keep many large buffers.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any


def drop_cancellation(task: asyncio.Task[Any]) -> None:
    """Make a cancelled task forget its CancelledError, which it keeps until it is asked once.

    That error references the task's frames, and they often reference the task.
    """
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()
