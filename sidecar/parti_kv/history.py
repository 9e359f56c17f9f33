"""The store's most recent changes, for watches; bounded in count and bytes.

The history is not replicated. After a restart it begins at the snapshot, so members may hold
different ranges. A watcher that requests dropped changes gets an error and must read the range
again.
"""

from bisect import bisect_right
from operator import itemgetter

from parti_kv.errors import HistoryCompactedError
from parti_kv.limits import (
    CHANGES_BYTES_TARGET,
    HISTORY_BYTES_MAX,
    HISTORY_EVENTS_MAX,
    RECORD_OVERHEAD_BYTES,
)
from parti_kv.values import NO_REVISION, Change, Revision

_revision_of = itemgetter(0)
_FREE_FRACTION = 64  # When the history reaches a limit, its oldest 1/64 is dropped.
# Placeholders of dropped changes are removed once they exceed this number and half the list.
_COMPACT_AT = 4_096
# Replaces a dropped change, so that its value can be garbage-collected.
_DROPPED = (NO_REVISION, b"", None)


class History:
    """Changes ordered by revision. Contains every change above the revision `floor`."""

    __slots__ = ("_changes", "_dropped", "_events_max", "bytes_max", "floor", "size_bytes")

    def __init__(
        self, events_max: int = HISTORY_EVENTS_MAX, bytes_max: int = HISTORY_BYTES_MAX
    ) -> None:
        self._events_max = events_max
        self.bytes_max = bytes_max
        self.floor = NO_REVISION
        self.size_bytes = 0
        self._changes: list[tuple[Revision, bytes, bytes | None]] = []  # the fields of `Change`
        self._dropped = 0  # number of dropped slots at the front of the list

    def __len__(self) -> int:
        return len(self._changes) - self._dropped

    def begin_after(self, revision: Revision) -> None:
        """Clear the history and restart it after `revision`, for a restored store."""
        self._changes.clear()
        self._dropped = 0
        self.size_bytes = 0
        self.floor = revision

    def add(self, revision: Revision, key: bytes, value: bytes | None) -> None:
        """Record a change (None for a deletion), dropping old ones if a limit is exceeded."""
        changes = self._changes
        changes.append((revision, key, value))
        self.size_bytes += RECORD_OVERHEAD_BYTES + len(key) + (len(value) if value else 0)
        if self.size_bytes > self.bytes_max or len(changes) - self._dropped > self._events_max:
            self._drop_oldest()

    def after(
        self, revision: Revision, prefix: bytes, events_max: int
    ) -> tuple[list[Change], Revision]:
        """Return the changes after `revision` to keys with `prefix`, and the last revision scanned.

        Scans about `events_max` changes, fewer if they are large, and never splits a revision.
        Raises HistoryCompactedError.
        """
        if revision < self.floor:
            raise HistoryCompactedError(revision, self.floor)
        changes = self._changes
        start = bisect_right(changes, revision, lo=self._dropped, key=_revision_of)
        end, size_bytes = start, 0
        for _, key, value in changes[start : start + events_max]:
            if size_bytes >= CHANGES_BYTES_TARGET:
                break
            size_bytes += len(key) + len(value or b"")
            end += 1
        if start == end:
            return [], revision
        reached = changes[end - 1][0]
        while end < len(changes) and changes[end][0] == reached:
            end += 1
        asked = [each for each in changes[start:end] if each[1].startswith(prefix)]
        return list(map(Change._make, asked)), reached

    def _drop_oldest(self) -> None:
        """Drop the oldest changes and raise `floor`, which hides the rest of their revision.

        Frees a fraction of each limit at once, so that this does not run for every change.
        """
        changes = self._changes
        events_max = self._events_max - self._events_max // _FREE_FRACTION
        bytes_max = self.bytes_max - self.bytes_max // _FREE_FRACTION
        at, size_bytes = self._dropped, self.size_bytes
        while at < len(changes) and (size_bytes > bytes_max or len(changes) - at > events_max):
            revision, key, value = changes[at]
            size_bytes -= RECORD_OVERHEAD_BYTES + len(key) + (len(value) if value else 0)
            self.floor = revision
            changes[at] = _DROPPED
            at += 1
        self.size_bytes = size_bytes
        self._dropped = at
        if at > max(_COMPACT_AT, len(self)):
            del changes[:at]
            self._dropped = 0
