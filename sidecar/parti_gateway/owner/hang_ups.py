"""Estimates at which age clients hang up, since an HTTP client's timeout is invisible. No clock.

An overloaded queue that starts its oldest request does so just before that client leaves, and
answers none. The estimate exists only after that has happened several times in a row.
"""

from math import inf
from typing import Final

from parti_common.overload import PROMPT_SHARE

WASTED_IN_A_ROW: Final = 4
_TOLERANCE: Final = 1.05  # clients with the same timeout hang up at slightly different ages


class HangUps:
    """A request that starts at an age from `from_ms` to `until_ms` probably loses its client."""

    def __init__(self) -> None:
        self.from_ms, self.until_ms = inf, 0.0
        self._wasted: list[tuple[int, int]] = []  # waits and ages, since the last answer
        self._last_ms = 0

    def hung_up(self, arrived_ms: int, started_ms: int, now_ms: int) -> None:
        """Record that a client has left. `started_ms` is 0 if its request was still waiting."""
        self._last_ms = now_ms
        waited_ms, age_ms = started_ms - arrived_ms, now_ms - arrived_ms
        if waited_ms <= PROMPT_SHARE * age_ms:  # it cost nothing, or the queue was not the cause
            return
        self._wasted.append((waited_ms, age_ms))
        if len(self._wasted) == WASTED_IN_A_ROW:
            waits_ms, ages_ms = zip(*self._wasted, strict=True)
            # The range only grows, so that it covers clients with different timeouts.
            self.from_ms = min(self.from_ms, min(waits_ms) / 2)
            self.until_ms = max(self.until_ms, max(ages_ms) * _TOLERANCE)
            self._wasted.clear()

    def answered(self) -> None:
        """Record that a client has stayed until the server was done with its request."""
        self._wasted.clear()

    def tick(self, now_ms: int, *, has_backlog: bool) -> None:
        """Forget the estimate when the backlog is gone, or when clients no longer leave."""
        if not has_backlog or now_ms - self._last_ms > self.until_ms:
            self.from_ms, self.until_ms = inf, 0.0
