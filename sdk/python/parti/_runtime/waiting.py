"""What a worker's queues share: when a waiting message is given up, and the timer for that."""

import asyncio
import math
import time
from collections.abc import Callable
from typing import Final

from parti import _limits as limits
from parti._values import Message, boottime_ms

EXPIRED: Final = "overloaded: it could not start before its deadline"


class ShedError(Exception):
    """An overloaded queue has refused a message, whose handler has therefore had no effect."""


def left_ms(message: Message, now_ms: float) -> float:
    """Return the time until a message's deadline: negative after it, infinite without one."""
    return message.deadline_ms - now_ms if message.deadline_ms else math.inf


def timeout_of(message: Message) -> int:
    """Return the milliseconds that a message had when it arrived; 0 without a deadline."""
    return message._timeout_ms  # noqa: SLF001 - hidden from handlers


def notice_ms(timeout_ms: int) -> int:
    """Return how long before its deadline a waiting message is refused.

    The refusal must reach the sender's sidecar in time, which otherwise reports an unknown outcome.
    """
    return min(limits.REFUSAL_NOTICE_MS, timeout_ms // 5)


def give_up_ms(message: Message) -> float:
    """Return the time at which a message is refused if it still waits."""
    return left_ms(message, notice_ms(timeout_of(message)))


class Expiry:
    """One timer for all messages of a queue.

    `sweep` gets the time, refuses the messages that are due, and returns when the next one is.
    """

    __slots__ = ("_rest_until_ms", "_sweep", "_timer", "due_ms")

    def __init__(self, sweep: Callable[[int], float]) -> None:
        self._sweep = sweep
        self.due_ms = math.inf
        self._rest_until_ms = 0
        self._timer: asyncio.TimerHandle | None = None

    def expect(self, due_ms: float) -> None:
        """Sweep at this time, unless an earlier sweep is scheduled."""
        if due_ms < self.due_ms:
            self.cancel()
            self.due_ms = due_ms
            after_ms = max(due_ms, self._rest_until_ms) - boottime_ms() + 1
            self._timer = asyncio.get_running_loop().call_later(after_ms / 1000, self._run)

    def cancel(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
        self.due_ms, self._timer = math.inf, None

    def _run(self) -> None:
        self.cancel()
        now_ms, began_ns = boottime_ms(), time.thread_time_ns()
        due_ms = self._sweep(now_ms)
        took_ms = (time.thread_time_ns() - began_ns) // 1_000_000
        self._rest_until_ms = now_ms + max(limits.SWEEP_EVERY_MS_MIN, took_ms * limits.SWEEP_REST)
        self.expect(due_ms)
