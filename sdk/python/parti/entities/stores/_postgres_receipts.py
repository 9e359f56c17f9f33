"""The rows of receipts in PostgreSQL. A row's number is the token of its commit.

The statements need no new routine, so they also serve a role that may not install any. Each calls
`parti_identity`, which rejects a standby: its missing rows would look like calls that never ran.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from parti.entities.stores._interface import Fence, ReceiptPage, RowId

_MODULI: Final = """
WITH RECURSIVE seen (number) AS (
    SELECT min(modulus) FROM {0}.parti_receipt UNION ALL
    SELECT (SELECT min(modulus) FROM {0}.parti_receipt WHERE modulus > number)
    FROM seen WHERE number NOTNULL)
SELECT number FROM seen
WHERE number NOTNULL AND (SELECT coalesce({0}.parti_identity($1), '')) NOTNULL
"""
# `+ 0` hides the index on time. With a limit that it cannot see, the planner reads the primary key
# in order, and does not sort the rest of the partition for each page. Arrays cost less than rows.
_PAGE: Final = """
SELECT array_agg(n - 1), array_agg(token), array_agg(data) FROM (
    SELECT n, token, data,
        sum(octet_length(data)) OVER (ORDER BY n ROWS UNBOUNDED PRECEDING) AS total
    FROM unnest($2::int[], $3::int[], $4::bigint[]) WITH ORDINALITY AS u (m, p, t, n), LATERAL (
        SELECT token, data FROM {0}.parti_receipt
        WHERE modulus = m AND partition = p AND token > t AND until_ms + 0 > $5
        ORDER BY token LIMIT (SELECT $6::int)) AS own
    ORDER BY n LIMIT (SELECT $6::int)) AS page
WHERE total - octet_length(data) < $7 AND (SELECT coalesce({0}.parti_identity($1), '')) NOTNULL
"""
_READ: Final = """
SELECT m, p, t, data FROM unnest($2::int[], $3::int[], $4::bigint[]) AS u (m, p, t), LATERAL (
    SELECT data FROM {0}.parti_receipt WHERE modulus = m AND partition = p AND token = t
    LIMIT 1) AS hit
WHERE (SELECT coalesce({0}.parti_identity($1), '')) NOTNULL
"""


class PostgresRows:
    """Implements `ReceiptRows`. `fetch` must plan each statement anew, because a plan that was
    made for an empty table reads all rows.
    """

    def __init__(self, fetch: Callable[..., Awaitable[Any]]) -> None:
        self._fetch = fetch

    def number_of(self, fence: Fence) -> int:
        return fence.token

    async def moduli(self) -> list[int]:
        return [modulus for (modulus,) in await self._fetch(_MODULI)]

    async def page(
        self, after: Sequence[RowId], now_ms: int, rows_max: int, bytes_max: int
    ) -> ReceiptPage:
        (columns,) = await self._fetch(
            _PAGE, *zip(*after, strict=True), now_ms, rows_max, bytes_max
        )
        return [*zip(*(column or () for column in columns), strict=True)]

    async def read(self, ids: Sequence[RowId]) -> dict[RowId, bytes]:
        return {row[:3]: row[3] for row in await self._fetch(_READ, *zip(*ids, strict=True))}
