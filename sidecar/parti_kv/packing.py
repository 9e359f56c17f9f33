"""Pack and read compact binary values and columns, with bounds checks.

All numbers are little-endian. A column of byte strings is stored as an array of lengths and,
separately, the concatenated elements, which keeps the cost per element low.
"""

from collections.abc import Sequence
from itertools import accumulate, pairwise
from struct import Struct, calcsize, pack, unpack_from

from parti_kv.errors import MalformedKvError, TooLargeError

U64_MAX = (1 << 64) - 1
BLOB_LENGTH = Struct("<I")


def pack_column(code: str, values: Sequence[int]) -> bytes:
    """Return the numbers packed as an array of the given `struct` type code."""
    return pack(f"<{len(values)}{code}", *values)


def pack_blob(data: bytes) -> bytes:
    """Return the bytes with a length prefix."""
    return BLOB_LENGTH.pack(len(data)) + data


class Reader:
    """Reads values sequentially; `end` rejects trailing bytes."""

    __slots__ = ("_data", "_offset")

    def __init__(self, data: bytes, offset: int = 0) -> None:
        self._data = data
        self._offset = offset

    @property
    def at_end(self) -> bool:
        """Whether everything has been read."""
        return self._offset == len(self._data)

    def fields(self, shape: Struct) -> tuple[int, ...]:
        """Read the numbers of a struct."""
        return shape.unpack_from(self._data, self._advance(shape.size))

    def column(self, code: str, count: int) -> tuple[int, ...]:
        """Read `count` numbers of one struct code, checking the length before allocating."""
        start = self._advance(calcsize("<" + code) * count)
        return unpack_from(f"<{count}{code}", self._data, start)

    def take(self, size: int) -> bytes:
        """Read `size` bytes."""
        start = self._advance(size)
        return self._data[start : start + size]

    def blob(self, bytes_max: int) -> bytes:
        """Read a length-prefixed byte string of at most `bytes_max` bytes."""
        (length,) = self.fields(BLOB_LENGTH)
        if length > bytes_max:
            raise TooLargeError(f"{length} bytes where at most {bytes_max} are allowed")
        return self.take(length)

    def slices(self, lengths: Sequence[int]) -> list[bytes]:
        """Read consecutive byte strings of the given lengths."""
        start = self._offset
        self._advance(sum(lengths))
        data = self._data
        return [data[a:b] for a, b in pairwise(accumulate(lengths, initial=start))]

    def end(self) -> None:
        """Raise MalformedKvError if unread bytes remain."""
        if not self.at_end:
            raise MalformedKvError(f"{len(self._data) - self._offset} bytes left over")

    def _advance(self, size: int) -> int:
        start = self._offset
        if start + size > len(self._data):
            raise MalformedKvError(f"truncated: {len(self._data)} bytes, {start + size} needed")
        self._offset = start + size
        return start
