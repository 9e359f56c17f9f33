"""The maps of an entity as one call sees them, whichever language the call is written in.

Each entry is a row. The entity's own row has a *header* for each map, among the bounds of its logs.
Both bounds rise with every change, so `end` names a state of the map; `end - first` is its size.
The header's id has a random *generation*, so that the rows of a cleared map can be deleted later.
"""

import itertools
import operator
import secrets
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple, Protocol, override

from parti.entities import _limits as limits
from parti.entities._model.logs import Bounds, Entry, Logs, ReadTooLargeError, SavedLogs

type Rows = dict[str, Entry | None]  # by the entry's key; None if there is no such entry
type Changed = Mapping[str, bool]  # for each key that was set or deleted, whether it has a value

LAST: Final = "\U0010ffff" * (limits.MAP_KEY_BYTES_MAX // 4 + 1)  # sorts after every key
_SEPARATOR: Final = "."  # the id of a log has only hexadecimal digits
_GENERATION_CHARS: Final = 16


class KeyRange(NamedTuple):
    """The first `limit` keys between two strings, which are excluded."""

    after: str
    before: str
    limit: int

    @staticmethod
    def of(prefix: str, after: str, before: str | None, limit: int) -> KeyRange:
        """Return the range of a page; raise TypeError or ValueError."""
        if not 1 <= operator.index(limit) <= limits.MAP_PAGE_MAX:
            raise ValueError(
                f"the limit of a page must be 1 to {limits.MAP_PAGE_MAX}, not {limit}: "
                "pass the last key as `after` to read the next page"
            )
        prefix, after = (x if x == "" else checked_key(x) for x in (prefix, after))
        end = prefix + LAST
        if before is not None:
            end = min(end, before if before == "" else checked_key(before))
        return KeyRange(max(after, _just_below(prefix)), end, limit)


class EntryMark(NamedTuple):
    """Names a saved entry with its content, within one process."""

    map: str
    key: str
    digest: int

    @staticmethod
    def of(name: str, key: str, entry: Entry) -> EntryMark:
        """Return the mark of an entry."""
        return EntryMark(name, key, hash(bytes(entry.data)))


class Source(Protocol):
    """Reads the maps of one entity as a call must see them. Raises GiveBack."""

    async def rows(self, header: Bounds, keys: Collection[str]) -> Rows:
        """Return an item for each key."""
        ...

    async def keys(self, header: Bounds, wanted: KeyRange) -> tuple[list[str], Changed]:
        """Return the keys that the database has, and where the call's view differs from that."""
        ...

    def release(self, before: int) -> None:
        """Stop keeping the changes before a position for this call."""
        ...

    def copy(self) -> Source:
        """Return a source with the same view, which is closed separately."""
        ...

    def close(self) -> None:
        """Stop keeping any changes for this call."""
        ...


@dataclass(slots=True, eq=False, kw_only=True)
class LogsAndMaps(Logs):
    """Also reads an entity's maps, and collects a turn's changes of them for the runtime.

    The application's code keeps a turn's own changes until it ends, and then calls `write`.
    """

    maps: Collection[str]  # those that the kind declares
    source: Source
    cleared: set[str] = field(default_factory=set)
    found: dict[str, Rows] = field(default_factory=dict)  # by map, the rows that were looked up
    written: dict[str, Rows] = field(default_factory=dict)
    opened: dict[str, Any] = field(default_factory=dict)  # what Python keeps of each map
    _touched: dict[str, set[str]] = field(default_factory=dict)  # by map
    _touched_count: int = 0
    _loaded_bytes: int = 0

    def header(self, name: str) -> Bounds | None:
        """Return the saved map on which this call builds, or None if that is empty."""
        if name not in self.maps:
            raise ValueError(f"{self.entity[0]} has no map {name!r}")
        return None if name in self.cleared else self.saved.get(name)

    def touch(self, name: str, keys: Iterable[str], loaded_bytes: int = 0) -> None:
        """Count keys and their data toward the limit of a call, or raise ReadTooLargeError."""
        touched = self._touched.setdefault(name, set())
        new = {*keys} - touched
        count = self._touched_count + len(new)
        if count * limits.ROW_BYTES + self._loaded_bytes + loaded_bytes > limits.MAP_CALL_BYTES_MAX:
            raise ReadTooLargeError(
                f"with {self.title(name)}, this call uses {count} keys of maps, whose entries "
                f"exceed {limits.MAP_CALL_BYTES_MAX} bytes if each counts {limits.ROW_BYTES} more: "
                "continue in another call"
            )
        touched |= new
        self._touched_count = count
        self._loaded_bytes += loaded_bytes

    async def look_up(self, name: str, keys: Collection[str]) -> Rows:
        """Return the saved entries of checked keys, without this turn's `write`."""
        self.touch(name, keys)
        found = self.found.setdefault(name, {})
        missing = [key for key in dict.fromkeys(keys) if key not in found]
        for batch in itertools.batched(missing, limits.BATCH_ITEMS_MAX, strict=False):
            header = self.header(name)
            rows = await self.source.rows(header, batch) if header else dict.fromkeys(batch)
            if self.header(name) != header:  # another task of the call has changed its view
                return await self.look_up(name, keys)
            self.touch(name, (), sum(len(y.data) for x, y in rows.items() if y and x not in found))
            found |= rows
        return {key: found[key] for key in keys}

    async def is_unchanged(self, mark: EntryMark) -> bool:
        """Return whether an entry is still saved. That counts toward no limit of the call."""
        name, key, _ = mark
        header = self.header(name)
        entry = (await self.source.rows(header, [key]))[key] if header else None
        return entry is not None and EntryMark.of(name, key, entry) == mark

    async def keys(self, name: str, wanted: KeyRange, changed: Changed) -> list[str]:
        """Return the keys of a page, with a turn's changes. It is short only at the end."""
        keys, (after, before, limit) = list[str](), wanted
        deleted = sum(not has_value and after < key < before for key, has_value in changed.items())
        count = min(limit + deleted, limits.MAP_PAGE_MAX)
        while True:
            header, stored, differing = self.header(name), list[str](), dict[str, bool]()
            if header and after < before:
                stored, recent = await self.source.keys(header, KeyRange(after, before, count))
                if self.header(name) != header:
                    return await self.keys(name, wanted, changed)
                differing |= recent
            is_last = len(stored) < count
            present = dict.fromkeys(stored, True)
            for key, has_value in (differing | {**changed}).items():
                if after < key < before and (is_last or key <= stored[-1]):
                    present[key] = has_value
            keys += sorted(key for key, has_value in present.items() if has_value)
            if is_last or len(keys) >= limit:
                return keys[:limit]
            after, count = stored[-1], limits.MAP_PAGE_MAX

    async def size(self, name: str, changed: Changed) -> int:
        """Return the number of entries, with a turn's changes."""
        await self.look_up_changed(name, changed)
        header, found = self.header(name), self.found.get(name, {})
        added = sum(has_value - (found[key] is not None) for key, has_value in changed.items())
        return added + (header.end - header.first if header else 0)

    async def look_up_changed(self, name: str, changed: Collection[str]) -> None:
        """Look up the entries that a turn has replaced, while its tasks may replace more.

        The map's size depends on them, and shared methods may still need them.
        """
        while keys := self.unread(name, changed):
            await self.look_up(name, keys)

    def unread(self, name: str, keys: Iterable[str]) -> list[str]:
        """Return those of the keys that were not looked up."""
        found = self.found.get(name, {})
        return [key for key in keys if key not in found]

    def clear(self, name: str) -> None:
        """Delete all entries of a map."""
        self.header(name)
        self.counter(name)
        self.cleared.add(name)
        for of_map in (self.found, self.written):
            of_map.pop(name, None)
        if name in self.opened:
            self.opened[name].clear()

    def write(self, name: str, changes: Mapping[str, bytes | None]) -> None:
        """Set all of a turn's changes of a map; None deletes an entry. Raises ValueError.

        `look_up_changed` must have got their keys.
        """
        self.header(name)
        count, rows = self.counter(name), dict[str, Entry | None]()
        for key, data in changes.items():
            entry = None if data is None else Entry(self.version, data)
            if entry != self.found[name][key]:
                check_entry(self.title(name), key, data or b"")
                rows[key] = entry
        try:
            count(size_of(rows) - size_of(self.written.get(name, {})))
        except ValueError as error:
            text = f"cannot change {len(rows)} entries of {self.title(name)}: {error}"
            raise ValueError(f"{text}; continue in another turn") from None
        self.written[name] = rows

    @override
    def delete(self) -> None:
        super().delete()
        for name in self.maps:
            self.clear(name)

    @override
    def has_entries(self) -> bool:
        return super().has_entries() or any(self.written.values())

    @override
    def advance(self, saved: SavedLogs, position: int) -> None:
        super().advance(saved, position)
        self.source.release(position)
        self.restart()

    def restart(self) -> None:
        """Forget what the call has read, so that a shared method's next run has the whole limit."""
        self.found, self.opened, self._touched = {}, {}, {}
        self._touched_count = self._loaded_bytes = 0

    @override
    def copy(self) -> LogsAndMaps:
        other = replace(self, source=self.source.copy())
        other.restart()
        return other

    @override
    def close(self) -> None:
        self.source.close()
        self.restart()


def checked_key(key: object) -> str:
    """Return a key that every store can hold; raise TypeError or ValueError."""
    if not isinstance(key, str):
        raise TypeError(f"the key of a map must be a string, not {type(key).__name__}: convert it")
    try:
        size_bytes = len(key) if key.isascii() else len(key.encode())
    except UnicodeEncodeError:
        raise ValueError(f"the key {key[:80]!r} of a map is not valid Unicode") from None
    if not 0 < size_bytes <= limits.MAP_KEY_BYTES_MAX:
        text = f"1 to {limits.MAP_KEY_BYTES_MAX} bytes, and {key[:80]!r} has {size_bytes}"
        raise ValueError(f"the key of a map must have {text}: add a prefix, or use its hash")
    if "\0" in key:
        raise ValueError(f"the key {key[:80]!r} of a map contains NUL: use another separator")
    return key if type(key) is str else str.__str__(key)


def check_entry(title: str, key: str, data: bytes) -> None:
    """Raise ValueError if an entry's data is too large."""
    if len(data) > limits.MAP_ENTRY_BYTES_MAX:
        raise ValueError(
            f"the entry {key[:80]!r} of {title} has {len(data)} bytes, and the limit is "
            f"{limits.MAP_ENTRY_BYTES_MAX}: divide it among several keys"
        )


def size_of(rows: Rows) -> int:
    """Return the bytes that rows count toward a limit."""
    return len(rows) * limits.ROW_BYTES + sum(len(one.data) for one in rows.values() if one)


def new_header(name: str, version: int) -> Bounds:
    """Return the header of an empty map, with a new generation."""
    return Bounds(f"{secrets.token_hex(_GENERATION_CHARS // 2)}{_SEPARATOR}{name}", 0, 0, version)


def is_map(header: Bounds) -> bool:
    """Return whether bounds are the header of a map, and not those of a log."""
    return _SEPARATOR in header.id


def generation_of(header: Bounds) -> str:
    """Return the random part of a header's id."""
    return header.id[:_GENERATION_CHARS]


def rows_kind(kind: str, name: str) -> str:
    """Return the kind of the rows that hold the entries of a map."""
    return f"~{kind}.{name}"


def place_of(entity: tuple[str, str], header: Bounds) -> tuple[str, str]:
    """Return the kind of a map's rows, and the prefix of their keys."""
    (kind, key), (generation, _, name) = entity, header.id.partition(_SEPARATOR)
    return rows_kind(kind, name), f"{len(key):03x}{key}{generation}"


def _just_below(prefix: str) -> str:
    """Return a string above exactly those keys that sort below a prefix."""
    if not prefix or prefix[-1] == "\x01":
        return prefix[:-1]
    last = "\ud7ff" if prefix[-1] == "\ue000" else chr(ord(prefix[-1]) - 1)  # skips surrogates
    return prefix[:-1] + last + LAST
