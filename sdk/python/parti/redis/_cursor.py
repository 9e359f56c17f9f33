"""Positions in a Redis stream, and the detection of deleted entries. No I/O.

A position is `ID/NUMBER`. Ids do not show how many entries lie between them, so entries are also
counted. Redis 7 counts all entries ever added, and the difference gives the lag and reveals trimmed
entries. The number is missing while it is unknown, as after a start at a time.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from parti.feeds import Gap, Record, SourceError

BEGINNING: Final = "0-0"
_POSITION: Final = re.compile(r"([0-9]+-[0-9]+)(?:/([0-9]+))?")


class Extent(NamedTuple):
    """What XINFO STREAM reports; the defaults describe a stream that does not exist."""

    added: int = 0
    deleted: int = 0
    first_id: str = ""  # empty if the stream has no entry
    last_id: str = BEGINNING
    max_deleted_id: str = BEGINNING  # the highest id that XDEL has removed

    def begins_after(self, entry_id: str) -> bool:
        return not self.first_id or ordered(entry_id) < ordered(self.first_id)


class Cursor:
    """A reader's position in one stream."""

    def __init__(self, stream: str, position: str) -> None:
        found = _POSITION.fullmatch(position or BEGINNING)
        if found is None:
            raise SourceError(f"invalid position {position!r} in a Redis stream: give an entry id")
        self.entry_id = found[1]
        self._number = None if found[2] is None else int(found[2])
        self._stream = stream
        self._has_read = False

    @property
    def position(self) -> str:
        return self.entry_id if self._number is None else f"{self.entry_id}/{self._number}"

    def lag(self, extent: Extent) -> int | None:
        """Return the number of entries after the position, or None if it is unknown."""
        if ordered(self.entry_id) >= ordered(extent.last_id):
            return 0
        if extent.begins_after(self.entry_id):
            return extent.added - extent.deleted
        return None if self._number is None else max(0, extent.added - self._number)

    def advance(self, entries: list[Any], extent: Extent) -> Iterator[Record | Gap]:
        """Yield the records and gaps in a reply to XREAD. `extent` was read right after it."""
        self._check_end(extent)
        trimmed_since = entries and extent.begins_after(entries[0][0].decode())
        if extent.begins_after(self.entry_id) and not trimmed_since:
            text = self._trimmed(extent)
            self._number = extent.deleted
            if text:
                yield Gap(self.position, text)
        hole = extent.max_deleted_id
        hole_ahead = not extent.begins_after(hole) and ordered(hole) > ordered(self.entry_id)
        for raw_id, fields in entries:
            entry_id = raw_id.decode()
            if hole_ahead and ordered(self.entry_id) < ordered(hole) < ordered(entry_id):
                self.entry_id = hole
                text = f"{self._stream} has deleted unread entries, the last at position {hole}"
                yield Gap(self.position, text)
            self.entry_id, self._has_read = entry_id, True
            if entry_id == extent.last_id:
                self._number = extent.added
            elif self._number is not None:
                self._number += 1
            yield _record(self.position, fields)

    def _trimmed(self, extent: Extent) -> str:
        """Describe the unread entries that are missing before the first one; empty if none are."""
        if self._number is None:
            text = f"{self._stream} was trimmed past {self.entry_id}: unread records may be lost"
            return text if self._has_read else ""
        count = extent.deleted - self._number
        if count < 0:
            return f"{self._stream} was deleted, including any unread records"
        return f"{self._stream} has lost {count} records that were not read" if count else ""

    def _check_end(self, extent: Extent) -> None:
        """Raise SourceError if the stream ends before the position.

        Automatic ids are times, so they keep rising in a recreated stream. Explicit ids may not.
        """
        if extent.added and ordered(extent.last_id) < ordered(self.entry_id):
            raise SourceError(
                f"{self._stream} ends at {extent.last_id}, before position {self.entry_id}: choose "
                "a position with `parti feeds set-position`"
            )


def ordered(entry_id: str) -> tuple[int, ...]:
    """Return the sort key of an entry id."""
    return tuple(map(int, entry_id.split("-")))


def _record(position: str, fields: list[bytes]) -> Record:
    named = dict(zip(fields[::2], fields[1::2], strict=True))
    key, payload = named.pop(b"key", b""), named.pop(b"payload", b"")
    headers = {k.decode(errors="replace"): v.decode(errors="replace") for k, v in named.items()}
    return Record(position, key, payload, headers, fields)
