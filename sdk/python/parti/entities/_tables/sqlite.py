"""Creates and drops query tables in SQLite. `stores/_sqlite_tables.py` keeps them current."""

# ruff: noqa: S608 - every name and text is quoted

import asyncio
import json
import time
from contextlib import closing
from typing import Any, Final

from parti.entities._tables.definition import PAGE_ROWS, Table
from parti.entities.stores import Store
from parti.entities.stores._columns import Copied, quoted
from parti.entities.stores._pages import next_page
from parti.entities.stores._sqlite_tables import TABLES, copy_rows, definitions
from parti.entities.stores.sqlite import SqliteStore

_TYPES: Final = {
    "text": "TEXT",
    "number": "NUMERIC",
    "time": "DATETIME",
    "date": "DATE",
    "bool": "BOOLEAN",
}
_EVENTS: Final = {"insert": "new", "update": "new", "delete": "old"}
_SCHEMA: Final = (
    """CREATE TABLE IF NOT EXISTS parti_query_table (
        id TEXT PRIMARY KEY, kind TEXT NOT NULL, columns TEXT NOT NULL)""",
    "CREATE TABLE IF NOT EXISTS parti_query_fields (id TEXT PRIMARY KEY, fields TEXT NOT NULL)",
    """CREATE TABLE IF NOT EXISTS parti_changed (
        kind TEXT, key TEXT, PRIMARY KEY (kind, key)) WITHOUT ROWID""",
)
_UNUSED: Final = "SELECT id FROM parti_query_table WHERE id NOT IN (SELECT name FROM sqlite_master)"
_INDEXES: Final = """SELECT sql FROM sqlite_master
WHERE type = 'index' AND tbl_name = ? AND sql NOTNULL ORDER BY name"""
_ATTACHED: Final = """SELECT type || ' ' || name FROM sqlite_master
WHERE type <> 'table' AND tbl_name = ? COLLATE NOCASE AND sql NOTNULL
AND name NOT IN (SELECT id FROM parti_query_table) ORDER BY 1"""
_GUARDS: Final = """
SELECT 'index ' || name FROM pragma_index_list(?1) WHERE "unique" AND origin <> 'pk'
UNION SELECT 'trigger ' || name FROM sqlite_master WHERE type = 'trigger'
AND tbl_name = ?1 COLLATE NOCASE AND name NOT IN (SELECT id FROM parti_query_table) ORDER BY 1"""
_PAGE: Final = f"""SELECT key, version, data FROM parti_entity WHERE kind = ? AND key > ?
ORDER BY key LIMIT {PAGE_ROWS}"""


class SqliteTables:
    """Implements `Database`."""

    def __init__(self, store: SqliteStore) -> None:
        self._store = store
        self._write = store._write  # noqa: SLF001 - not for users

    @classmethod
    async def open(cls, store: Store) -> SqliteTables:
        assert isinstance(store, SqliteStore)
        tables = cls(store)
        await tables._script(*_SCHEMA)
        return tables

    async def kinds(self) -> list[str]:
        return await self._store.kinds()

    async def tables(self) -> list[str]:
        return await self._column(TABLES)

    async def has(self, name: str) -> bool:
        query = "SELECT 1 FROM sqlite_master WHERE name = ? COLLATE NOCASE"
        return any(await self._column(query, name))

    async def matches(self, table: Table) -> bool:
        is_same = (table.name, table.kind, [*table.columns]) in await self._write(definitions)
        names = await self._column("SELECT name FROM pragma_table_info(?)", table.name)
        return is_same and {*table.ids, "version", *(x.name for x in table.columns)} <= set(names)

    async def guards(self, name: str) -> list[str]:
        return await self._column(_GUARDS, name)

    async def obstacles(self, table: Table) -> list[str]:  # noqa: ARG002 - the interface
        return []  # a view finds its table by name

    async def lost(self, table: Table) -> list[str]:
        return await self._column(_ATTACHED, table.name)

    async def indexes(self, name: str) -> list[str]:
        return await self._column(_INDEXES, name)

    async def begin(self, table: Table, *, replace: bool = False) -> None:  # noqa: ARG002
        if table.in_place:
            return
        declared = "".join(f", {quoted(x.name)} {_TYPES[x.type]}" for x in table.columns)
        ids = "".join(f"{name} TEXT NOT NULL, " for name in table.ids)
        kind = _literal(table.kind)
        columns = _literal(json.dumps([(x.name, x.fields[-1], x.type) for x in table.columns]))
        preferred = _literal(json.dumps({x.name: x.fields[:-1] for x in table.columns}))
        # The update changes nothing, but the store sees from the number of changes that it ran.
        triggers = (
            f"""CREATE TRIGGER {table.id}_{event} AFTER {event} ON parti_entity
            WHEN {row}.kind = {kind} BEGIN INSERT INTO parti_changed VALUES ({row}.kind, {row}.key)
            ON CONFLICT (kind, key) DO UPDATE SET key = excluded.key; END"""
            for event, row in _EVENTS.items()
        )
        await self._script(
            f"""CREATE TABLE {table.draft} (
                {ids}version INTEGER NOT NULL{declared},
                PRIMARY KEY ({", ".join(table.ids[:2])}))""",
            f"CREATE TRIGGER {table.id} AFTER DELETE ON {table.draft} WHEN 0 BEGIN SELECT 1; END",
            f"INSERT INTO parti_query_table VALUES ('{table.id}', {kind}, {columns})",
            f"INSERT INTO parti_query_fields VALUES ('{table.id}', {preferred})",
            *triggers,
        )

    async def fill(self, table: Table, after: str) -> tuple[str | None, list[Copied]]:
        def copy(database: Any) -> tuple[str | None, list[Copied]]:
            with closing(database.execute(_PAGE, (table.kind, after))) as cursor:
                rows = next_page(cursor, PAGE_ROWS)
            copied = copy_rows(database, table.filled, table.kind, table.columns, rows)
            return rows[-1][0] if rows else None, copied

        began_s = time.monotonic()
        page = await self._write(copy)
        # Workers only poll for the file's lock, so it must be free for half of the time.
        await asyncio.sleep(time.monotonic() - began_s)
        return page

    async def publish(self, table: Table, *, replace: bool) -> None:
        drop = [f"DROP TABLE {quoted(table.name)}"] if replace else []
        rename = f"ALTER TABLE {table.draft} RENAME TO {quoted(table.name)}"
        # Without the pragma, the renaming fails for a view whose table has just been dropped.
        await self._script("PRAGMA legacy_alter_table = ON", *drop, rename)

    async def drop(self, name: str) -> None:
        await self._script(f"DROP TABLE {quoted(name)}")

    async def remove_unused(self) -> bool:
        for name in await self._column(_UNUSED):
            await self._script(
                *(f"DROP TRIGGER IF EXISTS {quoted(f'{name}_{event}')}" for event in _EVENTS),
                f"DELETE FROM parti_query_table WHERE id = {_literal(name)}",
                f"DELETE FROM parti_query_fields WHERE id = {_literal(name)}",
            )
        return True

    async def aclose(self) -> None:
        await self._store.close()

    async def _column(self, query: str, *values: object) -> list[Any]:
        return await self._write(lambda database: [x[0] for x in database.execute(query, values)])

    async def _script(self, *statements: str) -> None:
        await self._write(lambda database: [database.execute(x).fetchall() for x in statements])


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
