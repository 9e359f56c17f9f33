"""Decides which waiting messages an overloaded queue refuses (G8).

A queue that always starts its oldest message starts each one just before its deadline. Its handlers
are then busy, and no caller gets an answer. `Backlog` refuses such messages in favor of later ones.
It never reorders, and it refuses nothing until a message of the queue has missed its deadline, so a
wrong estimate cannot harm a queue that keeps up. The caller owns the queue and the clock.
"""

from __future__ import annotations

from typing import Final

SAMPLES: Final = 32  # handler times from which the usual one is estimated
MARGIN: Final = 12  # a message that has this many usual handler times left always starts
RETURN_MS: Final = 20.0  # allowed for an answer's way to its caller
WEIGHT: Final = 1 / 64  # of one message in the moving share of failed messages
CALM_SHARE: Final = 1e-4  # below this share, which takes some 500 starts, shedding ends
HEAVY_SHARE: Final = 0.25  # above this share, the queue is kept half as long
REFUSAL: Final = "overloaded: it would probably end after its deadline, and later messages wait"


class Backlog:
    """The recent handler times of one first-in, first-out queue, and whether it is too slow.

    Times are in milliseconds. A message without a deadline has an infinite time left.
    """

    __slots__ = ("_count", "_failed", "_shortest_ms", "_times_ms", "_usual_ms")

    def __init__(self) -> None:
        self._times_ms: list[float] = []
        self._count = 0
        self._failed = 0.0
        self._usual_ms = -1.0  # negative if it must be computed again
        self._shortest_ms = 0.0

    @property
    def shedding(self) -> bool:
        """Whether a message has recently missed its deadline or been refused."""
        return self._failed > CALM_SHARE

    def ended(self, took_ms: float, left_ms: float) -> None:
        """Record a handler's time, and the time that its message had left at the end."""
        if self._count < SAMPLES:
            self._times_ms.append(took_ms)
        else:
            self._times_ms[self._count % SAMPLES] = took_ms
        self._count += 1
        self._usual_ms = -1.0
        if left_ms <= 0:
            self.missed()

    def missed(self) -> None:
        """Record that a message's deadline has passed while it waited."""
        self._failed += (1 - self._failed) * WEIGHT

    def refuses(self, left_ms: float, waiting: int, last_left_ms: float, slots: float = 1) -> bool:
        """Return whether to refuse the oldest message, which could start now.

        `waiting` messages are behind it, and the newest of them has `last_left_ms` left. The queue
        runs `slots` messages at once. An expired message is always refused.
        """
        if left_ms <= 0 or (
            waiting and self.shedding and self._too_late(left_ms, waiting / slots, last_left_ms)
        ):
            self.missed()
            return True
        if self.shedding:
            self._failed *= 1 - WEIGHT
        return False

    def _too_late(self, left_ms: float, rounds: float, last_left_ms: float) -> bool:
        if self._count < 2:  # a single time may be the exception that began the queue
            return False
        if self._usual_ms < 0:
            # Leave out the longest times: a rare long call says nothing about the next one.
            times_ms = sorted(self._times_ms)[: len(self._times_ms) * 7 // 8]
            self._usual_ms, self._shortest_ms = sum(times_ms) / len(times_ms), times_ms[0]
        if left_ms < self._shortest_ms:
            return True
        at_risk = left_ms < MARGIN * self._usual_ms + RETURN_MS
        # Some message must fail anyway, so let it be the one with less time.
        work_ms = (rounds + 1) * self._usual_ms * (2 if self._failed > HEAVY_SHARE else 1)
        surplus = last_left_ms < work_ms + RETURN_MS
        return at_risk and surplus and left_ms <= last_left_ms
