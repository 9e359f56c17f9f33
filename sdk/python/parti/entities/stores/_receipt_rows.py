"""How the built-in stores read single rows of receipts, so that answers need not stay in memory."""

import math
from collections.abc import Iterable, Sequence
from typing import Final, Protocol

from parti.entities.stores._interface import Fence, Store

RowId = tuple[int, int, int]  # the modulus and partition that wrote a row, and its number
# Rows, each with the index of its partition in the query, its number, and its data.
Page = Sequence[tuple[int, int, bytes]]
BEFORE_ALL: Final = -(1 << 63)  # is below every row's number


class ReceiptRows(Protocol):
    """The numbered rows of a store's receipts."""

    def number_of(self, fence: Fence) -> int:
        """Return the number of the row that a partition's last commit has saved with this fence."""
        ...

    async def moduli(self) -> list[int]:
        """Return the moduli that have rows. There are several after a split or an adoption."""
        ...

    async def page(
        self, after: Sequence[RowId], now_ms: int, rows_max: int, bytes_max: int
    ) -> Page:
        """Return the unexpired rows that follow these, until they reach either limit.

        One partition's rows come after the other's, in the order of their numbers.
        """
        ...

    async def read(self, ids: Sequence[RowId]) -> dict[RowId, bytes]:
        """Return those of these rows that exist."""
        ...


def receipt_rows_of(store: Store) -> ReceiptRows | None:
    """Return the rows of a built-in store, or None for any other store.

    A store that wraps, extends or patches a built-in one may encrypt its receipts, or save them
    elsewhere. So an inherited or forwarded method does not count.
    """
    method = vars(type(store)).get("_built_in_rows")
    if method is None or vars(store).keys() & {"commit", "receipts"}:
        return None
    rows: ReceiptRows | None = method(store)
    return rows


def related_partitions(fence: Fence, moduli: Iterable[int]) -> Iterable[tuple[int, int]]:
    """Yield the modulus and number of each partition that shares keys with that of the fence."""
    for modulus in moduli:
        step = math.gcd(modulus, fence.modulus)
        for partition in range(fence.partition % step, modulus, step):
            yield modulus, partition
