"""The recent load of each of this member's partitions, for the live page's map."""

from collections import deque
from typing import Final

from parti_shard.state_machine.policy import LoadBy

# Workers report once a second, so a window of a few seconds would flicker.
READINGS_KEPT: Final = 6


class PartitionRates:
    """Derives rates from periodic readings of the load totals."""

    def __init__(self) -> None:
        self._load_by = LoadBy.MESSAGES
        self._readings: deque[tuple[float, dict[int, float]]] = deque(maxlen=READINGS_KEPT)

    def clear(self) -> None:
        self._readings.clear()

    def add(self, load_by: LoadBy, totals: dict[int, float], now_s: float) -> None:
        """Record each partition's total load. Readings of another measure are discarded."""
        if load_by is not self._load_by:
            self._load_by = load_by
            self.clear()
        self._readings.append((now_s, totals))

    def per_second(self) -> dict[int, float]:
        """Return the load per second of the partitions that had any between the readings."""
        if len(self._readings) < 2:
            return {}
        (begun_s, before), (ended_s, after) = self._readings[0], self._readings[-1]
        added = ((partition, each - before.get(partition, 0)) for partition, each in after.items())
        return {partition: each / (ended_s - begun_s) for partition, each in added if each > 0}
