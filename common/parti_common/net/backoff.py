"""Exponential backoff with jitter, for the SDK and for links between members."""

from __future__ import annotations

import random
from typing import Final, NamedTuple

# Caps the doublings of the pause: enough to reach any maximum, without huge numbers.
_DOUBLINGS_MAX: Final = 16


class Schedule(NamedTuple):
    """The first pause, the longest one, and the range of the random factor applied to each."""

    first_ms: int
    longest_ms: int
    jitter: tuple[float, float] = (0.5, 1.0)


LOCAL_RETRY: Final = Schedule(50, 2_000)  # for an application that calls the sidecar of its pod


class Backoff:
    """Counts consecutive failures and computes a pause that doubles with each."""

    def __init__(self) -> None:
        self.failures = 0

    def reset(self) -> None:
        """Start again with the shortest pause, after a success."""
        self.failures = 0

    def next_s(self, schedule: Schedule = LOCAL_RETRY) -> float:
        """Count a failure and return the pause before the next attempt, in seconds."""
        step_ms = min(schedule.longest_ms, schedule.first_ms << min(self.failures, _DOUBLINGS_MAX))
        self.failures += 1
        return step_ms * random.uniform(*schedule.jitter) / 1000  # noqa: S311 - not a secret
