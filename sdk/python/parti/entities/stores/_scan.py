"""Reads the rows of a database in pages, without a right to write and without changing it.

The stores cannot do that, because they create their tables and insist on a primary. Each page is a
transaction of its own, so a long scan holds no snapshot that would slow the workers' commits,
unless the caller asks for one.
"""

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from parti.entities.stores._interface import Due, QueryTable, Saved
from parti.entities.stores._map_rows import map_of, title_of
from parti.entities.stores._pages import PAGE_BYTES, next_page, page_query
from parti.entities.stores._postgres_tables import TABLES_QUERY, tables_in
from parti.entities.stores._urls import split_url

if TYPE_CHECKING:
    import sqlite3

PAGE_ROWS: Final = 200
_QUERY_S_MAX: Final = 60.0
_NEXT_KIND: Final = "SELECT min(kind) FROM parti_entity WHERE kind > $1"
_STATES: Final = f"""
SELECT key, version, data FROM parti_entity WHERE kind = $1 AND key > $2 {{}}
ORDER BY key LIMIT {PAGE_ROWS}
"""  # noqa: S608 - a constant
_STATE_COLUMNS: Final = "key, version, data"
_DUE_COLUMNS: Final = "kind, key, name, at_ms, bucket, hash_high, hash_low, call"
_DUE: Final = f"""
SELECT {_DUE_COLUMNS} FROM parti_due
WHERE (kind, key, name) > ($1, $2, $3) ORDER BY kind, key, name LIMIT {PAGE_ROWS}
"""  # noqa: S608 - a constant
_SQLITE_NAMED: Final = """
SELECT column1, version, data FROM (VALUES {}) LEFT JOIN parti_entity ON kind = ? AND key = column1
"""
_POSTGRES_NAMED: Final = """
SELECT * FROM unnest($2::text[]) WITH ORDINALITY AS wanted (key, n) LEFT JOIN LATERAL (
    SELECT version, data FROM parti_entity WHERE kind = $1 AND key = wanted.key LIMIT 1
) AS hit ON true
"""


class Scan(ABC):
    """The rows of one database."""

    async def kinds(self) -> AsyncIterator[str]:
        """Yield the names of all kinds that have saved state."""
        name = ""
        while name := (await self._fetch(_NEXT_KIND, name))[0][0]:
            yield name

    async def states(
        self, kind: str, after: str = "", before: str = ""
    ) -> AsyncIterator[tuple[str, Saved]]:
        """Yield the keys and states of a kind, in order; with bounds, only those between them."""
        async for page in self.pages(kind, after, before):
            for pair in page:
                yield pair

    async def pages(
        self, kind: str, after: str = "", before: str = ""
    ) -> AsyncIterator[list[tuple[str, Saved]]]:
        """Yield what `states` yields, in a list for each query."""
        query, more = (
            (_STATES.format("AND key < $3"), [before]) if before else (_STATES.format(""), [])
        )
        while True:
            rows = await self._page(query, _STATE_COLUMNS, "key", kind, after, *more)
            yield [(key, Saved(version, data)) for key, version, data in rows]
            if len(rows) < PAGE_ROWS and sum(len(row[-1]) for row in rows) < PAGE_BYTES:
                return
            after = rows[-1][0]

    async def named(self, kind: str, keys: Sequence[str]) -> dict[str, Saved | None]:
        """Return the states of the first keys that fill a page, with None for a missing one."""
        rows = await self._named(kind, keys)
        return {key: None if data is None else Saved(version, data) for key, version, data in rows}

    async def due(self) -> AsyncIterator[Due]:
        """Yield all reminders and tells."""
        after = ("", "", "")
        while rows := await self._page(_DUE, _DUE_COLUMNS, "kind, key, name", *after):
            for kind, key, name, at_ms, bucket, hash_high, hash_low, call in rows:
                yield Due(kind, key, name, at_ms, call, bucket, hash_high, hash_low)
            after = rows[-1][:3]

    async def has_due(self, kind: str, key: str, name: str) -> bool:
        """Return whether a reminder or tell is stored."""
        query = "SELECT 1 FROM parti_due WHERE kind = $1 AND key = $2 AND name = $3"
        return bool(await self._fetch(query, kind, key, name))

    @abstractmethod
    async def query_tables(self) -> list[QueryTable]:
        """Return the query tables that are complete, in the order of their names."""

    @abstractmethod
    async def aclose(self) -> None:
        """Close the connection."""

    @abstractmethod
    async def releases(self) -> list[bytes]:
        """Return the recorded releases, as `Store.releases` does. Older databases have none."""

    @abstractmethod
    async def _fetch(self, query: str, *values: object) -> Sequence[Any]: ...

    @abstractmethod
    async def _page(self, query: str, columns: str, order: str, *values: object) -> Sequence[Any]:
        """Return a page of a query with these columns, of which the last is the data."""

    @abstractmethod
    async def _named(self, kind: str, keys: Sequence[str]) -> Sequence[Any]: ...


def check_kind(kind: str, saved: Sequence[str], note: Callable[[str], None]) -> None:
    """Warn of a kind without saved rows; raise ValueError if only its letter case is wrong."""
    if kind in saved:
        return
    text = f"the database has no entity of the kind {kind!r}"
    titles = [name for name in saved if not name.startswith("~")]
    if of_map := map_of(kind):
        text = f"the database has no entry of the map {str(of_map)!r}"
        titles = [title_of(name) for name in saved if map_of(name)]
    if similar := [x for x in titles if x.casefold() == title_of(kind).strip().casefold()]:
        raise ValueError(f"{text}: write {similar[0]}")
    others = ", ".join(titles)
    note(f"Warning: {text}, {f'only of {others}' if others else 'nor of any other'}.")


def described_versions(counts: Mapping[int, int]) -> str:
    """Return a text such as `versions 1 (4 rows) and 2 (1 row)`."""
    *others, last = (f"{x} ({n:,} row{'s' * (n != 1)})" for x, n in sorted(counts.items()))
    return f"versions {', '.join(others)} and {last}" if others else f"version {last}"


async def open_scan(url: str, *, snapshot: bool = False) -> Scan:
    """Connect to the database at `postgresql://...` or `sqlite:///file.db`."""
    database, rest = split_url(url.strip())
    if database == "sqlite":
        return _Sqlite(rest.removeprefix("/"), snapshot=snapshot)
    if database != "postgresql":
        raise ValueError("the store's URL must begin with postgresql:// or sqlite:///")
    from parti.entities.stores._postgres_session import connect_to_any  # noqa: PLC0415 - an extra
    from parti.entities.stores._postgres_url import parse_url  # noqa: PLC0415

    target = parse_url(f"postgresql://{rest}", {})
    session = await connect_to_any(target)
    return _Postgres(session.connection, target.search_path, snapshot=snapshot)


class _Sqlite(Scan):
    def __init__(self, path: str, *, snapshot: bool) -> None:
        import sqlite3  # noqa: PLC0415 - optional

        file = Path(path).expanduser().absolute()
        if not file.is_file():
            raise FileNotFoundError(f"there is no database at {file}")
        self._database = sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)
        if snapshot:
            self._database.execute("BEGIN")

    async def aclose(self) -> None:
        self._database.close()

    async def query_tables(self) -> list[QueryTable]:
        from parti.entities.stores._sqlite_tables import query_tables  # noqa: PLC0415 - optional

        return query_tables(self._database)

    async def _fetch(self, query: str, *values: object) -> Sequence[Any]:
        return self._execute(query, values).fetchall()

    async def _page(self, query: str, columns: str, order: str, *values: object) -> Sequence[Any]:  # noqa: ARG002
        return self._first_page(query, *values)

    async def _named(self, kind: str, keys: Sequence[str]) -> Sequence[Any]:
        return self._first_page(_SQLITE_NAMED.format(",".join(["(?)"] * len(keys))), *keys, kind)

    async def releases(self) -> list[bytes]:
        if not await self._fetch("SELECT 1 FROM sqlite_master WHERE name = 'parti_release'"):
            return []
        return [x for (x,) in await self._fetch("SELECT data FROM parti_release ORDER BY rowid")]

    def _first_page(self, query: str, *values: object) -> Sequence[Any]:
        with closing(self._execute(query, values)) as cursor:  # an open one would hold a snapshot
            return next_page(cursor, PAGE_ROWS)

    def _execute(self, query: str, values: Sequence[object]) -> sqlite3.Cursor:
        return self._database.execute(re.sub(r"\$\d", "?", query), values)


class _Postgres(Scan):
    def __init__(self, connection: Any, search_path: str | None, *, snapshot: bool) -> None:
        self._connection = connection
        self._search_path = search_path
        self._snapshot = snapshot

    async def aclose(self) -> None:
        self._connection.terminate()
        await asyncio.sleep(0)  # the socket closes in the next loop iteration

    async def query_tables(self) -> list[QueryTable]:
        return tables_in(await self._fetch(TABLES_QUERY.format("'parti_entity'")))

    async def _fetch(self, query: str, *values: object) -> Sequence[Any]:
        connection = self._connection
        async with asyncio.timeout(_QUERY_S_MAX):
            if not connection.is_in_transaction():
                await self._begin()
            rows: Sequence[Any] = await connection.fetch(query, *values)
            if not self._snapshot:
                await connection.execute("ROLLBACK")
            return rows

    async def _page(self, query: str, columns: str, order: str, *values: object) -> Sequence[Any]:
        data = columns.rpartition(" ")[2]
        return await self._fetch(page_query(columns, query, data, order), *values)

    async def _named(self, kind: str, keys: Sequence[str]) -> Sequence[Any]:
        return await self._page(_POSTGRES_NAMED, _STATE_COLUMNS, "n", kind, keys)

    async def releases(self) -> list[bytes]:
        readable = "SELECT 1 WHERE has_table_privilege(to_regclass('parti_release'), 'SELECT')"
        if not await self._fetch(readable):
            return []
        return [x for (x,) in await self._fetch("SELECT data FROM parti_release ORDER BY started")]

    async def _begin(self) -> None:
        # Without statistics, as after a restore, the planner would sort for each page.
        await self._connection.execute(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; "
            "SET LOCAL enable_sort = off; SET LOCAL jit = off; "
            "SET LOCAL standard_conforming_strings = on; SET LOCAL quote_all_identifiers = off"
        )
        if self._search_path is not None:
            setting = "SELECT set_config('search_path', $1, true)"
            await self._connection.execute(setting, self._search_path)
