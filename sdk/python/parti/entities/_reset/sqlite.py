"""Empties a SQLite database while no other connection has it open.

With a write-ahead log, each connection holds a shared lock on the file until it closes, and a
worker of any release keeps one connection. So the exclusive lock is granted only without workers,
and one that starts meanwhile waits for it.
"""

# ruff: noqa: S608 - every name is quoted

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from parti.entities._reset.contents import COUNTS, EMPTIED, Contents, InUseError
from parti.entities.stores._columns import quoted
from parti.entities.stores._sqlite_tables import TABLES

LOCK_WAIT_S: Final = 1.0  # for a worker that is just exiting


def reset_file(path: str, *, dry_run: bool) -> Contents:
    """Empty parti's tables in a file, and return what they held."""
    file = Path(path).expanduser().absolute()
    if not file.is_file():
        raise FileNotFoundError(f"there is no database at {file}")
    with _alone(file) as database:
        contents, existing = _contents(database, file), _tables(database)
        if dry_run:
            return contents
        names = [name for name in EMPTIED if name in existing]
        if "parti_query_table" in existing:  # last, because deleting an entity notes a change
            names += [*(name for name, *_ in database.execute(TABLES)), "parti_changed"]
        for name in names:
            database.execute(f"DELETE FROM {quoted(name)}")
        database.execute("COMMIT")
    return contents


@contextmanager
def _alone(file: Path) -> Iterator[sqlite3.Connection]:
    """Yield the file's only connection, in a transaction that the caller may commit."""
    uri = f"{file.as_uri()}?mode=rw"
    with closing(sqlite3.connect(uri, timeout=LOCK_WAIT_S, autocommit=True, uri=True)) as database:
        try:
            database.execute("PRAGMA locking_mode = EXCLUSIVE").fetchall()
            database.execute("BEGIN EXCLUSIVE")
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY:
                raise
            raise InUseError(f"a worker or another program has {file} open") from None
        yield database


def _tables(database: sqlite3.Connection) -> set[str]:
    return {x for (x,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}


def _contents(database: sqlite3.Connection, file: Path) -> Contents:
    if "parti_entity" not in _tables(database):
        raise LookupError(f"{file} has no tables of entities")
    ((entities, due),) = database.execute(COUNTS)
    return Contents(str(file), entities, due)
