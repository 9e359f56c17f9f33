"""The figures of docs/entities.md: `python -m tests.bench.entities [PART ...]`."""

from __future__ import annotations

import logging

import click
import uvloop

from tests.bench.entities import faults, memory, reminders, speed
from tests.support.postgres import running_postgres

PARTS = {
    "speed": lambda postgres: speed.beside_by_hand(postgres, seconds=2.0),
    "memory": lambda postgres: memory.asleep_and_awake(postgres, 100_000),
    "reminders": lambda postgres: reminders.late_and_overdue(postgres, 1_000_000),
}


@click.command()
@click.argument("parts", nargs=-1, type=click.Choice([*PARTS, "faults"]))
@click.option("--calls", default=500_000, help="Under faults.")
def main(parts: tuple[str, ...], calls: int) -> None:
    """Measure entities on real clusters and databases; by default all parts."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    known = {**PARTS, "faults": lambda postgres: faults.exact_under_faults(postgres, calls)}
    for part in parts or known:
        with running_postgres() as postgres:
            print(uvloop.run(known[part](postgres)), flush=True)


if __name__ == "__main__":
    main()
