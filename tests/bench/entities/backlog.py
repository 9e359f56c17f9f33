"""Measures the cost of a tell in a small and a large backlog, and the calls that run meanwhile."""

import asyncio
import time
from typing import Final

import asyncpg
import msgspec

import parti
from parti.entities._model.wire import Plan, pack
from parti.entities._runtime.records import due_row
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on, sides
from tests.bench.entities.primary import server_cpu_s
from tests.bench.entities.speed import pids_of
from tests.bench.entities.workers import Counter
from tests.bench.stats import quantile
from tests.bench.usage import cpu_s
from tests.released.programs import Programs
from tests.support.postgres import Postgres

CALLS_PER_SECOND: Final = 100
HOUR_MS: Final = 3_600_000
# This reads only the end of each bucket's index, so that watching costs the same at every size.
ANY_LEFT: Final = """SELECT count(*) > 0 FROM generate_series(0, $1::int - 1) AS b,
LATERAL (SELECT FROM parti_due WHERE bucket = b ORDER BY at_ms DESC LIMIT 1) AS newest"""


async def small_and_large(
    postgres: Postgres, tells: int, per_entity: int, release: str | None = None
) -> str:
    """Let one worker drain a tenth of the tells, and then another worker all of them."""
    lines = []
    for side, programs in sides(release).items():
        small_s, small = await _drain(postgres, programs, tells // 10, per_entity)
        large_s, large = await _drain(postgres, programs, tells, per_entity)
        lines += [f"{side}: {x}" for x in (small, large, f"CPU ratio {large_s / small_s:.2f}")]
    return "\n".join(lines)


async def _drain(
    postgres: Postgres, programs: Programs, tells: int, per_entity: int
) -> tuple[float, str]:
    """Return the CPU seconds of each tell, and a line with all figures."""
    url = postgres.fresh_url()
    with cluster_on(url, members=1, programs=programs) as cluster:
        link, pids = await asyncpg.connect(url), pids_of(cluster)
        async with parti.Client(cluster.addresses("m1").app) as client:
            await client.entity(Counter, "live", timeout=WAIT_S).add()
            tokens = await link.fetchval("SELECT array_agg(token) FROM parti_fence")
            await _save_backlog(link, tells, per_entity)
            member_s, server_s = cpu_s(pids), server_cpu_s(postgres)
            async with asyncio.timeout(WAIT_S + tells / 100):
                await _until_commit(link, tokens)
                begun = time.monotonic()
                calls_s = await _call_until_drained(client, link)
            took_s = time.monotonic() - begun
            member_s, server_s = cpu_s(pids) - member_s, server_cpu_s(postgres) - server_s
        states = await link.fetch("SELECT data FROM parti_entity WHERE key LIKE 'late%'")
        await link.close()
    assert sum(msgspec.msgpack.decode(data)["count"] for (data,) in states) == tells
    return (member_s + server_s) / tells, (
        f"{tells:,} tells in {took_s:.1f} s, each with {member_s / tells * 1e6:.0f} µs of CPU in "
        f"the member and {server_s / tells * 1e6:.0f} µs in PostgreSQL; {len(calls_s):,} calls "
        f"took {quantile(calls_s, 0.5):.3f} s (median), {quantile(calls_s, 0.99):.3f} s (p99)"
    )


async def _save_backlog(link: asyncpg.Connection, tells: int, per_entity: int) -> None:
    """Write tells that have been due for an hour, as after an outage."""
    first_ms, rows = int(time.time() * 1000) - HOUR_MS, []
    for number in range(tells):
        name = ("Counter", f"late{number // per_entity}", f"~{number:028x}")
        at_ms = first_ms + number // 10
        rows.append(due_row(name, at_ms, pack(Plan("add", at_ms)), PARTITIONS))
    async with link.transaction():
        await link.copy_records_to_table("parti_due", records=rows)
        await link.execute("ANALYZE parti_due")


async def _until_commit(link: asyncpg.Connection, tokens: list[int]) -> None:
    """Wait until the worker has found the tells, so that no idle time is measured."""
    while not await link.fetchval("SELECT 1 FROM parti_fence WHERE token <> ALL ($1)", tokens):  # noqa: ASYNC110
        await asyncio.sleep(0.05)


async def _call_until_drained(client: parti.Client, link: asyncpg.Connection) -> list[float]:
    """Call new entities at a fixed rate, however slow the answers are; return the sorted times."""

    async def call(number: int, planned_s: float) -> float:
        await client.entity(Counter, f"live{number}", timeout=WAIT_S).add()
        return time.monotonic() - planned_s

    calls, begun = [], time.monotonic()
    while len(calls) % 10 or not calls or await link.fetchval(ANY_LEFT, PARTITIONS):
        planned_s = begun + len(calls) / CALLS_PER_SECOND
        await asyncio.sleep(planned_s - time.monotonic())
        calls.append(asyncio.create_task(call(len(calls), planned_s)))
    return sorted(await asyncio.gather(*calls))
