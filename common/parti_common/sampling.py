"""Choose which messages or requests the traffic statistics sample.

Up to `SAMPLES_PER_SECOND`, every one is sampled. Above that, each sample is weighted to represent
several, so CPU and memory hardly grow with the rate. The gaps between samples are random, because
a fixed gap would always hit the same keys of a sender that cycles through them.
"""

import math
from random import Random
from typing import Final

SAMPLES_PER_SECOND: Final = 1_000


class SampleGaps:
    """Draws the gaps between samples. `weight` is the number that the next sample represents."""

    def __init__(self, random: Random) -> None:
        self.weight = 1
        self._random = random
        self._taken = 0

    def begin_second(self, last_count: int) -> int:
        """Adapt to the last second's count, and return how many to skip before the first sample."""
        self.weight, self._taken = max(1, math.ceil(last_count / SAMPLES_PER_SECOND)), 0
        return self._random.randrange(self.weight)

    def after_sample(self) -> int:
        """Return how many to skip before the next sample."""
        self._taken += 1
        if self._taken % SAMPLES_PER_SECOND == 0:  # the rate has risen, so sample less often
            self.weight *= 4
        return 0 if self.weight == 1 else self._random.randrange(2 * self.weight - 1)
