"""Decides which waiting messages an overloaded queue refuses (G8).

A queue that always starts its oldest message starts each one just before its deadline. Its handlers
are then busy, and no caller gets an answer. `Backlog` refuses such messages in favor of later ones.
It never reorders, refuses nothing before a miss, and forgets the miss with the backlog.
"""

from collections import deque
from typing import Final

SAMPLES: Final = 256  # handler times that a queue remembers
# The longest of them, which the estimate leaves out. A few long calls are often what began the
# backlog, and with them a queue that keeps up would look overloaded.
OUTLIERS: Final = 5
# A message is not at risk before it has waited this share of its timeout. The queue may be long
# only because of other keys.
PROMPT_SHARE: Final = 0.2
REFUSAL: Final = "overloaded: it would probably end after its deadline, and later messages wait"


class Backlog:
    """The recent handler times and misses of one queue. The caller owns the queue and the clock.

    Times are in milliseconds. A message's timeout is the time that it had when it was queued.
    Without a deadline, its timeout is 0 and it has an infinite time left. The caller sets
    `missed_ms` to 0 when nothing waits and a place is free.
    """

    __slots__ = ("_estimate_ms", "_times_ms", "missed_ms")

    def __init__(self) -> None:
        self._times_ms: deque[float] = deque(maxlen=SAMPLES)
        self.missed_ms = 0.0  # the longest timeout of a message that has missed its deadline
        self._estimate_ms: tuple[float, float, float] | None = None  # shortest, mean and longest

    def ended(self, took_ms: float, left_ms: float, timeout_ms: float) -> None:
        """Record a handler's time, and the time that its message had left at the end."""
        if took_ms <= timeout_ms:  # a stall says nothing about the next message
            self._times_ms.append(took_ms)
            self._estimate_ms = None
        if left_ms <= 0:
            self.missed(timeout_ms)

    def missed(self, timeout_ms: float) -> None:
        """Record that a message got no answer in time."""
        self.missed_ms = max(self.missed_ms, timeout_ms)

    def refuses(self, left_ms: float, timeout_ms: float, rounds: float, newest_ms: float) -> bool:
        """Return whether to refuse the oldest message, which could start now.

        `rounds` messages wait behind it for each place, and the newest has `newest_ms` left.
        """
        if left_ms <= 0:
            self.missed(timeout_ms)
            return True
        if not (rounds and self._times_ms and left_ms < min(self.missed_ms, newest_ms)):
            return False
        if self._estimate_ms is None:
            times_ms = sorted(self._times_ms)[: max(1, len(self._times_ms) - OUTLIERS)]
            self._estimate_ms = times_ms[0], sum(times_ms) / len(times_ms), times_ms[-1]
        shortest_ms, mean_ms, longest_ms = self._estimate_ms
        # If some message must fail anyway, let it be the one with less time.
        is_surplus = rounds * mean_ms + longest_ms > newest_ms
        at_risk = left_ms < min(self.missed_ms / 2, (1 - PROMPT_SHARE) * timeout_ms)
        return left_ms <= shortest_ms or (at_risk and is_surplus)
