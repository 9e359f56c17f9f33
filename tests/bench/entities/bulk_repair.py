"""Compares `parti entities run-failing` with the first attempts of the same tells.

Both sets of tells are written with SQL. The failing ones have failed ten times, so only the command
can make them run within the next minutes.
"""

import asyncio
import sqlite3
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing
from itertools import product
from typing import Final, NamedTuple

import asyncpg
import msgspec
from click.testing import CliRunner
from msgspec import Raw

import parti
from parti.entities._limits import TIDY_EVERY_S
from parti.entities._model.wire import JSON_PLAN, Plan, pack, to_json
from parti.entities._runtime.records import due_row
from parti.entities.stores import Due, Store, store_at
from parti.entities.stores._tell_sequences import PARKED_MS
from parti_cli.dev.cluster import Part
from parti_cli.dev.member_processes import processes_of
from parti_cli.main import root
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on
from tests.bench.entities.primary import server_cpu_s
from tests.bench.usage import cpu_s
from tests.parti.entities.tells import couriers, hosted_couriers
from tests.support.postgres import Postgres

TELLS_PER_ENTITY: Final = 4
CALL_EVERY_S: Final = 0.1
PAUSE_MS: Final = 512_000
FOUND_S: Final = TIDY_EVERY_S + 3  # so that a rescan has found all first attempts when they are due


class Run(NamedTuple):
    """What one set of tells took."""

    cpu_s: float  # of the members, the database and this process, which runs the command
    took_s: float
    slowest_call_s: float


async def compare_all(postgres: Postgres, entities: int) -> str:
    """Measure both databases, in Python and behind the host, with one sender and with several."""
    lines = []
    for database, hosted in product(("PostgreSQL", "SQLite"), (False, True)):
        with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
            url = (
                f"sqlite:///{folder}/entities.db" if database == "SQLite" else postgres.fresh_url()
            )
            found = await compare(postgres, url, entities, hosted=hosted)
        for senders, (first, again) in found.items():
            lines.append(
                f"{database}, {'host' if hosted else 'Python'}, {senders} senders per entity: "
                f"{entities * TELLS_PER_ENTITY:,} first attempts take {first.took_s:.1f} s with "
                f"{first.cpu_s:.1f} s of CPU, and their repair {again.took_s:.1f} s with "
                f"{again.cpu_s:.1f} s; the rate is {first.took_s / again.took_s:.2f} of theirs, or "
                f"{first.cpu_s / again.cpu_s:.2f} by CPU; other calls took at most "
                f"{again.slowest_call_s:.2f} s"
            )
    return "\n".join(lines)


async def compare(
    postgres: Postgres, url: str, entities: int, *, hosted: bool
) -> dict[int, tuple[Run, Run]]:
    """Return the first attempts and the repair, by the number of each entity's senders."""
    command = (sys.executable, "-m", hosted_couriers.__name__) if hosted else ()
    with cluster_on(url, couriers.__name__, 1, hosted=command) as cluster:
        address = cluster.addresses("m1").app
        pids = [x.pid for _, x in processes_of(cluster.member("m1"), Part.ALL)]

        def used_s() -> float:
            return cpu_s(pids) + server_cpu_s(postgres) + time.process_time()

        async def repair() -> None:
            arguments = ["entities", "run-failing", "Log", "--addr", address, "--timeout", "60"]
            result = await asyncio.to_thread(CliRunner().invoke, root, arguments)
            assert result.exit_code == 0, result.output

        found = {}
        async with parti.Client(address) as client, _opened(url) as store:
            for senders in (1, TELLS_PER_ENTITY):
                runs = []
                for failed in (False, True):
                    keys = [f"t{senders}{failed:d}-{number}" for number in range(entities)]
                    due_s = time.time() + (0 if failed else FOUND_S)
                    tells = _tells(keys, senders, int(due_s * 1000), hosted=hosted, failed=failed)
                    await _insert(url, [*tells])
                    await asyncio.sleep(due_s - time.time())
                    runs.append(await _drain(client, store, used_s, repair if failed else None))
                    await _check(store, keys, senders)
                found[senders] = (runs[0], runs[1])
        return found


@asynccontextmanager
async def _opened(url: str) -> AsyncIterator[Store]:
    store = store_at(url)
    try:
        yield store
    finally:
        await store.close()


def _tells(
    keys: list[str], senders: int, now_ms: int, *, hosted: bool, failed: bool
) -> Iterator[Due]:
    for sequence, (key, sender) in enumerate(product(keys, range(senders))):
        for number in range(TELLS_PER_ENTITY // senders):
            args = [Raw(pack(to_json(x) if hosted else x)) for x in (str(sender), number, "")]
            plan = Plan(JSON_PLAN * hosted + "receive", now_ms, args, sender=["Log", str(sender)])
            at_ms = now_ms
            if failed and number:
                at_ms = PARKED_MS
            elif failed:
                plan.failures, plan.error, at_ms = 10, "KeyError: 'currency'", now_ms + PAUSE_MS
            name = (
                f"~~{hash((key, sequence)) % (1 << 64):016x}{1:010x}{number + 1:012x}{number:012x}"
            )
            row = due_row(("Log", key, name), at_ms, pack(plan), PARTITIONS)
            yield row._replace(at_ms=at_ms)  # `due_row` would not leave it parked


async def _insert(url: str, rows: list[Due]) -> None:
    if url.startswith("sqlite"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"), timeout=WAIT_S)) as link, link:
            link.executemany("INSERT INTO parti_due VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)
        return
    link = await asyncpg.connect(url)
    await link.copy_records_to_table("parti_due", records=rows)
    await link.close()


async def _drain(
    client: parti.Client,
    store: Store,
    used_s: Callable[[], float],
    repair: Callable[[], Awaitable[None]] | None,
) -> Run:
    """Call another entity until no tell is left."""
    before_s, begun, slowest_s = used_s(), time.monotonic(), 0.0
    async with asyncio.timeout(PAUSE_MS / 2_000), asyncio.TaskGroup() as tasks:
        if repair:
            tasks.create_task(repair())
        while await store.pending("Log", after=("", ""), limit=1):
            called = time.monotonic()
            await client.entity(couriers.Log, "other", timeout=WAIT_S).send([])
            slowest_s = max(slowest_s, time.monotonic() - called)
            await asyncio.sleep(CALL_EVERY_S)
    return Run(used_s() - before_s, time.monotonic() - begun, slowest_s)


async def _check(store: Store, keys: list[str], senders: int) -> None:
    """Check that each tell has run once, in its sender's order."""
    expected = {str(sender): [*range(TELLS_PER_ENTITY // senders)] for sender in range(senders)}
    states = await store.load([("Log", key) for key in keys])
    assert len(states) == len(keys)
    for _, data in states.values():
        decode = msgspec.json.decode if data.startswith(b"{") else msgspec.msgpack.decode
        assert decode(data)["got"] == expected, data
