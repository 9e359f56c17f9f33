"""Reads the saved rows of receipts for all partitions of a worker, and caches recent ones."""

import asyncio
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from parti.entities import _limits as limits
from parti.entities._runtime.batcher import Batcher
from parti.entities._runtime.common import Common
from parti.entities._runtime.receipts import OVERHEAD_BYTES, ROWS
from parti.entities.stores import Fence, ReceiptPage, ReceiptRows, RowId
from parti.entities.stores._receipt_rows import BEFORE_ALL, related_partitions

_CACHE_OVERHEAD_BYTES: Final = 320  # for each row
# A larger row stays decoded after a repeat, because a replay repeats its other calls too.
_DECODED_BYTES_MIN: Final = 4 << 10

Answers = dict[bytes, bytes]  # the receipts of one row, by their ids
_Cached = tuple[bytes | Answers, int, int]  # a row, its expiry, and its memory
_Wanted = tuple[bytes, RowId, int]  # a row's key in the cache, its id, and its weight


@dataclass(slots=True, eq=False)
class _Scan:
    """The progress of reading one partition's rows, which several partitions may have written."""

    after: deque[RowId]  # the last row read, of each writer that may have more
    pages: deque[tuple[int, int, ReceiptPage]] = field(
        default_factory=deque
    )  # read, but not yet used


class SavedRows:
    """A worker's access to the saved rows of receipts, in bounded memory."""

    def __init__(self, common: Common, store: ReceiptRows, make_room: Callable[[], None]) -> None:
        self._make_room = make_room
        self.number_of = store.number_of
        self._common = common
        self._store = store
        self._cache = OrderedDict[bytes, _Cached]()  # oldest first
        self._cache_bytes = 0
        # Scans share their queries, because a worker may take hundreds of small partitions at once.
        self._pagers = itertools.cycle(
            Batcher[_Scan, None](common, self._read_page, lambda scan: len(scan.after))
            for _ in range(limits.RECEIPT_PAGES_MAX)
        )
        self._page_rows = limits.RECEIPT_PAGE_ROWS_MAX
        self._moduli = Batcher[None, list[int]](common, lambda _: store.moduli())
        self._reads = Batcher[_Wanted, dict[bytes, Answers]](
            common, self._read_rows, itemgetter(2), merges=True
        )

    async def answers(self, key: bytes, row: RowId, weight: int) -> Answers:
        """Return a row's answers, or none if it is missing. `weight` is its share of a batch."""
        if key in self._cache:
            return self._decoded(key, self._cache[key][0])
        return (await self._reads.ask((key, row, weight)))[key]

    async def scan(self, fence: Fence, use: Callable[[int, int, ReceiptPage], None]) -> None:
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

    def has_room(self, data: bytes) -> bool:
        """Return whether the cache can take this row without dropping another."""
        size_bytes = self._cache_bytes + len(data) + _CACHE_OVERHEAD_BYTES
        return size_bytes <= limits.RECEIPT_CACHE_BYTES_MAX

    def cache(self, key: bytes, row: bytes | Answers, until_ms: int, size_bytes: int) -> None:
        if key in self._cache:  # it is decoded now, or SQLite uses a deleted row's number again
            self._drop(key)
        self._cache[key] = (row, until_ms, size_bytes + _CACHE_OVERHEAD_BYTES)
        self._count(size_bytes + _CACHE_OVERHEAD_BYTES)
        while self._cache_bytes > limits.RECEIPT_CACHE_BYTES_MAX:
            self._drop(next(iter(self._cache)))

    def forget(self, now_ms: int) -> None:
        """Drop the oldest cached rows, as far as they have expired."""
        while self._cache and next(iter(self._cache.values()))[1] <= now_ms:
            self._drop(next(iter(self._cache)))

    async def _read_rows(self, wanted: Sequence[_Wanted]) -> dict[bytes, Answers]:
        ids = {key: row for key, row, _ in wanted}
        # The previous batch may have cached a row while its repeats waited for this one.
        rows = {key: self._cache[key][0] for key in ids if key in self._cache}
        missing = {row for key, row in ids.items() if key not in rows}
        read = await self._store.read([*missing]) if missing else {}
        rows |= {key: self._cache[key][0] for key in ids if key in self._cache}  # saved meanwhile
        return {x: self._decoded(x, rows.get(x) or read.get(row)) for x, row in ids.items()}

    def _decoded(self, key: bytes, row: bytes | Answers | None) -> Answers:
        if not isinstance(row, bytes):
            return row or {}
        receipts = ROWS.unpack(row)
        answers = {name: answer for name, answer, _ in reversed(receipts)}
        if len(row) >= _DECODED_BYTES_MIN:
            size_bytes = len(row) + len(receipts) * OVERHEAD_BYTES
            self.cache(key, answers, max(map(itemgetter(2), receipts)), size_bytes)
        return answers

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
        self._count(-self._cache.pop(key)[2])

    def _count(self, change_bytes: int) -> None:
        self._cache_bytes += change_bytes
        self._common.counts.receipt_bytes += change_bytes
