"""Counts and samples requests for the live page and `parti top`. It exists only while they watch.

As for messages, the origin counts what its clients send and the errors that they get, and the owner
counts what it delivers. The owner's share of the errors is in `OwnerEnd.count_answer`.
"""

from collections.abc import Callable
from random import Random

from parti_common.sampling import SampleGaps
from parti_gateway.control import Measured

Timing = tuple[float, int]  # when a sampled request began, and its weight


class Meter:
    """The traffic of one gateway since the last `take`."""

    def __init__(self, clock_s: Callable[[], float], random: Random) -> None:
        self.delivered = 0
        self._clock_s = clock_s
        self._gaps = SampleGaps(random)
        self._sent = 0
        self._skip = 0  # the number of requests to skip before the next sample
        self._failed: dict[str, int] = {}
        self._samples: list[tuple[bytes, bool, int]] = []
        self._latencies: list[tuple[float, int]] = []

    def entered(self, key: bytes, *, is_secret: bool) -> Timing | None:
        """Count a request. If it is sampled, return the argument for `answered`."""
        self._sent += 1
        if self._skip:
            self._skip -= 1
            return None
        weight = self._gaps.weight
        if key:
            self._samples.append((key, is_secret, weight))
        self._skip = self._gaps.after_sample()
        return self._clock_s(), weight

    def answered(self, timing: Timing) -> None:
        """Record that the response to a sampled request has begun."""
        self._latencies.append((self._clock_s() - timing[0], timing[1]))

    def failed(self, reason: str) -> None:
        """Count an error."""
        self._failed[reason] = self._failed.get(reason, 0) + 1

    def take(self, find: Callable[[bytes], tuple[int, int, int]]) -> Measured:
        """Return the figures and reset them. `find` is that of the table.

        A secret key does not leave this process: it counts only for its partition.
        """
        samples = [
            (find(key)[0], b"" if is_secret else key, weight)
            for key, is_secret, weight in self._samples
        ]
        measured = Measured(self._sent, self.delivered, self._failed, samples, self._latencies)
        self._skip = self._gaps.begin_second(self._sent)
        self._sent = self.delivered = 0
        self._failed, self._samples, self._latencies = {}, [], []
        return measured
