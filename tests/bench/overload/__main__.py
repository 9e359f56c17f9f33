"""Overload and slow handlers with real processes: `python -m tests.bench.overload [KIND ...]`."""

import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor, as_completed

import click
import uvloop

from tests.bench.overload import plot
from tests.bench.overload.service import all_kinds
from tests.bench.overload.situations import SITUATIONS, run
from tests.released.programs import RUNNABLE, TODAY, released

KINDS = all_kinds()


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(KINDS)))
@click.option("--only", multiple=True, type=click.Choice(list(SITUATIONS)), help="A situation.")
@click.option("--jobs", default=6, help="How many clusters run side by side.")
@click.option("--release", type=click.Choice(list(RUNNABLE)), help="Run its sidecars and workers.")
@click.option("--brief", is_flag=True, help="Run the short forms that the tests use.")
@click.option("--draw", is_flag=True, help="Only measure and draw the plot in shared-budgets.md.")
def main(names, *, only, jobs, release, brief, draw) -> None:
    """Run each kind of worker through its situations; exit with 1 if one misses its target."""
    if draw:
        points = uvloop.run(plot.measure(KINDS["python"]))
        (plot.IMAGES / "overload.svg").write_text(plot.drawn(points))
        print(points)
        return
    programs, missed = released(RUNNABLE[release]) if release else TODAY, 0
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("spawn")) as pool:
        runs = [
            pool.submit(run, name, situation, programs, brief=brief)
            for name in names or KINDS
            for situation in KINDS[name].situations
            if situation in (only or SITUATIONS)
        ]
        for done in as_completed(runs):
            lines, misses = done.result()
            print(*lines, sep="\n", flush=True)
            missed += len(misses)
    print(f"{missed} targets missed; load average {os.getloadavg()[0]:.1f}")
    raise SystemExit(bool(missed))


if __name__ == "__main__":
    main()
