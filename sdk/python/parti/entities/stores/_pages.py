"""Cuts the result of a query to a page, which ends with the row that reaches `PAGE_BYTES`.

A limit of rows alone would let a page of large states take hundreds of megabytes.
"""

from collections.abc import Iterable
from typing import Any, Final

PAGE_BYTES: Final = 4 << 20


def next_page(cursor: Iterable[Any], rows_max: int) -> list[Any]:
    """Read a page from a cursor of SQLite. The last column of each row is its data, or None."""
    rows, size_bytes = [], 0
    for row in cursor:
        rows.append(row)
        size_bytes += len(row[-1] or b"")
        if size_bytes >= PAGE_BYTES or len(rows) == rows_max:
            break
    return rows


def page_query(columns: str, query: str, data: str, order: str) -> str:
    """Return a query for PostgreSQL that selects a page of another one, which has this `order`.

    The server knows the length of a large value without reading it.
    """
    return f"""SELECT {columns} FROM (
        SELECT *, sum(length({data})) OVER (
            ORDER BY {order} ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
        FROM ({query}) AS found) AS sized
    WHERE coalesce(bytes_before, 0) < {PAGE_BYTES} ORDER BY {order}"""  # noqa: S608 - constants
