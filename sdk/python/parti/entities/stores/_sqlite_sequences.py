"""Reads the sequences of tells in SQLite; `_tell_sequences.py` describes their names."""

import sqlite3
from collections.abc import Sequence
from typing import Final

from parti.entities.stores._interface import Due
from parti.entities.stores._tell_sequences import FIRST_MS

# A column with the preceding stored tell of a row's sequence, or "". It is NULL for any other row.
BEFORE: Final = """CASE WHEN name GLOB '~~*' THEN coalesce((
    SELECT e.name FROM parti_due AS e WHERE e.kind = parti_due.kind AND e.key = parti_due.key
        AND e.name < parti_due.name AND e.name > CASE substr(parti_due.name, 41)
            WHEN '000000000000' THEN substr(parti_due.name, 1, 18)
            ELSE substr(parti_due.name, 1, 28) || substr(parti_due.name, 41) END
    ORDER BY e.name DESC LIMIT 1), '') END"""
_BLOCKED: Final = """
WITH RECURSIVE sequences (place, count) AS (
    SELECT (SELECT rowid FROM parti_due WHERE bucket = :bucket AND at_ms = 1
        AND name > CASE :after WHEN '' THEN '' ELSE substr(:after, 1, 18) || '~' END
        ORDER BY name LIMIT 1), 1
    UNION ALL SELECT (SELECT rowid FROM parti_due WHERE bucket = :bucket AND at_ms = 1
        AND name > substr(p.name, 1, 18) || '~' ORDER BY name LIMIT 1), count + 1
    FROM sequences CROSS JOIN parti_due AS p ON p.rowid = place WHERE count < :limit)
SELECT h.kind, h.key, h.name, h.at_ms, x'', h.bucket, h.hash_high, h.hash_low
FROM sequences CROSS JOIN parti_due AS p ON p.rowid = place CROSS JOIN parti_due AS h ON h.rowid = (
    SELECT rowid FROM parti_due WHERE kind = p.kind AND key = p.key
        AND name >= substr(p.name, 1, 18) ORDER BY name LIMIT 1)
"""
# The rows that no poll finds, although they are not parked tells.
_TOO_EARLY: Final = """
SELECT kind, key, name FROM parti_due WHERE bucket = :bucket AND at_ms = 0
UNION ALL SELECT kind, key, name FROM parti_due WHERE bucket = :bucket AND at_ms = 1 AND name < '~~'
UNION ALL SELECT kind, key, name FROM parti_due WHERE bucket = :bucket AND at_ms = 1
    AND name > '~~~'
"""
_WAKE: Final = """
UPDATE parti_due SET at_ms = 2 WHERE kind = ? AND key = ? AND name = ? AND at_ms < 2
"""


def blocked_sequences(
    database: sqlite3.Connection, after: Sequence[tuple[int, str]], limit: int
) -> list[Due]:
    """Return the first row of the next sequences that have parked tells.

    Wake a first row that is parked itself, and any other row with a time below 2.
    """
    heads: list[Due] = []
    for bucket, name in after:
        values = {"bucket": bucket, "after": name, "limit": limit}
        database.executemany(_WAKE, database.execute(_TOO_EARLY, values).fetchall())
        heads.extend(map(Due._make, database.execute(_BLOCKED, values)))
    database.executemany(_WAKE, [row[:3] for row in heads if row.at_ms < FIRST_MS])
    return heads
