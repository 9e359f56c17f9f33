"""Measure the CPU time per item of every feature through every interface (Linux).

Each row runs on a small input and on one ten times larger. The exit code is 1 if a row's cost per
item grows over 1.5 times for any seed. A row is marked if it costs over three times its baseline,
or without one, its cheapest sibling. With several seeds, the table has the median costs and
ratios, and the highest growth.
"""

import argparse
import os
import sys
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

import uvloop

from tests.bench.breadth import features  # noqa: F401 - it fills FEATURES
from tests.bench.breadth.measuring import FACTOR, FEATURES, GROWTH_MAX, Feature, Lab, Result, Row

TIMES_MAX: Final = 3.0
TITLES: Final = ("Feature", "Interface", "Small, µs", "Large, µs", "Growth", "Beside", "Times")


def _figure(seconds: float) -> str:
    return f"{float(f'{seconds * 1e6:.3g}'):,g}"


def _cells(feature: Feature, row: Row, seeds: list[dict[Row, Result]]) -> list[str]:
    def large_s(other: Row) -> float:
        return median(results[other].large_s for results in seeds)

    beside = row.baseline or min((other for other in feature.rows if other != row), key=large_s)
    times = median(results[row].large_s / results[beside].large_s for results in seeds)
    growth = max(results[row].growth for results in seeds)
    return [
        row.title,
        _figure(median(results[row].small_s for results in seeds)),
        _figure(large_s(row)),
        f"**{growth:.2f}**" if growth > GROWTH_MAX else f"{growth:.2f}",
        beside.title,
        f"**{times:.1f}**" if times > TIMES_MAX else f"{times:.1f}",
    ]


def _shares(results: list[Result]) -> str:
    used = sum((each for result in results for each in result.large), Counter[str]())
    return ", ".join(f"{name} {part / used.total():.0%}" for name, part in used.most_common())


async def measure(chosen: list[Feature], seeds: list[int], *, quick: bool) -> int:
    """Print the table, and then where the marked rows spend their time. Return the exit code."""
    notes, grown = [], 0
    async with AsyncExitStack() as stack:
        lab = Lab(Path(stack.enter_context(TemporaryDirectory(prefix="parti-bench-"))), stack)
        for row in (row for feature in chosen for row in feature.with_baselines):
            await lab.way(row.way)
        await lab.measure_idle()
        print(f"| {' | '.join(TITLES)} |\n{'|---' * len(TITLES)}|")
        for feature in chosen:
            found = [await feature.measure(lab, seed, quick=quick) for seed in seeds]
            sizes = f"{feature.size:,} and {FACTOR * feature.size:,}"
            title = f"{feature.title.format(sizes)}, per {feature.item}"
            for row in feature.rows:
                cells = _cells(feature, row, found)
                first = title if row is feature.rows[0] else ""
                print(f"| {' | '.join([first, *cells])} |", flush=True)
                grown += any(results[row].growth > GROWTH_MAX for results in found)
                if any("**" in cell for cell in cells):
                    notes.append(f"{title}; {row.title}: {_shares([x[row] for x in found])}")
    count = sum(len(feature.rows) for feature in chosen)
    summary = f"{count} rows, {grown} grow over {GROWTH_MAX} times; seeds {seeds}"
    print("", *notes, f"{summary}; load average {os.getloadavg()[0]:.1f}", sep="\n")
    return 1 if grown else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", nargs="+", type=int, default=[1])
    parser.add_argument("--only", nargs="+", default=[""], help="parts of the features' titles")
    parser.add_argument("--quick", action="store_true", help="only check each row's small input")
    given = parser.parse_args()
    if unknown := [word for word in given.only if all(word not in x.title for x in FEATURES)]:
        parser.error(f"no title has {unknown}: {[x.title.format('N') for x in FEATURES]}")
    chosen = [x for x in FEATURES if any(word in x.title for word in given.only)]
    return uvloop.run(measure(chosen, given.seeds, quick=given.quick))


if __name__ == "__main__":
    sys.exit(main())
