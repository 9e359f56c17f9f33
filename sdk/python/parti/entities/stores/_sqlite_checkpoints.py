"""Checkpoints for the versions of SQLite in which they race with the commits of other processes.

If a commit restarts the write-ahead log just after another connection's checkpoint has read its
header, those versions skip later commits and can corrupt the file. So the store turns automatic
checkpoints off, and makes its own while no connection can commit.
"""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 4 << 20  # about SQLite's own threshold of 1,000 pages


def has_race(version: tuple[int, int, int]) -> bool:
    """Return whether a version lacks the repair of 3.51.3, which two older branches also have."""
    return version < {(3, 44): (3, 44, 6), (3, 50): (3, 50, 7)}.get(version[:2], (3, 51, 3))


class Checkpoints:
    """Makes the checkpoints of one connection, in place of SQLite."""

    def __init__(self, database: sqlite3.Connection, path: Path) -> None:
        self._database, self._path = database, path
        self._log = Path(f"{path.resolve()}-wal")
        self._changes = database.total_changes
        # With this limit, the file is larger only while the log in it is.
        database.execute(f"PRAGMA journal_size_limit = {LOG_BYTES_MAX}").fetchall()
        database.execute("PRAGMA wal_autocheckpoint = 0").fetchall()

    def make_if_due(self) -> None:
        """Copy a long log into the file after a write, while a second connection locks writers out.

        A failure must not fail the commit before it. As with SQLite's own, the next write retries.
        """
        before, self._changes = self._changes, self._database.total_changes
        with suppress(OSError, sqlite3.OperationalError):
            if self._changes != before and self._log.stat().st_size > LOG_BYTES_MAX:
                with closing(sqlite3.connect(self._path, isolation_level=None)) as guard:
                    guard.execute("BEGIN IMMEDIATE")
                    self._database.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
