"""Positions in a Redis stream, and the detection of deleted entries. No I/O.

A position is `ID/NUMBER/~DIGEST`. Ids do not show how many entries lie between them, so entries are
also counted. Redis 7 counts all entries ever added, and the difference gives the lag and reveals
trimmed entries. The number is missing while it is unknown, as after a start at a time. The digest
is that of the last entry up to the id; positions from users and from releases up to 0.4 have none.
"""

import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import xxhash

from parti.feeds import Gap, Record, SourceError
from parti.feeds._proofs import PositionLostError

BEGINNING: Final = "0-0"
PROOF_SEPARATOR: Final = "/~"  # with a slash, so that the id always ends at the first one
_POSITION: Final = re.compile(r"([0-9]+-[0-9]+)(?:/([0-9]+))?(?:/~([0-9a-f]+))?")
_NO_ENTRY: Final = "0"  # the digest if no entry lies at or before the id
TIMES_MS: Final = range(10**12, 10**13)  # the first part of the ids that Redis generates


class Extent(NamedTuple):
    """What XINFO STREAM reports; the defaults describe a stream that does not exist."""

    added: int = 0
    deleted: int = 0
    first_id: str = ""  # empty if the stream has no entry
    last_id: str = BEGINNING
    max_deleted_id: str = BEGINNING  # the highest id that XDEL has removed

    def begins_after(self, entry_id: str) -> bool:
        return not self.first_id or ordered(entry_id) < ordered(self.first_id)

    def has_deleted(self, entry_id: str) -> bool:
        """Return whether an entry is known to be gone, which only the highest XDEL is."""
        return entry_id == self.max_deleted_id or self.begins_after(entry_id)


class Cursor:
    """A reader's position in one stream."""

    def __init__(self, stream: str, position: str) -> None:
        found = _POSITION.fullmatch(position or BEGINNING)
        if found is None:
            raise SourceError(f"invalid position {position!r} in a Redis stream: give an entry id")
        self.entry_id = found[1]
        self._number = None if found[2] is None else int(found[2])
        self._stream = stream
        self._digest = found[3] or ""

    @property
    def position(self) -> str:
        number = "" if self._number is None else f"/{self._number}"
        return f"{self.entry_id}{number}{PROOF_SEPARATOR}{self._digest}"

    def lag(self, extent: Extent) -> int | None:
        """Return the number of entries after the position, or None if it is unknown."""
        if ordered(self.entry_id) >= ordered(extent.last_id):
            return 0
        if extent.begins_after(self.entry_id):
            return extent.added - extent.deleted
        return None if self._number is None else max(0, extent.added - self._number)

    def advance(
        self, entries: list[Any], behind: list[Any], extent: Extent
    ) -> Iterator[Record | Gap]:
        """Yield the records and gaps in a reply to XREAD.

        `behind` holds the last entry up to the position, if there is one. It was read after the
        entries, and `extent` after it.
        """
        text, tolerable = self._replaced(behind, extent), True
        if extent.begins_after(self.entry_id):
            # Entries that were deleted after XREAD had returned them are not lost.
            rescued = sum(extent.has_deleted(raw_id.decode()) for raw_id, _ in entries)
            deleted = max(0, extent.deleted - rescued)
            if not text:
                text, tolerable = self._trimmed(deleted), self._may_be_untrimmed(deleted, extent)
            # If the last fetched entry is gone too, entries may be missing before or after the
            # fetched ones. A known number reports both now. Without one, the next fetch must do so.
            if self._number is not None or not entries or rescued < len(entries):
                self._number = deleted
        self._digest = _digest_of(*behind[0]) if behind else _NO_ENTRY
        if text:
            yield Gap(self.position, text, tolerable)
        hole = extent.max_deleted_id
        hole_ahead = not extent.begins_after(hole) and ordered(hole) > ordered(self.entry_id)
        for raw_id, fields in entries:
            entry_id = raw_id.decode()
            if hole_ahead and ordered(self.entry_id) < ordered(hole) < ordered(entry_id):
                self.entry_id = hole
                text = f"{self._stream} has deleted unread entries, the last at position {hole}"
                yield Gap(self.position, text, tolerable=True)
            self.entry_id, self._digest = entry_id, _digest_of(raw_id, fields)
            if entry_id == extent.last_id:
                self._number = extent.added
            elif self._number is not None:
                self._number += 1
            yield _record(self.position, fields)

    def _trimmed(self, deleted: int) -> str:
        """Describe the unread entries that are missing before the first one; empty if none are."""
        if self._number is None:
            text = f"{self._stream} was trimmed past {self.entry_id}: unread records may be lost"
            return "" if self._digest in ("", _NO_ENTRY) else text
        count = deleted - self._number
        if count < 0:
            return f"{self._stream} was deleted, including any unread records"
        return f"{self._stream} has lost {count} records that were not read" if count else ""

    def _may_be_untrimmed(self, deleted: int, extent: Extent) -> bool:
        """Return whether the reader cannot count yet, or misses only an entry that XDEL removed."""
        if self._number is None:
            return True
        is_unread = ordered(extent.max_deleted_id) > ordered(self.entry_id)
        return is_unread and deleted - self._number == 1

    def _replaced(self, behind: list[Any], extent: Extent) -> str:
        """Describe how the stream has lost the position; empty if it has not.

        Automatic ids are times, so they keep rising after a fail-over, and reading continues. Ids
        that producers choose may be used again, so raise PositionLostError for those.
        """
        if not self._digest:
            if extent.added and ordered(extent.last_id) < ordered(self.entry_id):
                raise self._lost(f"ends at {extent.last_id}, before position {self.entry_id}")
            return ""
        if not behind or _digest_of(*behind[0]) == self._digest:
            return ""
        found, at = ordered(behind[0][0].decode()), ordered(self.entry_id)
        if found < min(at, ordered(extent.max_deleted_id)):  # XDEL has removed the entry
            return ""
        text = f"was recreated or truncated, so it does not contain position {self.entry_id}"
        if at[0] not in TIMES_MS:
            raise self._lost(text)
        self._number = extent.added if ordered(extent.last_id) <= at else None
        return f"{self._stream} {text}; any new entries with lower ids are not read"

    def _lost(self, text: str) -> PositionLostError:
        return PositionLostError(
            f"{self._stream} {text}: choose a position with `parti feeds set-position`"
        )


def ordered(entry_id: str) -> tuple[int, ...]:
    """Return the sort key of an entry id."""
    return tuple(map(int, entry_id.split("-")))


def _digest_of(raw_id: bytes, fields: list[bytes]) -> str:
    return xxhash.xxh3_64_hexdigest(b"\0".join((raw_id, *fields)))


def _record(position: str, fields: list[bytes]) -> Record:
    named = dict(zip(fields[::2], fields[1::2], strict=True))
    key, payload = named.pop(b"key", b""), named.pop(b"payload", b"")
    headers = {k.decode(errors="replace"): v.decode(errors="replace") for k, v in named.items()}
    return Record(position, key, payload, headers, fields)
