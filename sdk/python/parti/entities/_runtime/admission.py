"""Limits how many messages one slow entity occupies.

A sidecar has at most 256 unanswered messages in flight for a partition. An entity that held them
all would block its neighbors, so its surplus calls are answered "busy" and wait at their callers.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator

from parti.entities import _limits as limits
from parti.entities._runtime.records import Cell


class BusyError(Exception):
    """A call limit is reached, so the caller gets the answer "busy" and retries later. Unlike
    `GiveBack`, this completes the message, so that the worker can accept another.
    """


async def acquire_turn(cell: Cell) -> None:
    """Acquire an entity's lock, or raise BusyError if its queue is both long and slow.

    A long queue that moves quickly is admitted, so that a burst of calls keeps its order.
    """
    assert cell.lock is not None
    if cell.users - cell.subscriptions > limits.CALLS_PER_ENTITY_MAX:
        raise BusyError(f"{limits.CALLS_PER_ENTITY_MAX} calls wait for this entity already")
    # Do not count running read-only calls as waiting: one may be waiting for this turn.
    waiting = cell.users - cell.shared_calls - cell.subscriptions
    if waiting <= limits.CALLS_PER_SLOW_ENTITY_MAX:
        cell.slow = cell.slow and 2 * waiting > limits.CALLS_PER_SLOW_ENTITY_MAX
        await cell.lock.acquire()
        return
    if not cell.slow:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.SLOW_ENTITY_WAIT_S):
                await cell.lock.acquire()
            return
        cell.slow = True
    raise BusyError(
        f"this entity is slow, and {limits.CALLS_PER_SLOW_ENTITY_MAX} calls wait for it"
    )


@contextlib.contextmanager
def shared_slot(cell: Cell, depth: int) -> Iterator[None]:
    """Count a running shared call; raise BusyError if its entity has too many.

    The limit grows with the depth, so that callers cannot use up the slots of their callees.
    """
    if cell.shared_calls >= limits.SHARED_PER_ENTITY_MAX * (depth + 1):
        raise BusyError(f"{cell.shared_calls} shared calls of this entity are running already")
    cell.shared_calls += 1
    try:
        yield
    finally:
        cell.shared_calls -= 1
