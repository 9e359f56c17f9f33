"""Reads the saved rows of receipts for all partitions of a worker, and caches recent ones."""

from __future__ import annotations

import asyncio
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from parti.entities import _limits as limits
from parti.entities._runtime.common import Batcher, Common
from parti.entities.stores import Fence
from parti.entities.stores._receipt_rows import (
    BEFORE_ALL,
    Page,
    ReceiptRows,
    RowId,
    related_partitions,
)

_CACHE_OVERHEAD_BYTES: Final = 320  # for each row


@dataclass(slots=True, eq=False)
class _Scan:
    """The progress of reading one partition's rows, which several partitions may have written."""

    after: deque[RowId]  # the last row read, of each writer that may have more
    pages: deque[tuple[int, int, Page]] = field(default_factory=deque)  # read, but not yet used


class SavedRows:
    """A worker's access to the rows of a built-in store, in bounded memory."""

    def __init__(self, common: Common, store: ReceiptRows, make_room: Callable[[], None]) -> None:
        self._make_room = make_room
        self.number_of = store.number_of
        self._common = common
        self._store = store
        self._cache = OrderedDict[bytes, tuple[bytes, int]]()  # rows and expiries, oldest first
        self._cache_bytes = 0
        # Scans share their queries, because a worker may take hundreds of small partitions at once.
        self._pagers = itertools.cycle(
            Batcher[_Scan, None](common, self._read_page, lambda scan: len(scan.after))
            for _ in range(limits.RECEIPT_PAGES_MAX)
        )
        self._page_rows = limits.RECEIPT_PAGE_ROWS_MAX
        self._moduli = Batcher[None, list[int]](common, lambda _: store.moduli())
        self._reads = Batcher[tuple[RowId, int], dict[RowId, bytes]](
            common, lambda wanted: store.read([*dict(wanted)]), lambda one: one[1]
        )

    async def read(self, row: RowId, weight: int) -> bytes | None:
        """Return a row if it exists. It counts as `weight` items of its batch."""
        return (await self._reads.ask((row, weight))).get(row)

    async def scan(self, fence: Fence, use: Callable[[int, int, Page], None]) -> None:
        """Pass on each page of a partition's rows, after the modulus and partition that wrote it.

        The fence is set, so no row with this partition's keys is added between two pages.
        """
        writers = related_partitions(fence, await self._moduli.ask(None))
        scan, pager = _Scan(deque((*one, BEFORE_ALL) for one in writers)), next(self._pagers)
        while scan.after:
            await pager.ask(scan)
            if scan.pages:
                while scan.pages:
                    use(*scan.pages.popleft())
                self._make_room()
                await asyncio.sleep(0)  # so that the scans which got no rows go first next time

    def cached(self, key: bytes) -> bytes | None:
        return self._cache[key][0] if key in self._cache else None

    def has_room(self, data: bytes) -> bool:
        """Return whether the cache can take this row without dropping another."""
        size_bytes = self._cache_bytes + len(data) + _CACHE_OVERHEAD_BYTES
        return size_bytes <= limits.RECEIPT_CACHE_BYTES_MAX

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

    async def _read_page(self, scans: Sequence[_Scan]) -> None:
        """Read one page, give each scan its part, and advance those that the page has reached."""
        wanted = [(x, y) for x in scans for y in itertools.islice(x.after, limits.BATCH_ITEMS_MAX)]
        rows_max = min(self._page_rows, limits.RECEIPT_PAGE_ROWS_MAX)
        rows = await self._store.page(
            [row for _, row in wanted], self._common.now_ms(), rows_max, limits.RECEIPT_PAGE_BYTES
        )
        for index, page in itertools.groupby(rows, itemgetter(0)):
            scan, (modulus, partition, _) = wanted[index]
            scan.pages.append((modulus, partition, [*page]))
        size_bytes = sum(len(data) for _, _, data in rows)
        is_full = len(rows) == rows_max or size_bytes >= limits.RECEIPT_PAGE_BYTES
        ended = rows[-1][0] if is_full else len(wanted)
        for scan, _ in wanted[:ended]:
            scan.after.popleft()
        if is_full:
            scan, (modulus, partition, _) = wanted[ended]
            scan.after[0] = (modulus, partition, rows[-1][1])
            self._page_rows = 2 * len(rows)  # the database also visits rows that are too large

    def _drop(self, key: bytes) -> None:
        self._count(-len(self._cache.pop(key)[0]) - _CACHE_OVERHEAD_BYTES)

    def _count(self, change_bytes: int) -> None:
        self._cache_bytes += change_bytes
        self._common.counts.receipt_bytes += change_bytes
