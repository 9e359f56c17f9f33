"""Writes the entities of one kind as JSON lines, from one snapshot: as saved, or converted.

Only a page of states and a page of entries are in memory at a time. Like `parti entities show`, it
leaves out exact forms, which hold secrets in plain text.
"""

import contextlib
import json
import math
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._limits import VERSION_MAX
from parti.entities._model.kinds import Kind
from parti.entities._model.logs import Bounds, Entry
from parti.entities._model.maps import LAST, is_map, place_of
from parti.entities._model.saved_fields import SavedFields, take_dicts, take_lists
from parti.entities._model.values.codec import warn_once
from parti.entities._model.values.plain import pack, to_json, unpack
from parti.entities._runtime.logs import Row
from parti.entities._runtime.newer_fields import DeclaredFields
from parti.entities._runtime.scanned_logs import ScannedLogs
from parti.entities.stores import Saved
from parti.entities.stores._scan import Scan, check_kind, described_versions, open_scan

_SDK_PREFIX: Final = "~parti."  # of the fields that the TypeScript SDK saves for itself

Output = Callable[[bytes], object]


async def export_kind(
    url: str,
    kind: str,
    write: Output,
    note: Callable[[str], None],
    *,
    logs: bool = False,
    maps: bool = False,
    current: Kind | None = None,
) -> int:
    """Write a line for each entity, in the order of their keys, and return their number.

    With `current`, states and entries are read as a worker with that class reads them.
    """
    async with contextlib.aclosing(await open_scan(url, snapshot=True)) as scan:
        check_kind(kind, [name async for name in scan.kinds()], note)
        if current is not None:
            DeclaredFields(await scan.releases()).inform_conversions([current])
        scanned = ScannedLogs(scan, None if current is None else current.logs)
        export = _Export(scan, scanned, kind, write, logs, maps, current)
        async for key, saved in (scanned if logs else scan).states(kind):
            try:
                await export.entity(key, saved)
            except OSError:  # of the database or the output
                raise
            except Exception as error:  # noqa: BLE001 - a conversion may raise anything
                text = f"the export is incomplete, because {kind} {key!r} cannot be read"
                raise ValueError(f"{text}: {type(error).__name__}: {error}") from None
    for what, versions in (("states", export.states), ("entries of maps", export.map_entries)):
        if len(versions) > 1:
            note(
                f"Warning: the {what} mix {described_versions(versions)}. To get one version, add "
                f"--module for Python classes, or first run `parti entities convert {kind}`."
            )
    if len(export.entries) > 1:
        note(
            f"Warning: the entries of logs mix {described_versions(export.entries)}. To get one "
            "version, add --module for Python classes."
        )
    return export.states.total()


@dataclass
class _Export:
    """Writes entities, and counts the versions that it has written."""

    scan: Scan
    scanned: ScannedLogs
    kind: str
    write: Output
    logs: bool
    maps: bool
    current: Kind | None
    states: Counter[int] = field(default_factory=Counter)
    entries: Counter[int] = field(default_factory=Counter)
    map_entries: Counter[int] = field(default_factory=Counter)

    async def entity(self, key: str, saved: Saved) -> None:
        row, version = Row.of(saved), (saved.version - 1) % VERSION_MAX + 1
        lists: dict[str, list[Entry]] = {}
        dicts: dict[str, dict[str, Entry]] = {}
        if self.current is not None:
            row, lists, dicts = _converted(self.current, key, row)
            version = self.current.version
        state = to_json(_fields(row.state.data) if row.state else {})
        self.write(b'{"key":%b,"version":%d,"state":%b' % (to_json(key), version, state))
        self.states[version] += 1
        maps = {name for name, bounds in row.logs.items() if is_map(bounds)}
        if self.logs:
            for name in self._arrays("logs", {*row.logs, *lists} - maps):
                await self._log(name, row.logs.get(name), lists.get(name, []))
        if self.maps:
            for name in self._arrays("maps", {*maps, *dicts}):
                await self._map(key, name, row.logs.get(name), dicts.get(name, {}))
        self.write(b"}\n")

    def _arrays(self, title: str, names: set[str]) -> Iterator[str]:
        """Write an object with an array for each name, and yield the name to have it filled."""
        self.write(b",%b:{" % to_json(title))
        for number, name in enumerate(sorted(names)):
            self.write(b"%b%b:[" % (b"," if number else b"", to_json(name)))
            yield name
            self.write(b"]")
        self.write(b"}")

    async def _map(
        self, key: str, name: str, header: Bounds | None, items: dict[str, Entry]
    ) -> None:
        for number, item in enumerate(sorted(items)):
            self._entry(name, items[item], {"key": item}, number, self.map_entries)
        if header is None:
            return
        count, (rows_kind, prefix) = 0, place_of((self.kind, key), header)
        async for row_key, saved in self.scan.states(rows_kind, prefix, prefix + LAST):
            item = row_key.removeprefix(prefix)
            self._entry(name, Entry(*saved), {"key": item}, count + len(items), self.map_entries)
            count += 1
        if missing := header.end - header.first - count:
            raise LookupError(f"its map {name} has {count} entries instead of {count + missing}")

    async def _log(self, name: str, log: Bounds | None, appended: list[Entry]) -> None:
        position = first = log.first if log else 0
        if log is not None:
            async for _, saved in self.scanned.entries(log):
                self._entry(
                    name, Entry(*saved), {"position": position}, position - first, self.entries
                )
                position += 1
            if position != log.end:
                raise LookupError(f"{log.end - position} entries of its log {name} are missing")
        for number, entry in enumerate(appended, position):
            self._entry(name, entry, {"position": number}, number - first, self.entries)

    def _entry(
        self, name: str, entry: Entry, place: dict[str, object], index: int, versions: Counter[int]
    ) -> None:
        if self.current is None:
            version, value = entry.version, _fields(entry.data)[name]
        else:
            version = self.current.version
            value = _writable(unpack(pack(self.current.entries_of(name).decode(entry))))
        versions[version] += 1
        self.write((b"," if index else b"") + to_json(place | {"version": version, "value": value}))


def _converted(
    kind: Kind, key: str, row: Row
) -> tuple[Row, dict[str, list[Entry]], dict[str, dict[str, Entry]]]:
    """Return a row as the kind loads it, and the items that have become logs and maps."""
    newest = max(one.version for one in (row.state, *row.logs.values()) if one is not None)
    if newest > kind.version:
        raise TypeError(f"it was saved as version {newest}, and the class has {kind.version}")
    logs = {}
    for name, bounds in row.logs.items():
        what, declared = ("map", kind.maps) if is_map(bounds) else ("log", kind.logs)
        if name in declared:
            logs[name] = bounds
        else:
            warn_once(f"the export leaves out the {what} {kind.name}.{name}, which the class lacks")
    if row.state is None:
        return Row(None, logs), {}, {}
    version, data = row.state
    data, lists = take_lists(data, kind.name, kind.logs)
    data, dicts = take_dicts(data, kind.name, kind.maps)
    keyed = {
        x: {k: Entry(version, v) for k, v in items.items()} for x, items in dicts.items() if items
    }
    entries = {name: [Entry(version, x) for x in items] for name, items in lists.items() if items}
    return Row(Saved(kind.version, kind.restored(version, data, key)[0]), logs), entries, keyed


def _fields(data: bytes) -> dict[str, object]:
    """Return a state's fields. Saved JSON is not decoded, so that its numbers keep their digits."""
    fields = SavedFields(data)
    if not fields.is_json:
        return {name: _writable(unpack(forms.plain)) for name, forms in fields.forms.items()}
    return {
        name: Raw(msgspec.json.format(forms.plain, indent=-1))
        for name, forms in fields.forms.items()
        if not name.startswith(_SDK_PREFIX)
    }


def _writable(value: Any) -> Any:
    """Replace what JSON lacks by texts: NaN, infinity, and keys that are not strings."""
    if isinstance(value, dict):
        items = {_key(key): _writable(item) for key, item in value.items()}
        # Keys such as 1 and "1" would become one.
        return items if len(items) == len(value) else _writable([*value.items()])
    if isinstance(value, list | tuple):
        return [*map(_writable, value)]
    return json.dumps(value) if isinstance(value, float) and not math.isfinite(value) else value


def _key(key: object) -> str:
    if isinstance(key, str):
        return key
    plain = msgspec.to_builtins(_writable(key))
    return plain if isinstance(plain, str) else to_json(plain).decode()
