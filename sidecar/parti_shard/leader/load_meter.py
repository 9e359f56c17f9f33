"""Messages per partition as members report them, smoothed over windows."""

from collections.abc import Iterable

from parti_shard.ids import PartitionId

LOAD_WINDOW_MS = 10_000
HALF_LIFE_WINDOWS = 6
_DECAY = 0.5 ** (1 / HALF_LIFE_WINDOWS)


class LoadMeter:
    """An exponential moving average of each partition's count, unbiased from its first window."""

    __slots__ = ("_averages", "_began_ms", "_counts", "_weight", "loads", "measured")

    def __init__(self) -> None:
        self._began_ms = 0
        self._counts: list[int] = []
        self._averages: list[float] = []
        # The number of measuring windows so far, with older windows counting less.
        self._weight = 0.0
        self.loads: list[int] = []
        self.measured = False  # true after one full window; until then the loads are meaningless

    def begin(self, partitions: int, now_ms: int) -> None:
        self._began_ms = now_ms
        self._counts = [0] * partitions
        self._averages = [0.0] * partitions
        self._weight = 0.0
        self.loads = [0] * partitions
        self.measured = False

    def add(self, counts: Iterable[tuple[PartitionId, int]]) -> None:
        for partition, count in counts:
            if partition < len(self._counts):
                self._counts[partition] += count

    def close_window(self, now_ms: int) -> bool:
        """Close the current window if it has ended; return whether the loads were updated."""
        if now_ms - self._began_ms < LOAD_WINDOW_MS:
            return False
        self._weight = self._weight * _DECAY + 1
        pairs = zip(self._averages, self._counts, strict=True)
        self._averages = [old + (new - old) / self._weight for old, new in pairs]
        self.loads = [round(average) for average in self._averages]
        self._counts = [0] * len(self._counts)
        self._began_ms = now_ms
        self.measured = True
        return True
