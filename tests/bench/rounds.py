"""Alternates the sides of a comparison until its ratio is known well enough."""

import itertools
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.bench import growth
from tests.bench.report import Report
from tests.bench.stats import Load, Ratio

IN_FLIGHT = (1, 64, 512)


class Cell(NamedTuple):
    """One load of the part `messages`."""

    in_flight: int
    size_bytes: int = 256
    owners: int = 1

    @property
    def label(self) -> str:
        """The size and the owners, for the name of a row."""
        return f"{self.size_bytes:,} B" + (f", {self.owners} owners" if self.owners > 1 else "")


@dataclass(frozen=True, slots=True)
class Plan:
    """How much is measured."""

    rounds: int  # the fewest for each comparison
    seconds: float  # of each run
    limit_s: float = 0.0  # after this time, a comparison begins no further round
    alone: bool = False  # skip the peers that only the benchmark installs
    in_flight: Sequence[int] = IN_FLIGHT
    least_pauses: int = 50
    sizes: tuple[tuple[int, int], ...] = growth.SIZES
    cells: Sequence[Cell] = ()  # of the part `messages`; empty for its whole table
    ways: Sequence[str] = ()  # the same


class Run(NamedTuple):
    """A closed loop. `title` names it in the table of ratios; without one, it is not compared."""

    name: str
    measure: Callable[[], Load]
    title: str = ""
    peer: str = ""  # the title of the only peer to compare it with

    def row(self, in_flight: int) -> str:
        """Return the name of its figures in the report."""
        return f"{self.name}, {in_flight} in flight"


def alternate(
    plan: Plan,
    report: Report,
    in_flight: int,
    ours: Sequence[Run],
    peers: Sequence[Run],
    *,
    by_rate: bool = False,
) -> list[Ratio]:
    """Measure in rounds until each ratio's interval is narrow or time is up; return the ratios.

    Every second round runs backwards, so that a drift of the machine favours neither side.
    """
    runs, end = [*ours, *peers], time.monotonic() + plan.limit_s
    for count in itertools.count(1):
        ordered = runs if count % 2 else reversed(runs)
        loads = {x: report.load(x.row(in_flight), x.measure()) for x in ordered}
        ratios = [
            report.compare(x.title, in_flight, loads[x], y.title, loads[y], by_rate=by_rate)
            for x, y in itertools.product(ours, peers)
            if x.title and x.peer in ("", y.title)
        ]
        is_decided = all(ratio.is_narrow for ratio in ratios)
        if count >= plan.rounds and (is_decided or time.monotonic() >= end):
            break
    return ratios
