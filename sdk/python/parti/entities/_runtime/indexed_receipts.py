"""Remembers a partition's calls by an index, and leaves their saved answers in the database.

The index has the whole 128-bit hash that identifies a call. So a worker knows without a query
whether a call has run, and only the answer of a repeat waits for the database. With a shorter
fingerprint, a call would have to hold its entity's lock during that query, and reads would pass the
turns behind it, against G4.
"""

import functools
import struct
from collections.abc import Sequence
from typing import Any, Final

from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.packed_table import KEY_BYTES, PackedTable
from parti.entities._runtime.receipts import (
    OVERHEAD_BYTES,
    ROWS,
    SLOT_MS,
    First,
    Receipt,
    arguments_id,
)
from parti.entities._runtime.saved_rows import SavedRows
from parti.entities.stores import Fence, Write

_ID_BYTES: Final = 8 + KEY_BYTES
_PLACE: Final = struct.Struct("<HHqB")  # a row's modulus less 1, partition, number and weight
_WEIGHT_MAX: Final = 255
_RECORD_BYTES: Final = 40  # with its share of a bucket


class IndexedReceipts:
    """The receipts of one partition."""

    def __init__(self, common: Common, fence: Fence, rows: SavedRows) -> None:
        # The receipts without an answer, by which the entity host counts crashes, and their slots.
        self.markers: dict[bytes, int] = {}
        self._common = common
        self._fence = fence
        self._rows = rows
        # Begins the keys in the cache, whose rows from an earlier take a restore may have undone.
        self._take = fence.token.to_bytes(8)
        self._unsaved: dict[bytes, bytes] = {}
        self._places = PackedTable()
        # The ids that are kept longer for a repeat whose read failed, with places and expiries.
        self._awaited: dict[bytes, tuple[bytes, int]] = {}
        self._index_bytes = 0
        self._absent = b""  # the id that was missed last, which a turn looks up twice

    async def load(self, now_ms: int) -> None:
        """Index the receipts of earlier owners, or raise DatabaseUnavailableError."""
        await self._rows.scan(self._fence, functools.partial(self._restore_page, now_ms))

    def first(self, name: bytes) -> First | None:
        """Return the turn that has run under this id, if any. It may not be saved yet."""
        if name == self._absent:
            return None
        if answer := self._unsaved.get(name):
            return First(answer, self._unsaved.get(arguments_id(name), b""))
        if name and (found := self._places.get(_key(name)) or self._awaited.get(name)):
            return First(read=functools.partial(self._read, name, *found))
        self._absent = name
        return None

    def saving(self, receipts: Sequence[Receipt]) -> None:
        """Add the receipts of an effect that waits for its commit."""
        self._absent = b""
        for name, answer, until_ms in receipts:
            if answer:
                self._unsaved.setdefault(name, answer)
            else:
                self.markers.setdefault(name, until_ms // SLOT_MS)

    def saved(self, write: Write, receipts: list[Receipt]) -> None:
        """Note that a write has saved these receipts."""
        fence, data = write.fence, write.receipts
        place = _place(fence.modulus, fence.partition, self._rows.number_of(fence), data)
        self._index(receipts, place)
        for name, _, _ in receipts:
            self._unsaved.pop(name, None)
        self._rows.cache(self._take + place, data, write.receipts_until_ms, len(data))
        self._count()

    def forget(self, now_ms: int) -> None:
        """Forget the receipts that have expired."""
        slot = now_ms // SLOT_MS
        self.markers = {name: until for name, until in self.markers.items() if until >= slot}
        self._places.expire(slot)
        self._awaited = {name: one for name, one in self._awaited.items() if one[1] >= slot}
        self._count()

    def clear(self) -> None:
        self.markers.clear()
        self._places = PackedTable()
        self._unsaved.clear()
        self._count()

    def _restore_page(self, now_ms: int, modulus: int, partition: int, page: Sequence[Any]) -> None:
        if is_own := modulus == self._fence.modulus:
            self._places.reserve(len(page))
        for row in page:  # a store's rows need not be tuples, nor its data `bytes`
            number, data = int(row[1]), bytes(row[2])
            receipts = ROWS.unpack(data)
            if is_own or (receipts := [one for one in receipts if self._holds(one[0])]):
                place = _place(modulus, partition, number, data)
                self._index(receipts, place, now_ms)
                if receipts and self._rows.has_room(data):  # so that repeats survive an outage
                    until_ms = max(one[2] for one in receipts)
                    self._rows.cache(self._take + place, data, until_ms, len(data))
        self._count()

    def _index(self, receipts: list[Receipt], place: bytes, now_ms: int | None = None) -> None:
        for name, answer, until_ms in receipts:
            if now_ms is not None and until_ms <= now_ms:
                continue
            if len(name) == _ID_BYTES:
                self._places.add(_key(name), place, until_ms // SLOT_MS)
            elif not answer:  # the hash of a turn's arguments stays in the row
                self.markers.setdefault(name, until_ms // SLOT_MS)

    async def _read(self, name: bytes, place: bytes, expiry: int, deadline_ms: int) -> First | None:
        modulus, partition, number, weight = _PLACE.unpack(place)
        row = (modulus + 1, partition, number)
        try:
            answers = await self._rows.answers(self._take + place, row, weight + 1)
        except DatabaseUnavailableError:
            # The caller tries again until its deadline, and must not find the id expired.
            slot = (deadline_ms + limits.CLOCKS_APART_MS_MAX) // SLOT_MS
            if slot > self._awaited.get(name, (place, expiry))[1]:
                self._awaited[name] = (place, slot)
            raise
        if name not in answers:
            return None
        return First(answers[name], answers.get(arguments_id(name), b""))

    def _holds(self, name: bytes) -> bool:
        return int.from_bytes(name[:8]) % self._fence.modulus == self._fence.partition

    def _count(self) -> None:
        size_bytes = self._places.count * _RECORD_BYTES + len(self.markers) * OVERHEAD_BYTES
        self._common.counts.receipt_bytes += size_bytes - self._index_bytes
        self._index_bytes = size_bytes


def _key(name: bytes) -> bytes:
    """Return the part of an id that is indexed. This hash covers the entity's key too."""
    return name[8:_ID_BYTES]


def _place(modulus: int, partition: int, number: int, data: bytes) -> bytes:
    weight = len(data) // limits.RECEIPT_WEIGHT_BYTES
    return _PLACE.pack(modulus - 1, partition, number, min(_WEIGHT_MAX, weight))
