"""Reads the saved rows of receipts for all partitions of a worker, and caches the newest."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final

from parti.entities import _limits as limits
from parti.entities._runtime.common import Batcher, Common
from parti.entities.stores import Fence
from parti.entities.stores._receipt_rows import BEFORE_ALL, ReceiptRows, RowId, related_partitions

_CACHE_OVERHEAD_BYTES: Final = 320  # for each row
Page = Sequence[tuple[int, bytes]]


class SavedRows:
    """A worker's access to the rows of a built-in store, in bounded memory."""

    def __init__(self, common: Common, store: ReceiptRows, make_room: Callable[[], None]) -> None:
        self._make_room = make_room
        self.number_of = store.number_of
        self._common = common
        self._store = store
        self._cache = OrderedDict[bytes, tuple[bytes, int]]()  # rows and expiries, oldest first
        self._cache_bytes = 0
        self._pages = asyncio.Semaphore(limits.RECEIPT_PAGES_MAX)
        self._moduli = Batcher[None, list[int]](common, lambda _: store.moduli())
        self._reads = Batcher[tuple[RowId, int], dict[RowId, bytes]](
            common, lambda wanted: store.read([*dict(wanted)]), lambda one: one[1]
        )

    async def read(self, row: RowId, weight: int) -> bytes | None:
        """Return a row if it exists. It counts as `weight` items of its batch."""
        return (await self._reads.ask((row, weight))).get(row)

    async def scan(self, fence: Fence, now_ms: int, use: Callable[[int, int, Page], None]) -> None:
        """Pass on each page of a partition's rows, after the modulus and partition that wrote it.

        The fence is set, so no row with this partition's keys is added between two pages.
        """
        for source in related_partitions(fence, await self._moduli.ask(None)):
            after, rows_max, is_full = BEFORE_ALL, limits.RECEIPT_PAGE_ROWS_MAX, True
            while is_full and (
                page := await self._common.ask(self._page((*source, after), now_ms, rows_max))
            ):
                use(*source, page)
                self._make_room()
                size_bytes = sum(len(data) for _, data in page)
                is_full = len(page) == rows_max or size_bytes >= limits.RECEIPT_PAGE_BYTES
                # The database also visits the rows that it leaves out because of their size.
                after, rows_max = page[-1][0], min(2 * len(page), limits.RECEIPT_PAGE_ROWS_MAX)
                del page  # or each waiting partition would keep one

    def cached(self, key: bytes) -> bytes | None:
        return self._cache[key][0] if key in self._cache else None

    def cache(self, key: bytes, data: bytes, until_ms: int) -> None:
        if key in self._cache:  # SQLite uses the number of a deleted row again
            self._drop(key)
        self._cache[key] = (data, until_ms)
        self._count(len(data) + _CACHE_OVERHEAD_BYTES)
        while self._cache_bytes > limits.RECEIPT_CACHE_BYTES_MAX:
            self._drop(next(iter(self._cache)))

    def forget(self, now_ms: int) -> None:
        """Drop the oldest cached rows, as far as they have expired."""
        while self._cache and next(iter(self._cache.values()))[1] <= now_ms:
            self._drop(next(iter(self._cache)))

    async def _page(self, after: RowId, now_ms: int, rows_max: int) -> Page:
        async with self._pages:
            return await self._store.page(after, now_ms, rows_max, limits.RECEIPT_PAGE_BYTES)

    def _drop(self, key: bytes) -> None:
        self._count(-len(self._cache.pop(key)[0]) - _CACHE_OVERHEAD_BYTES)

    def _count(self, change_bytes: int) -> None:
        self._cache_bytes += change_bytes
        self._common.counts.receipt_bytes += change_bytes
