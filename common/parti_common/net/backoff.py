"""Exponential backoff with jitter, wherever an attempt is repeated."""

import random
from typing import Final, NamedTuple

_STEPS_MAX: Final = 30  # enough to reach any longest pause, without huge numbers


class Schedule(NamedTuple):
    """The first pause, the longest one, the range of the random factor applied to each, and the
    factor between two pauses.
    """

    first_ms: int
    longest_ms: int
    jitter: tuple[float, float] = (0.5, 1.0)
    growth: int = 2

    def step_ms(self, failures: int) -> int:
        """Return the pause without jitter, after this many earlier failures."""
        return min(self.longest_ms, self.first_ms * int(self.growth ** min(failures, _STEPS_MAX)))

    def pause_s(self, failures: int) -> float:
        """Return the pause with jitter, after this many earlier failures."""
        return self.step_ms(failures) * random.uniform(*self.jitter) / 1000  # noqa: S311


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
        self.failures += 1
        return schedule.pause_s(self.failures - 1)
