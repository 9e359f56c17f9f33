"""`make soak`: runs a week of production in an hour, and checks that memory levels off.

A member has one worker, so three clusters run side by side: one with entities in Python, one with
the entity host, and one with the gateway. All use TLS and the failover of unhealthy pods. A shorter
run has the same rates, and so covers a part of the week. Linux only.

The output folder gets the logs, the raw records and a picture of the memory.
"""

import argparse
import asyncio
import sys
import time
from contextlib import suppress
from pathlib import Path

import uvloop

from tests.bench.soak.picture import drawn
from tests.bench.soak.records import Records
from tests.bench.soak.run import soak
from tests.bench.soak.summary import summary
from tests.bench.soak.verdict import problems
from tests.released.programs import RUNNABLE, TODAY, released


def report(folder: Path) -> int:
    """Print the verdict on a folder's records, draw the picture, and return the exit code."""
    records = Records.read(folder)
    (folder / "memory.svg").write_text(drawn(records))
    found = problems(records)
    print(*summary(records), f"Memory over time: {folder / 'memory.svg'}", sep="\n")
    print(*([f"FAILED: {problem}" for problem in found] or ["The soak passed."]), sep="\n")
    return int(bool(found))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--release", choices=RUNNABLE, help="run this version")
    parser.add_argument("--out", type=Path, help="a new folder; default: one in bench-results")
    parser.add_argument("--judge", type=Path, metavar="OUT", help="only judge an earlier run")
    given = parser.parse_args()
    if given.judge:
        return report(given.judge)
    folder = (given.out or Path("bench-results", time.strftime("soak-%Y%m%d-%H%M%S"))).resolve()
    if folder.exists():
        parser.error(f"{folder} exists; name a new folder with --out")
    programs = released(RUNNABLE[given.release]) if given.release else TODAY
    folder.mkdir(parents=True)
    print(f"parti {programs.version} for {given.minutes:g} minutes, in {folder}", flush=True)
    with suppress(KeyboardInterrupt, asyncio.CancelledError):  # the verdict reports the early end
        uvloop.run(soak(folder, programs, given.minutes * 60))
    return report(folder)


if __name__ == "__main__":
    sys.exit(main())
