"""The logs of an entity as one call sees them, whichever language the call is written in.

A log is a sequence of entries that are saved one per row and never change. The entity's own row
holds only the bounds of each log. Entries below a saved `end` are therefore a consistent view,
without a transaction.
"""

import operator
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Final, NamedTuple

from parti.entities import _limits as limits


class Bounds(NamedTuple):
    """A saved log: it has the positions from `first` up to, but not including, `end`."""

    id: str  # random, and new after a deletion, so that old rows can be deleted later
    first: int
    end: int
    version: int  # of the last class that declared the log and saved the entity

    def key(self, position: int) -> str:
        """Return the key of an entry's row."""
        return entry_key(self.id, position)


class Entry(NamedTuple):
    """An entry: a state whose only field has the log's name, and its class's version."""

    version: int
    data: bytes


SavedLogs = Mapping[str, Bounds]  # by name; replaced as a whole, never modified
# Returns the entries of the first keys: at least one, and few more than fill this many bytes.
Fetch = Callable[[Sequence[str], int], Awaitable[Sequence[Entry | None]]]

NO_LOGS: Final[SavedLogs] = MappingProxyType({})
EMPTY: Final = Bounds("", 0, 0, 0)


class EntriesDroppedError(LookupError):
    """Entries were dropped or deleted after the call that reads them had begun."""


class ReadTooLargeError(ValueError):
    """One read would return more than `LOG_READ_BYTES_MAX`."""


def entry_key(log_id: str, position: int) -> str:
    """Return the key of an entry's row. Keys sort by position."""
    return f"{log_id}{position:016x}"


@dataclass(slots=True, eq=False)
class Logs:
    """Reads an entity's logs, and collects a turn's changes for the runtime to save."""

    entity: tuple[str, str]  # kind and key
    names: Collection[str]  # the logs that the kind declares
    version: int  # of the kind
    saved: SavedLogs  # as they were when the call began
    fetch: Fetch
    # Counts bytes toward the limit of a turn. None in a shared method, which changes nothing.
    count: Callable[[int], None] | None = None
    deleted: bool = False
    appended: dict[str, list[bytes]] = field(default_factory=dict)
    firsts: dict[str, int] = field(default_factory=dict)

    def base(self, name: str) -> Bounds:
        """Return the saved log on which this call's changes build."""
        return EMPTY if self.deleted else self.saved.get(name, EMPTY)

    def bounds(self, name: str) -> tuple[int, int]:
        """Return the first kept position and the next position, with this turn's changes."""
        if name not in self.names:
            raise ValueError(f"{self.entity[0]} has no log {name!r}")
        base = self.base(name)
        return self.firsts.get(name, base.first), base.end + len(self.appended.get(name, ()))

    def append(self, name: str, *entries: bytes) -> int:
        """Add all entries or none; return the position of the first. Raises ValueError."""
        _, end = self.bounds(name)
        count = self.counter(name)
        try:
            count(sum(map(len, entries)) + len(entries) * limits.ROW_BYTES)
        except ValueError as error:
            raise ValueError(f"cannot append to {self.title(name)}: {error}") from None
        self.appended.setdefault(name, []).extend(entries)
        return end

    def drop_before(self, name: str, position: int) -> None:
        """Delete the entries below a position, which may be at most the log's end."""
        first, end = self.bounds(name)
        self.counter(name)
        if operator.index(position) > end:
            text = f"cannot drop the entries before {position}: {self.title(name)} ends at {end}"
            raise ValueError(text)
        if position > first:
            self.firsts[name] = operator.index(position)

    def delete(self) -> None:
        """Empty all logs, also those that the kind no longer declares."""
        self.deleted, self.appended, self.firsts = True, {}, {}

    async def read(self, name: str, start: int, limit: int | None = None) -> list[Entry]:
        """Return entries from a position on; a negative one counts from the end."""
        start, stop = self._span(name, operator.index(start), limit)
        base = self.base(name)
        own = self.appended.get(name, [])[max(0, start - base.end) : max(0, stop - base.end)]
        size_bytes = (stop - start) * limits.ROW_BYTES + sum(map(len, own))
        self._check_size(name, size_bytes)
        entries: list[Entry] = []
        positions = range(start, min(stop, base.end))
        while batch := positions[len(entries) : len(entries) + limits.LOG_READ_BATCH_MAX]:
            room_bytes = limits.LOG_READ_BYTES_MAX - size_bytes
            found = await self.fetch([*map(base.key, batch)], room_bytes)
            for position, entry in zip(batch, found, strict=False):
                if entry is None:
                    raise EntriesDroppedError(
                        f"the entry {position} of {self.title(name)} was deleted after this call "
                        "had begun: repeat the call"
                    )
                entries.append(entry)
                size_bytes += len(entry.data)
            self._check_size(name, size_bytes)
        return entries + [Entry(self.version, data) for data in own]

    def title(self, name: str) -> str:
        """Return a log's name as errors show it."""
        return f"{self.entity[0]}.{name}"

    def counter(self, name: str) -> Callable[[int], None]:
        """Return `count`, or raise RuntimeError if this call cannot change anything."""
        if self.count is None:
            raise RuntimeError(f"only a turn can change {self.title(name)}, not a shared method")
        return self.count

    def has_entries(self) -> bool:
        """Return whether the turn writes any entry."""
        return bool(self.appended)

    def advance(self, saved: SavedLogs, position: int) -> None:  # noqa: ARG002 - maps need it
        """Show a subscription later bounds, which preceded the change of maps at `position`."""
        self.saved = saved

    def copy(self) -> Logs:
        """Return a shared method's current view, for a run that may outlast that method."""
        return replace(self)

    def close(self) -> None:
        """Release what is kept for a shared method that has ended."""

    def _span(self, name: str, start: int, limit: int | None) -> tuple[int, int]:
        first, end = self.bounds(name)
        if start < 0:
            start = max(first, end + start)
        if not first <= start <= end:
            text = f"its first position is {first}, and its end is {end}"
            raise IndexError(f"cannot read {self.title(name)} from {start}: {text}")
        if limit is not None and operator.index(limit) < 0:
            raise ValueError(f"cannot read {limit} entries of {self.title(name)}")
        return start, end if limit is None else min(end, start + limit)

    def _check_size(self, name: str, size_bytes: int) -> None:
        if size_bytes > limits.LOG_READ_BYTES_MAX:
            raise ReadTooLargeError(
                f"this read of {self.title(name)} exceeds {limits.LOG_READ_BYTES_MAX} bytes: "
                "read it in pages, with a limit"
            )
