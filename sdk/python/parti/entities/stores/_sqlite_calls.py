"""Deletes kept calls and receipts in SQLite. A row that is written later has a higher rowid."""

import sqlite3
from collections.abc import Iterable
from contextlib import closing
from typing import Any, Final, NamedTuple

from parti.entities.stores import _kept_calls

KEPT: Final = """
SELECT id, answer, digest FROM ({})
CROSS JOIN parti_call AS c ON id = column1 AND until_ms > column2
WHERE c.rowid > coalesce((SELECT rowid FROM parti_call WHERE id = substr(c.id, 1, 16)), 0)
"""
_OF_OWNER: Final = """
SELECT rowid, length(answer), id FROM parti_call WHERE id > ? AND id <= ? ORDER BY id
"""
_EXPIRED: Final = "SELECT rowid, length({1}) FROM {0} WHERE until_ms >= 0 AND until_ms < ?"
_TOMBSTONES: Final = "SELECT rowid, id, digest FROM parti_call WHERE until_ms < 0 LIMIT ?"


def keeps_any(database: sqlite3.Connection, owner: bytes) -> bool:
    """Return whether an entity has a call."""
    return _batch(database, _OF_OWNER, (owner, _last_id(owner)), 0).has_more


def erase_calls(database: sqlite3.Connection, owners: Iterable[bytes]) -> None:
    """Delete the calls of entities, or some of them and add tombstones."""
    most = _kept_calls.ERASED_CALLS_MAX
    for owner in owners:
        rows, most, has_more = _batch(database, _OF_OWNER, (owner, _last_id(owner)), most)
        _delete(database, "parti_call", rows)
        if has_more:
            database.execute("REPLACE INTO parti_call VALUES (?, -1, x'', x'')", (owner,))


def prune_batch(database: sqlite3.Connection, before_ms: int) -> bool:
    """Delete some expired answers, and some that a tombstone covers; return whether more remain."""
    more, most = False, _kept_calls.PRUNED_ROWS_MAX
    for table, data in (("parti_receipt", "data"), ("parti_call", "answer")):
        expired = _batch(database, _EXPIRED.format(table, data), (before_ms,), most)
        _delete(database, table, expired.rows)
        more |= expired.has_more
    tombstones = database.execute(_TOMBSTONES, (_kept_calls.TOMBSTONES_MAX,)).fetchall()
    for number, owner, done in tombstones:
        rows, most, has_more = _batch(database, _OF_OWNER, (done or owner, _last_id(owner)), most)
        _delete(database, "parti_call", [row for row in rows if row[0] < number])
        if not has_more:
            _delete(database, "parti_call", [(number,)])
        elif rows:
            advance = "UPDATE parti_call SET digest = ? WHERE rowid = ?"
            database.execute(advance, (rows[-1][2], number))
    return more or bool(tombstones)


class _Batch(NamedTuple):
    rows: list[Any]
    left: int  # of the limit
    has_more: bool


def _batch(database: sqlite3.Connection, query: str, values: Any, most: int) -> _Batch:
    """Read the first rows of a query, whose columns begin with a rowid and a size."""
    rows: list[Any] = []
    with closing(database.execute(query, values)) as found:
        for row in found:
            if most <= 0:
                return _Batch(rows, most, has_more=True)
            rows.append(row)
            most -= 1 + row[1] // _kept_calls.CHUNK_BYTES
    return _Batch(rows, most, has_more=False)


def _delete(database: sqlite3.Connection, table: str, rows: list[Any]) -> None:
    if rows:  # in one statement, because the thread must reacquire the GIL after each
        statement = f"DELETE FROM {table} WHERE rowid IN (SELECT value FROM json_each(?))"  # noqa: S608 - a constant
        database.execute(statement, (str([row[0] for row in rows]),))


def _last_id(owner: bytes) -> bytes:
    return owner + b"\xff" * 16
