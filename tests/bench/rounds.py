"""Alternates the sides of a comparison until its ratio is known well enough."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.bench import growth
from tests.bench.report import Report
from tests.bench.stats import Load

IN_FLIGHT = (1, 64, 512)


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


class Run(NamedTuple):
    """A closed loop. `title` names it in the table of ratios; without one, it is not compared."""

    name: str
    measure: Callable[[], Load]
    title: str = ""


def alternate(
    plan: Plan,
    report: Report,
    in_flight: int,
    ours: Sequence[Run],
    peers: Sequence[Run],
    *,
    by_rate: bool = False,
) -> None:
    """Measure in rounds until each ratio's interval is narrow, or the time is used up.

    Every second round runs backwards, so that a drift of the machine favours neither side.
    """
    runs, end = [*ours, *peers], time.monotonic() + plan.limit_s
    for count in itertools.count(1):
        ordered = runs if count % 2 else reversed(runs)
        loads = {x: report.load(f"{x.name}, {in_flight} in flight", x.measure()) for x in ordered}
        ratios = [
            report.compare(x.title, in_flight, loads[x], y.title, loads[y], by_rate=by_rate)
            for x, y in itertools.product(ours, peers)
            if x.title
        ]
        is_decided = all(ratio.is_narrow for ratio in ratios)
        if count >= plan.rounds and (is_decided or time.monotonic() >= end):
            return
