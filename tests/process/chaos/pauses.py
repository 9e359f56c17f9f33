"""How long partitions were not served while messages for them kept coming."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from tests.process.chaos.notes import HandlerCall

# The first bound is the shortest pause that counts: shorter gaps also occur without faults.
BOUNDS_MS: Final = (200, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 20_000, 60_000)


def pauses_ms(
    calls: Iterable[HandlerCall], partitions: int, begun_ns: int, ended_ns: int
) -> list[tuple[int, float]]:
    """Return (partition, duration) for each gap of at least `BOUNDS_MS[0]` between handler calls.

    Load is steady from `begun_ns` to `ended_ns`; calls outside that span are ignored.
    """
    last = [begun_ns] * partitions
    found: list[tuple[int, float]] = []

    def note(partition: int, at_ns: int) -> None:
        pause_ms = (at_ns - last[partition]) / 1e6
        if pause_ms >= BOUNDS_MS[0]:
            found.append((partition, pause_ms))
        last[partition] = at_ns

    for call in calls:
        if begun_ns <= call.enter_ns <= ended_ns:
            note(call.partition, call.enter_ns)
    for partition in range(partitions):
        note(partition, ended_ns)
    return found


def histogram(found: Iterable[float]) -> Counter[int]:
    """Count the pauses in each bucket, keyed by the bucket's lower bound."""
    counted: Counter[int] = Counter()
    for pause_ms in found:
        counted[max(bound for bound in BOUNDS_MS if bound <= pause_ms)] += 1
    return counted


def histogram_lines(counted: Counter[int]) -> list[str]:
    """Format a histogram as lines of text."""
    return [
        f"{_span(bound, BOUNDS_MS):>16}  {counted[bound]}" for bound in BOUNDS_MS if counted[bound]
    ]


def _span(bound: int, bounds: Sequence[int]) -> str:
    following = [each for each in bounds if each > bound]
    return f"{bound}..{following[0]} ms" if following else f"{bound} ms and more"
