"""`make bench`: measures everything in one run, prints tables and writes JSON.

Absolute figures vary between machines and hours; compare the ratios to the peers, which are taken
within each round. The first run builds the peers, which needs Go.
"""

import argparse
import json
import sys
import time
import traceback
from dataclasses import replace
from pathlib import Path

from tests.bench import growth
from tests.bench.message_path import PARTITIONS
from tests.bench.messages import WAYS
from tests.bench.parts import PARTS, unless_missing
from tests.bench.report import Report, machine, say, warnings
from tests.bench.rounds import IN_FLIGHT, Cell, Plan
from tests.bench.stats import ROUNDS_MIN


def parts(text: str) -> list[str]:
    """Parse the value of `--only`."""
    named = text.split(",")
    if unknown := [part for part in named if part not in PARTS]:
        message = f"no part {', '.join(map(repr, unknown))}; there are {', '.join(PARTS)}"
        raise argparse.ArgumentTypeError(message)
    return named


def counts(text: str) -> list[int]:
    """Parse the value of `--in-flight`."""
    numbers = [int(number) for number in text.split(",")]
    if min(numbers) < 1:
        raise argparse.ArgumentTypeError(f"at least 1 call must be in flight, not {min(numbers)}")
    return numbers


def cell(text: str) -> Cell:
    """Parse a value of `--cells`."""
    parsed = Cell(*map(int, text.split(",")))
    if min(parsed) < 1 or parsed.owners > PARTITIONS:
        message = f"{text} must have numbers from 1 on, and at most {PARTITIONS} owners"
        raise argparse.ArgumentTypeError(message)
    return parsed


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    every = ",".join(PARTS)
    parser.add_argument("--only", type=parts, default=every, metavar="PART,...", help=f"of {every}")
    parser.add_argument("--quick", action="store_true", help="only show that everything runs")
    parser.add_argument("--alone", action="store_true", help="only with NATS as a peer")
    parser.add_argument(
        "--in-flight",
        type=counts,
        default=IN_FLIGHT,
        metavar="COUNT,...",
        help="the part `network` always uses 1 and 64",
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS_MIN, help="the fewest for each row")
    parser.add_argument("--limit", type=float, default=20, help="the most seconds for each row")
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of each run")
    parser.add_argument("--out", type=Path, default=Path("bench-results"))
    messages = parser.add_argument_group("the part `messages`, which ignores --in-flight")
    form = "IN_FLIGHT,BYTES,OWNERS"
    messages.add_argument("--cells", type=cell, nargs="+", default=(), metavar=form)
    messages.add_argument("--ways", choices=WAYS, nargs="+", default=())
    arguments = parser.parse_args()
    if arguments.rounds < 1 or not arguments.seconds > 0:
        parser.error("--rounds must be at least 1, and --seconds above 0")
    return arguments


def measure(part: str, plan: Plan, report: Report) -> bool:
    """Run one part and return whether it succeeded; a failure must not lose the other results."""
    say(f"measuring {part}")
    begun = time.monotonic()
    try:
        with unless_missing(report):
            PARTS[part](plan, report)
    except Exception as error:  # noqa: BLE001 - printed, and the run fails at the end
        traceback.print_exc()
        report.left_out.append(f"the rest of {part}, which failed: {error!r}")
        return False
    say(f"  {part} took {time.monotonic() - begun:.0f} s")
    return True


def main() -> int:
    """Run the parts that were asked for."""
    arguments = parse()
    if arguments.quick:
        plan = Plan(
            1, 0.3, 0, arguments.alone, arguments.in_flight, least_pauses=1, sizes=growth.SIZES[:1]
        )
    else:
        plan = Plan(
            arguments.rounds,
            arguments.seconds,
            arguments.limit,
            arguments.alone,
            arguments.in_flight,
        )
    plan = replace(plan, cells=arguments.cells, ways=arguments.ways)
    report = Report({"machine": machine(), "seconds_per_run": plan.seconds}, warnings=warnings())
    for text in report.warnings:
        say(f"WARNING: {text}")
    arguments.out.mkdir(parents=True, exist_ok=True)
    path = arguments.out / f"{time.strftime('%Y%m%d-%H%M%S')}.json"
    try:
        failed = [part for part in arguments.only if not measure(part, plan, report)]
    finally:  # also after Ctrl-C
        path.write_text(json.dumps(report.as_dict(), indent=2) + "\n")
        print(f"{report.text()}\n\nwritten to {path}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
