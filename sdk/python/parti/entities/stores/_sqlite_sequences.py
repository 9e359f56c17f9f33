"""Reads reminders and tells by name in SQLite; `_tell_sequences.py` describes a tell's name."""

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from typing import Final

from parti.entities.stores._interface import Due, Span
from parti.entities.stores._pages import PAGE_BYTES, next_page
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
_PENDING: Final = """
SELECT kind, key, name, at_ms, bucket, hash_high, hash_low, call FROM parti_due
WHERE kind = ? AND (key, name) > (?, ?) ORDER BY key, name
"""
_SPAN: Final = """
SELECT name, at_ms, length(call), CASE WHEN length(call) <= :bytes_max THEN call END,
    bucket, hash_high, hash_low
FROM parti_due WHERE kind = :kind AND key = :key AND name >= :first
    AND name <= coalesce(:last, (SELECT max(name) FROM parti_due WHERE kind = :kind AND key = :key))
ORDER BY name LIMIT :rows_max
"""


def pending(
    database: sqlite3.Connection, kind: str, after: tuple[str, str], limit: int
) -> list[Due]:
    """Return a page of a kind's rows."""
    with closing(database.execute(_PENDING, (kind, *after))) as found:
        return [Due._make((*x[:4], x[-1], *x[4:-1])) for x in next_page(found, limit)]


def read_spans(database: sqlite3.Connection, spans: Sequence[Span]) -> list[list[Due]]:
    """Return the rows of each span, with the calls that fit."""
    found: list[list[Due]] = []
    total_bytes = 0
    for span in spans:
        rows, free_bytes = [], span.bytes_max if total_bytes < PAGE_BYTES else 0
        values = span._asdict() | {"bytes_max": free_bytes}
        for name, at_ms, size_bytes, call, *place in database.execute(_SPAN, values):
            free_bytes -= size_bytes
            fits = free_bytes >= 0 and total_bytes < PAGE_BYTES
            total_bytes += size_bytes * fits
            rows.append(Due(span.kind, span.key, name, at_ms, call if fits else b"", *place))
        found.append(rows)
    return found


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
