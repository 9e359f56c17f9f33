"""Benchmark feeds at full size and print a Markdown table: `python -m tests.bench.feeds WHAT`.

faults   drain, rebalance, graceful stop, kill -9, a freeze of 6 s
moves    of one partition, 100 times
freezes  of worker, sidecar and both, for 1, 3 and 30 s
rate     three workers beside a plain client
large    commits, snapshots, a rolling update: `--members 50 --partitions 1000 --lease-ms 20000`
"""

import argparse
import tempfile
from pathlib import Path

import uvloop

from parti_cli.dev.cluster import Part
from tests.bench import feed_rate
from tests.feeds import large
from tests.feeds.run import MAY_REPEAT, Run, under_load
from tests.feeds.servers import KINDS, Broker, running


async def faults(run: Run) -> None:
    await run.graceful_faults()
    await run.crash()
    await run.freeze(6)


async def moves(run: Run) -> None:
    await run.moves(100)


async def freezes(run: Run) -> None:
    for seconds in (1, 3, 30):
        for part in (Part.ALL, Part.SIDECAR, Part.WORKER):
            await run.freeze(seconds, part)


SCENARIOS = {scenario.__name__: scenario for scenario in (faults, moves, freezes)}


async def row(folder: Path, broker: Broker, partitions: int, given: argparse.Namespace) -> str:
    if given.what == "rate":
        ours, plain = await feed_rate.measure(folder, broker, partitions, given.records)
        return f"{ours:,.0f} | {plain:,.0f} | {ours / plain:.1f}"
    load = {"rate": given.rate, "lease_ms": given.lease_ms}
    if given.what == "large":
        cluster = large.LargeRun(folder, given.members, partitions, given.at_once)
        found = await large.measure(cluster, broker, steady_s=10, **load)
        return "; ".join(f"{figure:,.0f} {what}" for what, figure in found.items())
    async with under_load(Run(folder, given.members, partitions), [broker], **load) as run:
        await SCENARIOS[given.what](run)
    cluster, database = run.ledger.tallies.values()
    excused = [cluster.repeated[fault] for fault in MAY_REPEAT]
    figures = (
        run.published,
        2 * run.published - len(cluster.done) - len(database.done),
        cluster.out_of_order + database.out_of_order,
        cluster.repeated.total() - sum(excused),
        *excused,
        database.repeated.total(),
    )
    return " | ".join(f"{figure:,}" for figure in figures)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("what", choices=[*SCENARIOS, "rate", "large"])
    parser.add_argument("--sources", nargs="+", choices=KINDS, default=list(KINDS))
    parser.add_argument("--partitions", nargs="+", type=int, default=[64])
    for name, default in {"members": 3, "rate": 500, "lease-ms": 2_000, "records": 100_000}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--at-once", type=int, default=10, help="large: learners replaced together")
    given = parser.parse_args()
    titles = "Records | Lost | Out of order | Repeated: graceful | kill | freeze | with database"
    if given.what == "rate":
        titles = "Three workers, records/s | Plain client | Ratio"
    if given.what == "large":
        titles = f"{given.members} members"
    print(f"| Source | Partitions | {titles} |")
    for kind in given.sources:
        with tempfile.TemporaryDirectory() as home, running(kind, Path(home)) as broker:
            for partitions in given.partitions:
                (folder := Path(home, str(partitions))).mkdir()
                figures = uvloop.run(row(folder, broker, partitions, given))
                print(f"| {kind} | {partitions} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
