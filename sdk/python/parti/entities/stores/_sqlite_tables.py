"""Updates SQLite's query tables inside a commit.

SQL cannot decode a state, and a trigger that called Python would fail in every other program. So
triggers only note the changed entities in `parti_changed`, and the store copies those. What a
program changes with plain SQL stays noted until a worker copies it.

Each table has an idle trigger that is named by its id and goes when the table is dropped.
"""

# ruff: noqa: S608 - every name is quoted

import json
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from functools import cache
from itertools import batched
from typing import Any, Final

from parti.entities._limits import VERSION_MAX
from parti.entities.stores._columns import DRAFT_PREFIX, Column, Copied, quoted, read_columns
from parti.entities.stores._interface import QueryTable
from parti.entities.stores._map_rows import EntryId, entry_id, map_of
from parti.entities.stores._pages import next_page

_PAGE_ROWS: Final = 256
_VARIABLES_MAX: Final = 32_766
TABLES: Final = """
SELECT tbl_name, kind, columns, id FROM sqlite_master JOIN parti_query_table ON id = name
"""
_CHANGED: Final = """
SELECT key, version, data FROM parti_changed LEFT JOIN parti_entity USING (kind, key) WHERE kind = ?
"""
# Whether an entity's row names the random generation of a map.
_IS_CURRENT: Final = """
SELECT 1 FROM parti_entity WHERE kind = ? AND key = ? AND instr(data, CAST(? AS BLOB))
"""


def has_changes(database: sqlite3.Connection) -> bool:
    """Return whether entities have changed that the tables do not show yet."""
    query = "SELECT 1 FROM parti_changed LIMIT 1"
    return _exists(database, "parti_changed") and bool(database.execute(query).fetchall())


def definitions(database: sqlite3.Connection) -> list[tuple[str, str, list[Column]]]:
    """Return the name, the kind and the columns of each query table and draft.

    `parti_query_table` has only the last field of each column, because 0.15 reads a single one.
    """
    preferred: dict[str, str] = {}
    if _exists(database, "parti_query_fields"):
        preferred.update(database.execute("SELECT id, fields FROM parti_query_fields"))
    found = []
    for table, kind, columns, table_id in database.execute(TABLES).fetchall():
        more = json.loads(preferred.get(table_id, "{}"))
        parsed = [Column(x, (*more.get(x, ()), last), of) for x, last, of in json.loads(columns)]
        found.append((table, kind, parsed))
    return found


def query_tables(database: sqlite3.Connection) -> list[QueryTable]:
    """Return the query tables that are complete, in the order of their names."""
    if not _exists(database, "parti_query_table"):
        return []
    return sorted(
        QueryTable(name, kind, [x.fields for x in columns])
        for name, kind, columns in definitions(database)
        if not name.startswith(DRAFT_PREFIX)
    )


def _exists(database: sqlite3.Connection, name: str) -> bool:
    return bool(database.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (name,)).fetchall())


def copy_changes(database: sqlite3.Connection) -> None:
    """Bring all query tables up to date, in the caller's transaction."""
    if not has_changes(database):
        return
    for name, kind, columns in definitions(database):
        with closing(database.execute(_CHANGED, (kind,))) as changed:
            while rows := next_page(changed, _PAGE_ROWS):
                copy_rows(database, name, kind, columns, rows)
    database.execute("DELETE FROM parti_changed")


def copy_rows(
    database: sqlite3.Connection,
    table: str,
    kind: str,
    columns: Sequence[Column],
    rows: Sequence[Any],
) -> list[Copied]:
    """Write keys, versions and data into a table, or delete the keys that have no data.

    Of a map, only the rows of its current generation are written, and a deletion removes only its
    own generation. So the late deletion of a cleared map's rows spares new entries.
    """
    of_map = map_of(kind)
    ids = EntryId._fields if of_map else ("key",)
    delete = f"DELETE FROM {quoted(table)} WHERE {' AND '.join(f'{x} = ?' for x in ids)}"
    values: list[object] = []
    copied: list[Copied] = []
    is_current = cache(lambda *generation: database.execute(_IS_CURRENT, generation).fetchall())
    for key, version, data in rows:
        name: Sequence[str] = entry_id(key) if of_map else (key,)
        if data is None:
            database.execute(delete, name)
        elif not of_map or is_current(of_map.kind, *name[::2]):
            read = read_columns(version, data, columns, of_map.name if of_map else "")
            of_state = (version - 1) % VERSION_MAX + 1
            values += (*name, of_state, *(value for value, _ in read))
            copied.append((of_state, [status for _, status in read]))
    names = [*ids[2:], "version", *(quoted(column.name) for column in columns)]
    _upsert(database, table, ids[:2], names, values)
    return copied


def _upsert(
    database: sqlite3.Connection,
    table: str,
    primary: Sequence[str],
    names: Sequence[str],
    values: Sequence[object],
) -> None:
    """Write rows, given as one list of values, with the primary key before the other columns."""
    old, new = (", ".join(f"{row}.{x}" for x in names) for row in ("t", "excluded"))
    keys, others, width = ", ".join(primary), ", ".join(names), len(primary) + len(names)
    for some in batched(values, _VARIABLES_MAX // width * width, strict=False):
        marks = ",".join([f"({','.join('?' * width)})"] * (len(some) // width))
        statement = f"""INSERT INTO {quoted(table)} AS t ({keys}, {others}) VALUES {marks}
            ON CONFLICT ({keys}) DO UPDATE SET ({others}) = ({new}) WHERE ({old}) IS NOT ({new})"""
        database.execute(statement, some)
