"""Simulate placement by load under drifting Zipf loads: `python -m tests.bench.balance [--check]`.

The leader's real meter and rule plan once per window of 10 s, for an hour after a warm-up. 100,000
keys have Zipf popularity and a log-normal cost per message. Each of the 1,000 busiest ranks passes
to another key every 30 minutes on average. Reports are noisy; balance is judged by the true cost.
"""

from __future__ import annotations

import argparse
import math
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random
from statistics import fmean
from typing import Any

from parti_shard.leader.load_meter import LOAD_WINDOW_MS, LoadMeter
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.policy import Strategy

KEYS, DRIFTING_RANKS = 100_000, 1_000
WINDOWS, WARM_UP_WINDOWS, RANK_LIFE_WINDOWS = 420, 60, 180
FADE = 1 - math.exp(-1 / 6)  # per window: a change of keys takes effect over about a minute
MESSAGES_PER_MEMBER = 2_000  # per window
# Members, partitions, and the Zipf exponent.
CASES = [(*size, s) for size in ((8, 256), (16, 1_024), (50, 4_096)) for s in (0.8, 1.0, 1.2)]
MEASURES = ("count", "messages", "cost")


@dataclass
class Window:
    """Each partition's true cost, and the messages and the cost that its owner reports."""

    true: list[float]
    messages: list[int]
    cost: list[int]


@dataclass
class Result:
    """The balance during the hour; loads are relative to the mean member."""

    heaviest: float
    lightest: float
    moves: int
    bound: float  # the heaviest partition, or 1: no placement has a lighter heaviest member


def workload(partitions: int, s: float, messages: int, *, drift: bool = True) -> Iterator[Window]:
    """Yield the windows of a run with this many messages per window."""
    rng = Random(0)
    popularity = [rank**-s for rank in range(1, KEYS + 1)]
    scale = messages / sum(popularity)
    rates, costs = [0.0] * partitions, [0.0] * partitions

    def draw_key() -> tuple[int, float]:
        return rng.randrange(partitions), rng.lognormvariate(-0.5, 1.0)

    def add(rank: int, sign: int) -> None:
        partition, cost = keys[rank]
        rates[partition] += sign * popularity[rank] * scale
        costs[partition] += sign * popularity[rank] * scale * cost

    keys = [draw_key() for _ in range(KEYS)]
    for rank in range(KEYS):
        add(rank, 1)
    faded_rates, faded_costs = list(rates), list(costs)
    normal = [rng.gauss(0, 1) for _ in range(65_536 + partitions)]  # drawn once, for speed
    for _ in range(WINDOWS):
        for rank in range(DRIFTING_RANKS if drift else 0):
            if rng.random() * RANK_LIFE_WINDOWS < 1:
                add(rank, -1)
                keys[rank] = draw_key()
                add(rank, 1)
        faded_rates, faded_costs = faded(faded_rates, rates), faded(faded_costs, costs)
        first = rng.randrange(65_536)
        yield noisy(faded_rates, faded_costs, normal[first : first + partitions])


def faded(current: list[float], wanted: list[float]) -> list[float]:
    return [old + (new - old) * FADE for old, new in zip(current, wanted, strict=True)]


def noisy(rates: list[float], costs: list[float], normal: list[float]) -> Window:
    """Return a window whose reports have the relative error of random arrivals."""
    errors = [z / math.sqrt(max(rate, 1e-3)) for z, rate in zip(normal, rates, strict=True)]
    return Window(
        costs,
        [max(0, round(rate * (1 + each))) for rate, each in zip(rates, errors, strict=True)],
        [max(0, round(100 * cost * (1 + 1.4 * e))) for cost, e in zip(costs, errors, strict=True)],
    )


def placements(
    windows: Iterable[Window], owners: list[Any], members: int, measure: str
) -> Iterator[list[Any]]:
    """Yield the owners after each window's plan."""
    meter, partitions = LoadMeter(), list[Any](range(len(owners)))
    meter.begin(len(owners), 0)
    capacity: dict[Any, int] = dict.fromkeys(range(1, members + 1), 100)
    for number, window in enumerate(windows, 1):
        if measure != "count":
            meter.add(zip(partitions, getattr(window, measure), strict=True))
            meter.close_window(number * LOAD_WINDOW_MS)
            problem = Problem(partitions, owners, owners, capacity, load=meter.loads)
            owners = place(Strategy.BALANCED, problem)
        yield owners


def spread_evenly(partitions: int, members: int) -> list[int]:
    return [partition % members + 1 for partition in range(partitions)]


def run(windows: list[Window], members: int, measure: str) -> Result:
    owners = spread_evenly(len(windows[0].true), members)
    history = [owners, *placements(windows, owners, members, measure)]
    heaviest, lightest, bounds, moves = [], [], [], 0
    for number in range(WARM_UP_WINDOWS, len(windows)):
        true, carried = windows[number].true, [0.0] * members
        for owner, cost in zip(history[number], true, strict=True):
            carried[owner - 1] += cost
        mean = fmean(carried)
        heaviest.append(max(carried) / mean)
        lightest.append(min(carried) / mean)
        bounds.append(max(1, max(true) / mean))
        moves += sum(a != b for a, b in zip(history[number], history[number + 1], strict=True))
    return Result(fmean(heaviest), fmean(lightest), moves, fmean(bounds))


def share_of_new_member(members: int, partitions: int) -> float:
    """Add a member under even load, and return its load relative to the mean after a minute."""
    window = Window([1.0] * partitions, [1_000] * partitions, [1_000] * partitions)
    before = spread_evenly(partitions, members)
    *_, owners = placements([window] * 6, before, members + 1, "cost")
    return owners.count(members + 1) * (members + 1) / partitions


def faults() -> Iterator[str]:
    """Yield each requirement that placement by cost misses."""
    for members, partitions in ((3, 64), (8, 64), (16, 256), (10, 1_024), (49, 4_096)):
        if (share := share_of_new_member(members, partitions)) < 0.8:
            yield f"member {members + 1} gets {share:.2f} of its share of {partitions} partitions"
    for members, partitions, s in CASES[:6]:
        result = run(list(workload(partitions, s, MESSAGES_PER_MEMBER * members)), members, "cost")
        if result.heaviest > 1.3 * result.bound or result.moves > partitions:
            yield f"{members} members, {partitions} partitions, s={s}: {result}"
    steady = run(list(workload(256, 0.8, 160, drift=False)), 8, "cost")
    if steady.moves > 25:
        yield f"noise alone causes {steady.moves} moves an hour"


def table() -> Iterator[str]:
    yield "members partitions s bound | by " + " | by ".join(MEASURES) + ": heaviest lightest moves"
    for members, partitions, s in CASES:
        windows = list(workload(partitions, s, MESSAGES_PER_MEMBER * members))
        row = [run(windows, members, measure) for measure in MEASURES]
        cells = " | ".join(f"{r.heaviest:.2f} {r.lightest:.2f} {r.moves}" for r in row)
        yield f"{members} {partitions} {s} {row[0].bound:.2f} | {cells}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a requirement is missed")
    if not parser.parse_args().check:
        sys.stdout.writelines(f"{line}\n" for line in table())
        return 0
    found = list(faults())
    sys.stdout.writelines(f"{line}\n" for line in found or ["ok"])
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
