"""Count the instructions of a round trip: `python -m tests.bench.instructions [BEFORE [AFTER]]`.

Real processes run under valgrind, so a busy machine hardly changes the counts. They leave out the
kernel and cold caches, and overstate large copies: confirm a gain with `tests.bench.against`.
The count of entity calls is less exact, because the size of their commits varies.
The parts `states`, `tells` and `idle` use PostgreSQL. `states` counts one of 64 concurrent calls.
The counts of a build are kept until its files change.
"""

import argparse
import hashlib
import json
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import distributions
from pathlib import Path

from tests.bench.builds import CACHE, add_build_arguments, chosen_builds
from tests.bench.instructions.callgrind import Costs
from tests.bench.instructions.parts import PARTS, Choices, count

LOAD_FILES = [
    Path(__file__).with_name(f"{x}.py")
    for x in ("application", "callgrind", "parts", "sender", "shop")
]


def counts_of(part: str, build: Path, choices: Choices) -> dict[str, dict[str, Costs]]:
    """Return the result of `count`, from the cache if the programs and the loads are unchanged."""
    packages = sorted({f"{each.name} {each.version}" for each in distributions()})
    digest = hashlib.sha256(f"{sys.version} {packages} {choices}".encode())
    for path in sorted([*build.glob("*.so"), *build.glob("parti*/**/*.py")]) + LOAD_FILES:
        digest.update(path.read_bytes())
    kept = CACHE / f"{part}-{digest.hexdigest()[:16]}.json"
    if not kept.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        kept.write_text(json.dumps(count(part, build, choices)))
    return json.loads(kept.read_text(), object_hook=Counter)


def by_function(roles: dict[str, Costs]) -> dict[str, Costs]:
    """Return the costs of each function by its callees, in all processes together."""
    functions = defaultdict(Counter)
    for key, cost in sum(roles.values(), Counter()).items():
        function, _, callee = key.partition("/")
        functions[function][callee] = cost
    return functions


def report(load: str, before: dict[str, Costs], after: dict[str, Costs], functions: int) -> None:
    """Print a load's row, and its most costly functions with their most costly callees."""
    old, new = (sum(map(Counter.total, each.values())) for each in (before, after))
    shares = ", ".join(f"{role} {costs.total():,.0f}" for role, costs in after.items())
    print(f"| {load} | {old:,.0f} | {new:,.0f} | {new / old:.2f} | {shares} |", flush=True)
    was, now = by_function(before), by_function(after)
    for name in sorted(now, key=lambda name: -now[name].total())[:functions]:
        callees = ", ".join(f"{callee} {cost:.0f}" for callee, cost in now[name].most_common(5))
        print(f"  {was[name].total():9,.0f} {now[name].total():9,.0f} {name}: {callees}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.instructions", description=__doc__)
    add_build_arguments(parser)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS))
    parser.add_argument("--trips", type=int, default=256, help="lone round trips in each window")
    parser.add_argument("--loads", nargs="+", default=[""], help="parts of the loads' names")
    parser.add_argument("--partitions", type=int, default=16, help="of the parts on PostgreSQL")
    parser.add_argument("--functions", type=int, default=0, help="list this many for each load")
    parser.add_argument("--jobs", type=int, default=2, help="clusters that run at a time")
    given = parser.parse_args()
    builds, choices = chosen_builds(given), Choices(given.trips, given.partitions, given.loads)
    print("| Instructions of a round trip | Before | After | Ratio | After, by process |")
    with ThreadPoolExecutor(given.jobs) as pool:
        jobs = [
            {build: pool.submit(counts_of, part, build, choices) for build in set(builds)}
            for part in given.only
        ]
        for by_build in jobs:
            before, after = (by_build[build].result() for build in builds)
            for load in after:
                report(load, before[load], after[load], given.functions)


if __name__ == "__main__":
    main()
