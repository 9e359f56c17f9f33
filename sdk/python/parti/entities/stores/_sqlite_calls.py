"""Deletes kept calls in SQLite. A row that is written later has a higher rowid."""

import sqlite3
from typing import Final

from parti.entities.stores import _kept_calls

KEPT: Final = """
SELECT id, answer, digest FROM ({})
CROSS JOIN parti_call AS c ON id = column1 AND until_ms > column2
WHERE c.rowid > coalesce((SELECT rowid FROM parti_call WHERE id = substr(c.id, 1, 16)), 0)
"""
_OF_OWNER: Final = "SELECT rowid FROM parti_call WHERE id > ? AND id <= ? AND +rowid < ? LIMIT ?"
_EXPIRED: Final = "SELECT rowid FROM parti_call WHERE until_ms >= 0 AND until_ms < ? LIMIT ?"
_DELETE: Final = "DELETE FROM parti_call WHERE rowid IN ({})"
_TOMBSTONE: Final = "SELECT id, rowid FROM parti_call WHERE until_ms < 0 LIMIT 1"
_PRUNED_MAX: Final = 50_000
_ALL_ROWS: Final = 1 << 62


def keeps_any(database: sqlite3.Connection, owner: bytes, before: int = _ALL_ROWS) -> bool:
    """Return whether an entity has a call with a lower rowid."""
    return bool(database.execute(_OF_OWNER, (owner, _last_id(owner), before, 1)).fetchall())


def erase_calls(database: sqlite3.Connection, owner: bytes) -> None:
    """Delete an entity's calls, or some of them and add a tombstone."""
    if not _forget(database, owner, _ALL_ROWS, _kept_calls.ERASED_CALLS_MAX):
        database.execute("REPLACE INTO parti_call VALUES (?, -1, x'', x'')", (owner,))


def prune_calls(database: sqlite3.Connection, before_ms: int) -> None:
    """Delete some calls that have expired, and some that a tombstone covers."""
    database.execute(_DELETE.format(_EXPIRED), (before_ms, _PRUNED_MAX))
    for owner, number in database.execute(_TOMBSTONE).fetchall():
        if _forget(database, owner, number, _PRUNED_MAX):
            database.execute("DELETE FROM parti_call WHERE id = ? AND rowid = ?", (owner, number))


def _forget(database: sqlite3.Connection, owner: bytes, before: int, most: int) -> bool:
    """Delete some of an entity's calls with a lower rowid, and return whether none is left."""
    database.execute(_DELETE.format(_OF_OWNER), (owner, _last_id(owner), before, most))
    return not keeps_any(database, owner, before)


def _last_id(owner: bytes) -> bytes:
    return owner + b"\xff" * 16
