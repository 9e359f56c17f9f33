"""Counts the rows of each statement that expires, erases or cancels, among many call ids.

Some of the ids expire, and as many are erased. As many tells are cancelled, and erased up to the
limit of one erasure. A snapshot stays open, as during a backup, so that every deleted row can be
read again. It needs PostgreSQL 15.
"""

import asyncio
import logging
import operator
import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final
from unittest.mock import patch

import asyncpg

from parti import RetryAfter
from parti.entities._limits import ERASED_DUE_MAX, RECEIPT_MS_MIN
from parti.entities._runtime.chosen_ids import owner_id
from parti.entities.stores._postgres_session import Session
from parti.entities.testing import Sandbox
from parti_common.formats.entity_calls import REPAIRS_VARIABLE
from tests.bench.usage import cpu_s
from tests.parti.entities.tells.post import FAULTS, Post
from tests.parti_host.inspection_helpers import run
from tests.support.postgres import Postgres

DAY_MS: Final = 86_400_000
SHARE: Final = 50  # each task deletes one row for so many ids
# Sorting once is much faster than filling the indexes row by row.
_IDS: Final = """
ALTER TABLE parti_call DROP CONSTRAINT parti_call_pkey; DROP INDEX parti_call_time;
INSERT INTO parti_call
SELECT CASE WHEN n % {step} = 0 AND n > {count} / {share} THEN '\\x{owner}'
    ELSE int8send(hashint8extended(n % 100000, 1)) || int8send(0) END
    || int8send(hashint8extended(n, 2)) || int8send(n),
    {from_ms} + n * {day_ms} / {count}, '1234567890', 'an answer'
FROM generate_series(1, {count}::bigint) AS n;
SET maintenance_work_mem = '512MB'; SET max_parallel_maintenance_workers = 0;
ALTER TABLE parti_call ADD PRIMARY KEY (id); CREATE INDEX parti_call_time ON parti_call (until_ms)
"""
_TELLS: Final = """INSERT INTO parti_due
SELECT kind, key, left(name, 28) || lpad(to_hex(1000000 + n), 12, '0')
    || lpad(to_hex(999999 + n), 12, '0'), at_ms, call, bucket, hash_high, hash_low
FROM parti_due, generate_series(3, $1::int) AS n WHERE at_ms = 1 AND key = $2"""
_COUNTS: Final = """SELECT sum(seq_tup_read)::bigint + (SELECT sum(idx_tup_read)::bigint
    FROM pg_stat_user_indexes WHERE schemaname = $1),
    sum(n_tup_ins + n_tup_upd + n_tup_del)::bigint,
    sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)::bigint,
    sum(heap_blks_read + idx_blks_read)::bigint
FROM pg_stat_user_tables t JOIN pg_statio_user_tables USING (relid) WHERE t.schemaname = $1"""
_FLUSH: Final = "SELECT pg_stat_force_next_flush()"


@dataclass
class Usage:
    """What the statements of one task have done, by the server's statistics."""

    most_read: int = 0  # by one statement, including deleted rows that an index still has
    most_written: int = 0
    read: int = 0
    written: int = 0
    blocks: int = 0
    missed: int = 0  # blocks that were not in the server's buffers
    cpu_s: float = 0

    def per_row(self) -> str:
        """Describe the cost of one written row."""
        read, blocks, missed, cpu_us = (
            x / self.written for x in (self.read, self.blocks, self.missed, self.cpu_s * 1e6)
        )
        return (
            f"{read:.1f} reads, {blocks:.1f} blocks, {missed:.2f} of them outside the buffers, and "
            f"{cpu_us:.1f} µs of CPU"
        )


async def small_and_large(postgres: Postgres, ids: int) -> str:
    """Compare `ids` with a tenth of them."""
    logging.getLogger("parti.entities").setLevel(logging.ERROR)  # each batch has an audit line
    small, large = await measure(postgres, ids // 10), await measure(postgres, ids)
    return "\n".join(
        f"{task}, {x.written:,} rows among {ids:,} ids: a statement reads at most {x.most_read:,} "
        f"rows and writes {x.most_written:,}; a row takes {x.per_row()} in PostgreSQL, against "
        f"{y.per_row()} with a tenth of both"
        for (task, x), y in zip(large.items(), small.values(), strict=True)
    )


async def measure(postgres: Postgres, ids: int, share: int = SHARE) -> dict[str, Usage]:
    """Return the usage of each task."""
    url = postgres.fresh_url()
    meter, link = _Meter(), await asyncpg.connect(url)
    with patch.dict(os.environ, {REPAIRS_VARIABLE: "true"}):
        async with Sandbox(Post, store=url) as box:
            await _fill(box, link, ids, share)
            await link.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM parti_fence")
            with patch.object(Session, "fetch", meter.counting(Session.fetch)):
                found = await _run_tasks(box, meter, ids // share, DAY_MS // share)
    await link.execute("ROLLBACK")
    assert await link.fetchval("SELECT count(*) FROM parti_call") == ids - 2 * (ids // share)
    assert not await link.fetchval("SELECT count(*) FROM parti_due")
    await link.close()
    return found


async def _fill(box: Sandbox, link: asyncpg.Connection, ids: int, share: int) -> None:
    with patch.dict(FAULTS, {"0": RetryAfter(DAY_MS)}):
        for key in ("late", "gone"):
            await box.entity(Post, "a").send(key, "0", "1")
        await box.advance()
    await box.worker.stop()
    owner, from_ms = owner_id(("Post", "busy")).hex(), round(box._now_s * 1000)
    sizes = {"count": ids, "share": share, "step": share - 1}
    await link.execute(_IDS.format(**sizes, owner=owner, from_ms=from_ms, day_ms=DAY_MS))
    await link.execute(_TELLS, ids // share, "late")
    await link.execute(_TELLS, min(ids // share, ERASED_DUE_MAX), "gone")
    for statement in ("VACUUM ANALYZE", "CHECKPOINT", _FLUSH):
        await link.execute(statement)
    await box.restart()


async def _run_tasks(box: Sandbox, meter: _Meter, count: int, span_ms: int) -> dict[str, Usage]:
    found = {}
    for task, command in {
        "clean-up": (),
        "erasure": ("delete", "Post", "busy", "--erase"),
        "erasure of tells": ("delete", "Post", "gone", "--erase"),
        "cancellation": ("cancel-tells", "Post", "late"),
    }.items():
        usage = found[task] = meter.usage = Usage()
        if command:
            result = await run(box, *command)
            assert result.exit_code == 0, result.output
        else:
            box._now_s += (span_ms + RECEIPT_MS_MIN + 1) / 1000
        written = -1
        while written < (written := usage.written):
            await box.advance()
        assert usage.written >= (min(count, ERASED_DUE_MAX) if "gone" in command else count)
    return found


class _Meter:
    """Runs one statement at a time, and adds what the server has counted for it to `usage`."""

    def __init__(self) -> None:
        self.usage = Usage()
        self._lock = asyncio.Lock()

    def counting(self, fetch: Any) -> Any:
        async def counted(
            session: Session, text: str, values: Sequence[object], **more: Any
        ) -> Any:
            async with self._lock:
                before, before_s = await self._counts(session), cpu_s([session.process_id])
                rows = await fetch(session, text, values, **more)
                usage = self.usage
                usage.cpu_s += cpu_s([session.process_id]) - before_s
                after = await self._counts(session)
                read, written, blocks, missed = map(operator.sub, after, before)
                usage.blocks, usage.missed = usage.blocks + blocks, usage.missed + missed
                usage.most_read, usage.read = max(usage.most_read, read), usage.read + read
                usage.most_written = max(usage.most_written, written)
                usage.written += written
                return rows

        return counted

    async def _counts(self, session: Session) -> Any:
        await session.connection.execute(_FLUSH)
        return await session.connection.fetchrow(_COUNTS, session.schema)
