"""Compare parti with Pekko Cluster Sharding under faults, by rate and by memory.

It needs root, because each run has network namespaces of its own. It saves each run's result at
once, and skips the runs that the output folder already has: use a new folder to measure again.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from parti_cli.dev.launching import import_path_environment
from tests.bench.pekko import picture, results, tables
from tests.bench.pekko.plan import FAULTS, RATES, SYSTEMS, Run, batches, planned
from tests.bench.report import say, warnings
from tests.bench.stats import ROUNDS_MIN
from tests.process.networks.namespaces import UNSHARE
from tests.programs import program
from tests.support.layout import ROOT

PARTS = [*FAULTS, RATES]


def positive(text: str) -> int:
    if (number := int(text)) < 1:
        raise argparse.ArgumentTypeError(f"must be at least 1, not {number}")
    return number


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.pekko", description=__doc__)
    add = parser.add_argument
    add("--output", type=Path, default=Path("bench-results/pekko"), metavar="FOLDER")
    add("--only", nargs="+", choices=PARTS, default=PARTS, help="the faults, or the rates")
    add("--systems", nargs="+", choices=list(SYSTEMS), default=list(SYSTEMS), help="for faults")
    add("--runs", type=positive, default=3, help="of each kill, and of the rates")
    add("--jobs", type=positive, default=3, help="Pekko's runs at once, where timers decide")
    add("--rounds", type=positive, default=ROUNDS_MIN, help="of each rate, in each run")
    add("--warm-up", type=positive, default=100, metavar="SECONDS", help="of a JVM, for the rates")
    return parser.parse_args()


def prepare(runs: list[Run]) -> None:
    """Install the programs while the network can be reached, and warn of a poor setting."""
    if sys.platform != "linux" or os.geteuid():
        sys.exit("network namespaces and nftables need root on Linux")
    for text in warnings():
        say(f"WARNING: {text}")
    needs_java = any(run.system != "parti" for run in runs)
    try:
        for name in ("ip", "nft", *(("java", "pekko") if needs_java else ())):
            program(name)
    except pytest.skip.Exception as reason:
        sys.exit(str(reason))


def measure(batch: list[Run], options: argparse.Namespace) -> None:
    """Carry out these runs at the same time. Each has deadlines for all that it waits for."""
    with ExitStack() as stack:
        children = []
        for run in batch:
            arguments = options.output.resolve(), *run, options.rounds, options.warm_up
            child = subprocess.Popen(
                [
                    *UNSHARE,
                    sys.executable,
                    "-m",
                    "tests.bench.pekko.isolated",
                    *map(str, arguments),
                ],
                cwd=ROOT,
                env=import_path_environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
            )
            children.append(stack.enter_context(child))
            stack.callback(child.kill)
        for child in children:
            child.stdout.readline()
        for child in children:
            with suppress(BrokenPipeError):  # its start has failed
                child.stdin.write(b"\n")
        for child in children:
            child.wait()


def main() -> int:
    options = parse()
    parts, systems = dict.fromkeys(options.only), dict.fromkeys(options.systems)
    runs, begun_s = planned(parts, systems, options.runs), time.monotonic()
    if missing := [run for run in runs if not results.path_of(options.output, run).exists()]:
        prepare(missing)
    for batch in batches(missing, options.jobs):
        say(f"{(time.monotonic() - begun_s) / 60:4.1f} min: {', '.join(x.name for x in batch)}")
        measure(batch, options)
        for run, result in results.load(options.output, batch).items():
            say(f"  {tables.summary(run, result)}")
    done = results.load(options.output, runs)
    blocks = [
        [tables.summary(run, result) for run, result in done.items()],
        [f"Each cell of a fault has the figures of {' / '.join(SYSTEMS)}."],
        tables.fault_table(done),
        tables.rate_table(done),
    ]
    print("\n\n".join("\n".join(block) for block in blocks if block))
    if len(histories := picture.median_histories(done)) == len(SYSTEMS):
        (path := options.output / "pekko.svg").write_text(picture.drawn(histories))
        say(f"the picture is {path}")
    for run in (failed := [run for run in runs if run not in done]):
        say(f"{run.name} has failed: see {options.output / 'logs' / run.name}, and start again")
    return int(bool(failed))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that its runs end too
    sys.exit(main())
