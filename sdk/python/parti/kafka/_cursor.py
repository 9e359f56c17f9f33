"""Positions in a partition of a Kafka topic. No I/O.

A record's position is `OFFSET@TIMESTAMP~DIGEST`. Any other is `OFFSET~ANCHOR:DIGEST`, with the
offset and the digest of the last record before it. Without a digest, it states that the offsets
from ANCHOR on hold no record. Positions from users and from releases up to 0.4 end before the `~`.
"""

import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import xxhash

from parti.feeds import SourceError

_POSITION: Final = re.compile(r"(-1|[0-9]+)(?:@(-?[0-9]+))?(?:~(?:([0-9]+):)?([0-9a-f]*))?")


class Cursor(NamedTuple):
    """A parsed position."""

    offset: int
    timestamp: int | None = None
    anchor: int | None = None  # None if the position has no proof
    digest: str = ""

    @classmethod
    def parsed(cls, position: str) -> Cursor:
        found = _POSITION.fullmatch(position)
        if found is None:
            raise SourceError(f"invalid position {position!r} in a Kafka topic: give an offset")
        offset, timestamp = int(found[1]), None if found[2] is None else int(found[2])
        if found[4] is None:
            return cls(offset, timestamp)
        return cls(offset, timestamp, int(found[3] or offset), found[4])

    @classmethod
    def at(cls, record: Any) -> Cursor:
        """Return the position of one of aiokafka's records."""
        # The timestamp alone is no proof: producers choose it, and may use the same one again.
        hashed = xxhash.xxh3_64(record.key or b"", seed=record.timestamp % 2**64)
        hashed.update(record.value or b"")
        return cls(record.offset, record.timestamp, record.offset, hashed.hexdigest())

    @property
    def position(self) -> str:
        begin = f"{self.offset}" if self.timestamp is None else f"{self.offset}@{self.timestamp}"
        if self.anchor is None:
            return begin
        if self.anchor == self.offset:
            return f"{begin}~{self.digest}"
        return f"{begin}~{self.anchor}:{self.digest}"

    def moved_to(self, offset: int) -> Cursor:
        """Return the position after further offsets that hold no record."""
        return self if offset <= self.offset else self._replace(offset=offset, timestamp=None)

    def contradicts(self, records: Sequence[Any]) -> bool:
        """Return whether the last of the records up to this position is another than it was."""
        if not records:
            return False
        last = Cursor.at(records[-1])
        if self.anchor is None:
            return last.offset == self.offset and self.timestamp not in (None, last.timestamp)
        return (last.offset, last.digest) != (self.anchor, self.digest)
