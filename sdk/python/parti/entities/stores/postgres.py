"""Entities in PostgreSQL 13 or later. The tables and what writes them are in `postgres.sql`."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from importlib import resources
from typing import Any, Final

from parti.entities.stores._interface import (
    Due,
    EntityId,
    Fence,
    Page,
    Saved,
    StoreRefusedError,
    Taken,
    Window,
    Write,
)

try:
    import asyncpg
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError("PostgreSQL needs: pip install 'parti[postgres]'") from missing

__all__ = ["PostgresStore"]

_CONNECTIONS_MAX: Final = 4
# Classes of errors that the data causes: its values, a constraint, its size, a trigger.
_LASTING: Final = ("22", "23", "54", "P0")
_COMMIT: Final = f"SELECT parti_commit({', '.join(f'${n}' for n in range(1, 20))})"
_LOAD: Final = """
SELECT k, y, version, data FROM unnest($1::text[], $2::text[]) AS u (k, y),
LATERAL (SELECT version, data FROM parti_entity WHERE kind = k AND key = y LIMIT 1) AS found
"""
_RECEIPTS: Final = """
SELECT data FROM parti_receipt WHERE until_ms > $3 AND (modulus = $1 AND partition = $2
    OR (modulus < $1 OR modulus > $1) AND (partition - $2) % gcd(modulus, $1) = 0)
"""
_DUE: Final = """
SELECT n, found.* FROM unnest($1::int[], $2::int[], $3::int[], $4::bigint[], $5::int[])
    WITH ORDINALITY AS u (b, m, p, from_ms, rows_max, n),
LATERAL (VALUES (from_ms, $6::bigint, rows_max), ($6 + 1, 1::bigint << 62, 1))
    AS span (low, high, most),
LATERAL (
    SELECT kind, key, name, at_ms, call, bucket, hash_high, hash_low FROM parti_due
    WHERE bucket = b AND at_ms BETWEEN low AND high
        AND (hash_high % m * 4294967296 + hash_low) % m = p
    ORDER BY at_ms, name || '' LIMIT most) AS found
ORDER BY at_ms, name
"""
_PRUNE: Final = """
DELETE FROM parti_receipt WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM parti_receipt WHERE until_ms < $1 LIMIT 50000 FOR UPDATE SKIP LOCKED))
"""
# The functions must see what was committed while they waited for a lock. Every query here is meant
# to walk an index, whatever the statistics say of tables that fill and empty all the time.
_SESSION: Final = """
SET default_transaction_isolation = 'read committed'; SET statement_timeout = '15s';
SET jit = off; SET enable_seqscan = off; SET enable_sort = off
"""


class PostgresStore:
    """A `Store` in PostgreSQL; `options` go to `asyncpg.connect`.

    It creates its tables in the first schema of the search path: `...?search_path=shop`.
    """

    def __init__(self, url: str, **options: Any) -> None:
        self._url = url
        self._options = options
        self._places = asyncio.Semaphore(_CONNECTIONS_MAX)
        self._idle: list[Any] = []

    async def take(self, cluster_id: str, fences: Sequence[Fence]) -> Taken:
        query = "SELECT * FROM parti_take($1, $2, $3, $4, $5)"
        ((owner, buckets, tokens),) = await self._fetch(query, cluster_id, *_columns(fences, 4))
        return Taken(owner, buckets, frozenset(tokens))

    async def commit(self, writes: Sequence[Write]) -> frozenset[int]:
        fences, states, due = list[Any](), list[Any](), list[Any]()
        for write in writes:
            modulus, partition, _, token = write.fence
            fences.append((modulus, partition, token, write.receipts_until_ms, write.receipts))
            states += [(token, *name, *(row or (None,) * 2)) for name, row in write.states.items()]
            due += [(token, *(row or name + (None,) * 5)) for name, row in write.due.items()]
        arrays = (*_columns(fences, 5), *_columns(states, 5), *_columns(due, 9))
        ((tokens,),) = await self._fetch(_COMMIT, *arrays)
        return frozenset(tokens)

    async def load(self, ids: Sequence[EntityId]) -> dict[EntityId, Saved]:
        rows = await self._fetch(_LOAD, *_columns(ids, 2))
        return {(kind, key): Saved(version, data) for kind, key, version, data in rows}

    async def receipts(self, fence: Fence, now_ms: int) -> list[bytes]:
        rows = await self._fetch(_RECEIPTS, fence.modulus, fence.partition, now_ms)
        return [data for (data,) in rows]

    async def due(self, windows: Sequence[Window], now_ms: int) -> list[Page]:
        pages = [Page([], None) for _ in windows]
        for number, *values in await self._fetch(_DUE, *_columns(windows, 5), now_ms):
            row, rows = Due(*values), pages[number - 1].rows
            if row.at_ms <= now_ms:
                rows.append(row)
            else:
                pages[number - 1] = Page(rows, row.at_ms)
        return pages

    async def prune(self, before_ms: int) -> None:
        await self._fetch(_PRUNE, before_ms)

    async def keys(self, kind: str, *, after: str = "", limit: int = 1_000) -> list[str]:
        query = "SELECT key FROM parti_entity WHERE kind = $1 AND key > $2 ORDER BY key LIMIT $3"
        return [key for (key,) in await self._fetch(query, kind, after, limit)]

    async def adopt(self, cluster_id: str) -> None:
        await self._fetch("SELECT parti_adopt($1)", cluster_id)

    async def close(self) -> None:
        while self._idle:
            self._idle.pop().terminate()
        await asyncio.sleep(0)  # sockets close in the next turn of the loop

    async def _connect(self) -> Any:
        try:
            return await asyncpg.connect(self._url, **self._options)
        except OSError:
            raise  # that of a wrong certificate is a ValueError, too
        except ValueError:  # its text may quote a part of the password
            text = "check its options, and percent-encode / ? # @ in the password"
            raise ValueError(f"the URL of PostgreSQL cannot be read: {text}") from None

    async def _fetch(self, query: str, *values: object) -> Any:
        """Run a statement. A connection that is in doubt is dropped.

        asyncpg's pool would ask the server to cancel and wait for that, also for a silent one.
        """
        async with self._places:
            self._idle = [one for one in self._idle if not one.is_closed()]
            new = not self._idle
            link = await self._connect() if new else self._idle.pop()
            running = asyncio.ensure_future(_execute(link, query, values, new=new))
            try:
                await asyncio.wait({running})
                rows = running.result()
            except BaseException:
                link.terminate()
                await asyncio.gather(running, self.close(), return_exceptions=True)
                raise
            self._idle.append(link)
            return rows


async def _execute(link: Any, query: str, values: Sequence[object], *, new: bool) -> Any:
    if new:
        await link.execute(_SESSION)
        if await link.fetchval("SELECT to_regproc('parti_commit') IS NULL"):
            await link.execute((resources.files(__package__) / "postgres.sql").read_text())
    try:
        return await link.fetch(query, *values)
    except asyncpg.PostgresError as error:
        if error.sqlstate.startswith(_LASTING):
            raise StoreRefusedError(str(error)) from error
        raise


def _columns(rows: Sequence[Sequence[object]], count: int) -> list[tuple[object, ...]]:
    return list(zip(*rows, strict=True)) or [()] * count
