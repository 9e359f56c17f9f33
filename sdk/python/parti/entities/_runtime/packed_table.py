"""A hash table for millions of small records that expire, without a Python object for each.

A bucket is a `bytearray` of records. The table grows by linear hashing, which splits one bucket at
a time, so no insertion pauses the event loop.
"""

import struct
import sys
from typing import Final

KEY_BYTES: Final = 16
VALUE_BYTES: Final = 13
_EXPIRY_MAX: Final = (1 << 32) - 1  # a record with this expiry stays

_RECORD: Final = struct.Struct(f"<{KEY_BYTES}s{VALUE_BYTES}sI")
_WHOLE: Final = struct.Struct(f"{_RECORD.size}s")
_EXPIRY: Final = struct.Struct(f"<{KEY_BYTES + VALUE_BYTES}xI")
# A sweep checks so many records for each one added since the last sweep. Under a steady load, about
# an eighth of the records have then expired. It covers between a 32nd and a quarter of the table.
_SWEPT_PER_ADDED: Final = 4
_SWEEPS_MIN: Final = 4
_SWEEPS_MAX: Final = 32


class PackedTable:
    """Maps keys of `KEY_BYTES` to values of `VALUE_BYTES`. Times are in the caller's unit."""

    def __init__(self, bucket_records: int = 48) -> None:
        self._bucket_records = bucket_records  # on average
        self._now = 0
        self._clear()

    def _clear(self) -> None:
        self.count = 0  # includes the expired records that are not freed yet
        self._buckets = [bytearray()]
        self._mask = 0  # the bits of a hash that choose its bucket
        self._latest = 0  # expiry
        self._swept = 0  # the bucket at which the last sweep ended
        self._swept_count = sys.maxsize  # so that filling the table causes no long sweep

    def get(self, key: bytes) -> tuple[bytes, int] | None:
        """Return the value and expiry of a key's first record that has not expired."""
        bucket = self._bucket(key)
        at = bucket.find(key)
        while at >= 0:
            if at % _RECORD.size == 0:
                _, value, expiry = _RECORD.unpack_from(bucket, at)
                if expiry >= self._now:
                    return value, expiry
            at = bucket.find(key, at + 1)
        return None

    def add(self, key: bytes, value: bytes, expiry: int) -> None:
        """Add a record, behind any others of its key."""
        if not 0 <= expiry <= self._latest:
            self._latest = expiry = expiry if 0 <= expiry < _EXPIRY_MAX else _EXPIRY_MAX
        self._bucket(key).extend(_RECORD.pack(key, value, expiry))
        self.count += 1
        if self.count > len(self._buckets) * self._bucket_records:
            self._split()

    def reserve(self, count: int) -> None:
        """Grow for so many further records, so that they need not be moved afterwards."""
        while self.count + count > len(self._buckets) * self._bucket_records:
            self._split()

    def expire(self, now: int) -> None:
        """Hide the records whose expiry is before this time, and free some of them."""
        self._now = min(now, _EXPIRY_MAX)
        if self._latest < self._now:
            self._clear()
            return
        size = len(self._buckets)
        wanted = (self.count - self._swept_count) * _SWEPT_PER_ADDED // self._bucket_records
        for _ in range(1 + min(max(wanted, size // _SWEEPS_MAX), size // _SWEEPS_MIN)):
            self._swept = (self._swept + 1) % size
            self._sweep(self._swept)
        self._swept_count = self.count

    def _bucket(self, key: bytes) -> bytearray:
        number = hash(key) & self._mask
        return self._buckets[number if number < len(self._buckets) else number & self._mask >> 1]

    def _split(self) -> None:
        new = len(self._buckets)
        mask = self._mask = (1 << new.bit_length()) - 1
        old = new & mask >> 1
        halves: tuple[list[bytes], list[bytes]] = ([], [])
        for (record,) in _WHOLE.iter_unpack(self._buckets[old]):
            halves[hash(record[:KEY_BYTES]) & mask == new].append(record)
        self._buckets[old] = bytearray().join(halves[0])
        self._buckets.append(bytearray().join(halves[1]))

    def _sweep(self, number: int) -> None:
        bucket, now = self._buckets[number], self._now
        pairs = zip(_WHOLE.iter_unpack(bucket), _EXPIRY.iter_unpack(bucket), strict=True)
        kept = [record for (record,), (expiry,) in pairs if expiry >= now]
        if freed := len(bucket) // _RECORD.size - len(kept):
            self.count -= freed
            self._buckets[number] = bytearray().join(kept)
