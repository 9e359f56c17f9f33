"""Benchmarks and fault runs of entities: `python -m tests.bench.entities [PART ...]`."""

import logging

import click
import uvloop

from tests.bench.entities import (
    backlog,
    bulk_repair,
    clean_up,
    cpu,
    faults,
    hosted,
    large_maps,
    logs,
    memory,
    primary,
    reminders,
    speed,
    steady,
    tables,
    takeover,
    viewers,
)
from tests.bench.entities import tells as telling
from tests.released.programs import RUNNABLE
from tests.support.postgres import running_postgres, running_replicated

PARTS = ("speed", "memory", "reminders", "logs", "primary", "faults", "host-cost", "host-faults")
PARTS += ("tables", "table-cost", "viewers", "steady", "backlog", "takeover", "cpu")
PARTS += ("tells", "host-ids", "tell-scaling", "bulk-repair", "clean-up", "large-maps")


@click.command()
@click.argument("parts", nargs=-1, type=click.Choice(PARTS))
@click.option("--calls", default=500_000, help="faults, host-faults: the number of calls.")
@click.option("--pgbouncer", is_flag=True, help="faults: use pgbouncer in transaction mode.")
@click.option("--failover", is_flag=True, help="faults, host-faults: fail over to a standby.")
@click.option(
    "--against",
    type=click.Choice(list(RUNNABLE)),
    help="speed, steady, backlog, cpu, tells, host-ids: compare with this release.",
)
@click.option("--entries", default=1_000_000, help="logs, large-maps: the larger size.")
@click.option("--entities", default=1_000_000, help="tables: the number of entities.")
@click.option("--answers", default=300_000, help="steady: the number of remembered answers.")
@click.option("--tells", default=250_000, help="backlog: the size of the larger backlog.")
@click.option("--per-entity", default=10, help="backlog: the number of tells for each entity.")
@click.option("--ids", default=8_000, help="cpu: the number of ids that are replayed.")
@click.option("--call-ids", default=10_000_000, help="clean-up: the number of stored call ids.")
@click.option("--buffers", default="128MB", help="PostgreSQL's shared_buffers, without --failover.")
@click.option("--failing", default=5_000, help="bulk-repair: the entities with failing tells.")
@click.option("--rounds", default=6, help="tells, host-ids, tell-scaling: the number of rounds.")
@click.option("--count", default=4_000, help="tells, host-ids: the tells or calls of a round.")
@click.option("--readers", default=10_000, help="viewers: the number of readers.")
@click.option(
    "--seconds",
    default=2.0,
    help="speed, steady, primary, table-cost, viewers: time for each figure.",
)
def main(
    parts,
    *,
    calls,
    pgbouncer,
    failover,
    against,
    entries,
    entities,
    answers,
    tells,
    per_entity,
    ids,
    call_ids,
    buffers,
    failing,
    rounds,
    count,
    readers,
    seconds,
) -> None:
    """Measure entities on real clusters and databases; by default, run all parts."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    known = {
        "speed": lambda postgres: speed.compare(postgres, seconds, release=against),
        "steady": lambda postgres: steady.compare(postgres, answers, seconds, against),
        "backlog": lambda postgres: backlog.small_and_large(postgres, tells, per_entity, against),
        "takeover": lambda postgres: takeover.after_a_crash(postgres, 3_000_000),
        "cpu": lambda postgres: cpu.compare(postgres, ids, against),
        "tells": lambda postgres: telling.rates(postgres, against, rounds, count),
        "host-ids": lambda postgres: telling.hosted_rates(postgres, against, rounds, count),
        "tell-scaling": lambda postgres: telling.scaling(postgres, rounds, 10**6, 50_000, 10_000),
        "bulk-repair": lambda postgres: bulk_repair.compare_all(postgres, failing),
        "clean-up": lambda postgres: clean_up.small_and_large(postgres, call_ids),
        "memory": lambda postgres: memory.asleep_and_awake(postgres, 100_000),
        "reminders": lambda postgres: reminders.late_and_overdue(postgres, 1_000_000),
        "logs": lambda postgres: logs.short_and_long(postgres, entries),
        "large-maps": lambda postgres: large_maps.small_and_large(postgres, entries),
        "primary": lambda postgres: primary.ceiling(postgres, seconds),
        "faults": lambda postgres: faults.exact_under_faults(postgres, calls, pooled=pgbouncer),
        "tables": lambda postgres: tables.fill_and_export(postgres, entities),
        "table-cost": lambda postgres: tables.cost(postgres, seconds),
        "viewers": lambda postgres: viewers.few_and_many(postgres, readers, seconds),
        "host-cost": lambda postgres: hosted.cost(postgres, 4_000),
        "host-faults": lambda postgres: hosted.exact_under_faults(postgres, calls),
    }
    for part in parts or known:
        with (
            running_replicated()
            if failover and part.endswith("faults")
            else running_postgres(f"shared_buffers={buffers}") as postgres
        ):
            print(uvloop.run(known[part](postgres)), flush=True)


if __name__ == "__main__":
    main()
