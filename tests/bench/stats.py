"""Small statistics of measured runs: quantiles of one run, medians with spread of several."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import accumulate
from math import comb
from statistics import median

CONFIDENCE = 0.95
WIDTH_MAX = 0.10  # of a ratio's interval, relative to the ratio
ROUNDS_MIN = 6  # with fewer, even the extremes do not hold the median with that confidence


def quantile(ordered: Sequence[float], fraction: float) -> float:
    """The value below which `fraction` of an ordered sample lies (nearest rank)."""
    if not ordered:
        return float("nan")
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))]


@dataclass(frozen=True, slots=True)
class Load:
    """One closed-loop run: its rate and latency quantiles."""

    per_second: float
    p50_ms: float
    p99_ms: float
    cpu_us: float = 0.0  # per call, of the client and all its servers

    @classmethod
    def of(cls, seconds: float, latencies_s: list[float], per_item: int = 1) -> Load:
        """Summarize the latencies of all requests of a run that took `seconds`."""
        ordered = sorted(latencies_s)
        return cls(
            len(ordered) * per_item / seconds,
            quantile(ordered, 0.5) * 1000,
            quantile(ordered, 0.99) * 1000,
        )


@dataclass(frozen=True, slots=True)
class Spread:
    """The median and extremes of a figure over several runs."""

    median: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        """Median and extremes."""
        return cls(median(values), min(values), max(values))

    def as_dict(self) -> dict[str, float]:
        """For the JSON report."""
        return asdict(self)

    def __str__(self) -> str:
        return f"{self.median:,.2f} ({self.low:,.2f}..{self.high:,.2f})"


@dataclass(frozen=True, slots=True)
class Ratio:
    """The median of the ratios within each round, with its confidence interval."""

    median: float
    low: float
    high: float
    rounds: int

    @classmethod
    def of(cls, pairs: Sequence[tuple[float, float]]) -> Ratio:
        """Take the interval from the ranks of the ratios (sign test), which ignore outliers."""
        ratios, count = sorted(ours / theirs for ours, theirs in pairs), len(pairs)
        tails = accumulate(comb(count, below) / 2**count for below in range(count))
        outside = max(0, sum(2 * tail <= 1 - CONFIDENCE for tail in tails) - 1)
        return cls(median(ratios), ratios[outside], ratios[-1 - outside], count)

    @property
    def is_narrow(self) -> bool:
        """Whether further rounds are needless."""
        return self.rounds >= ROUNDS_MIN and self.high - self.low <= WIDTH_MAX * self.median

    def as_dict(self) -> dict[str, float]:
        """For the JSON report."""
        return asdict(self)

    def __str__(self) -> str:
        return f"{self.median:,.2f} ({self.low:,.2f}..{self.high:,.2f})"


@dataclass(frozen=True, slots=True)
class Pauses:
    """How long partitions paused, and how many requests failed meanwhile."""

    count: int
    p50_ms: float
    p99_ms: float
    max_ms: float
    failed: int

    @classmethod
    def of(cls, pauses_ms: Sequence[float], failed: int) -> Pauses:
        """Summarize the pauses of all partitions."""
        ordered = sorted(pauses_ms)
        p50, p99 = quantile(ordered, 0.5), quantile(ordered, 0.99)
        return cls(len(ordered), p50, p99, quantile(ordered, 1.0), failed)

    def as_dict(self) -> dict[str, float]:
        """For the JSON report."""
        return asdict(self)

    def __str__(self) -> str:
        quantiles = f"p50 {self.p50_ms:,.1f} p99 {self.p99_ms:,.1f} max {self.max_ms:,.1f} ms"
        return f"{quantiles} ({self.count} pauses, {self.failed} failed)"


@dataclass(frozen=True, slots=True)
class Loads:
    """Several runs of the same closed loop."""

    per_second: Spread
    p50_ms: Spread
    p99_ms: Spread
    cpu_us: Spread

    @classmethod
    def of(cls, runs: Sequence[Load]) -> Loads:
        """Median and spread of each figure."""
        return cls(
            Spread.of([run.per_second for run in runs]),
            Spread.of([run.p50_ms for run in runs]),
            Spread.of([run.p99_ms for run in runs]),
            Spread.of([run.cpu_us for run in runs]),
        )
