"""Finds the handlers that still run long after their message's deadline."""

import asyncio
import logging
from typing import Final

from parti import _limits as limits
from parti._context.call_chain import Callers
from parti._runtime.waiting import left_ms
from parti._serving.assignment_state import Lane
from parti._serving.threads.handler_threads import HandlerThreads
from parti._values import boottime_ms

logger = logging.getLogger("parti.worker")

LINES_MAX: Final = 16  # for each search; further handlers are logged by the next ones


async def watch_overdue(callers: Callers, threads: HandlerThreads) -> None:
    """Log each overdue handler once, with its key, and replace its thread, until cancelled."""
    logged: set[int] = set()
    while True:
        await asyncio.sleep(limits.OVERDUE_MS / 5 / 1000)
        now_ms = boottime_ms()
        threads.replace_overdue(now_ms)
        threads.check_contention(now_ms)
        overdue = {
            lane.message.id: lane.message
            for task, lane in callers.running.items()
            if isinstance(lane, Lane) and lane.runner is task and lane.message is not None
            if left_ms(lane.message, now_ms) <= -limits.OVERDUE_MS
        }
        logged.intersection_update(overdue)
        for message in [each for each in overdue.values() if each.id not in logged][:LINES_MAX]:
            logged.add(message.id)
            logger.warning(
                "the handler for key %r of partition %d still runs %.0f s after its deadline",
                message.key.decode(errors="backslashreplace"),
                message.partition,
                -left_ms(message, now_ms) / 1000,
            )
