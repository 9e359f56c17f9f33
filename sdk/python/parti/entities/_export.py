"""Writes the entities of one kind as JSON lines, from one snapshot: as saved, or converted.

Only a page of states and a page of entries are in memory at a time. Like `parti entities show`, it
leaves out exact forms, which hold secrets in plain text.
"""

import contextlib
import json
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._limits import VERSION_MAX
from parti.entities._model.kinds import Kind
from parti.entities._model.logs import Bounds, Entry
from parti.entities._model.saved_fields import SavedFields, take_lists
from parti.entities._model.values.codec import warn_once
from parti.entities._model.values.plain import pack, to_json, unpack
from parti.entities._runtime.logs import Row
from parti.entities._runtime.newer_fields import DeclaredFields
from parti.entities._runtime.scanned_logs import ScannedLogs
from parti.entities.stores import Saved
from parti.entities.stores._scan import check_kind, described_versions, open_scan

_SDK_PREFIX: Final = "~parti."  # of the fields that the TypeScript SDK saves for itself

Output = Callable[[bytes], object]


async def export_kind(
    url: str,
    kind: str,
    write: Output,
    note: Callable[[str], None],
    *,
    logs: bool = False,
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
        export = _Export(scanned, write, logs, current)
        async for key, saved in (scanned if logs else scan).states(kind):
            try:
                await export.entity(key, saved)
            except OSError:  # of the database or the output
                raise
            except Exception as error:  # noqa: BLE001 - a conversion may raise anything
                text = f"the export is incomplete, because {kind} {key!r} cannot be read"
                raise ValueError(f"{text}: {type(error).__name__}: {error}") from None
    if len(export.states) > 1:
        note(
            f"Warning: the states mix {described_versions(export.states)}. To get one version, add "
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

    scanned: ScannedLogs
    write: Output
    logs: bool
    current: Kind | None
    states: Counter[int] = field(default_factory=Counter)
    entries: Counter[int] = field(default_factory=Counter)

    async def entity(self, key: str, saved: Saved) -> None:
        row, version = Row.of(saved), (saved.version - 1) % VERSION_MAX + 1
        lists: dict[str, list[Entry]] = {}
        if self.current is not None:
            row, lists = _converted(self.current, key, row)
            version = self.current.version
        state = to_json(_fields(row.state.data) if row.state else {})
        self.write(b'{"key":%b,"version":%d,"state":%b' % (to_json(key), version, state))
        self.states[version] += 1
        if self.logs:
            self.write(b',"logs":{')
            for number, name in enumerate(sorted({*row.logs, *lists})):
                self.write(b"%b%b:[" % (b"," if number else b"", to_json(name)))
                await self._log(name, row.logs.get(name), lists.get(name, []))
                self.write(b"]")
            self.write(b"}")
        self.write(b"}\n")

    async def _log(self, name: str, log: Bounds | None, appended: list[Entry]) -> None:
        position = first = log.first if log else 0
        if log is not None:
            async for _, saved in self.scanned.entries(log):
                self._entry(name, Entry(*saved), position, first)
                position += 1
            if position != log.end:
                raise LookupError(f"{log.end - position} entries of its log {name} are missing")
        for number, entry in enumerate(appended, position):
            self._entry(name, entry, number, first)

    def _entry(self, name: str, entry: Entry, position: int, first: int) -> None:
        if self.current is None:
            version, value = entry.version, _fields(entry.data)[name]
        else:
            version = self.current.version
            value = _writable(unpack(pack(self.current.entries_of(name).decode(entry))))
        self.entries[version] += 1
        item = {"position": position, "version": version, "value": value}
        self.write((b"," if position > first else b"") + to_json(item))


def _converted(kind: Kind, key: str, row: Row) -> tuple[Row, dict[str, list[Entry]]]:
    """Return a row as the kind loads it, and the items of the lists that have become logs."""
    newest = max(one.version for one in (row.state, *row.logs.values()) if one is not None)
    if newest > kind.version:
        raise TypeError(f"it was saved as version {newest}, and the class has {kind.version}")
    for name in row.logs.keys() - kind.logs:
        warn_once(f"the export leaves out the log {kind.name}.{name}, which the class lacks")
    logs = {name: bounds for name, bounds in row.logs.items() if name in kind.logs}
    if row.state is None:
        return Row(None, logs), {}
    version, data = row.state
    data, lists = take_lists(data, kind.name, kind.logs)
    entries = {name: [Entry(version, x) for x in items] for name, items in lists.items() if items}
    return Row(Saved(kind.version, kind.restored(version, data, key)[0]), logs), entries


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
