"""Writes the entities of one kind as JSON lines, from one snapshot and without their classes.

Only a page of rows is in memory at a time, also of a long log. Like `parti entities show`, it
leaves out exact forms, which hold secrets in plain text.
"""

from __future__ import annotations

import contextlib
import json
import math
from collections.abc import Callable
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._limits import VERSION_MAX
from parti.entities._model.logs import Bounds
from parti.entities._model.saved_fields import SavedFields
from parti.entities._model.values.codec import VALUE_ERRORS
from parti.entities._model.values.plain import to_json, unpack
from parti.entities._runtime.logs import ENTRY_KIND, Row
from parti.entities.stores import Saved
from parti.entities.stores._scan import Scan, check_kind, open_scan

_SDK_PREFIX: Final = "~parti."  # of the fields that the TypeScript SDK saves for itself

Output = Callable[[bytes], object]


async def export_kind(
    url: str, kind: str, write: Output, note: Callable[[str], None], *, logs: bool = False
) -> int:
    """Write a line for each entity, in the order of their keys, and return their number."""
    count = 0
    async with contextlib.aclosing(await open_scan(url, snapshot=True)) as scan:
        check_kind(kind, [name async for name in scan.kinds()], note)
        async for key, saved in scan.states(kind):
            try:
                await _write_entity(scan, key, saved, write, logs=logs)
            except VALUE_ERRORS as error:
                text = f"the export is incomplete, because {kind} {key!r} cannot be read"
                raise ValueError(f"{text}: {error}") from None
            count += 1
    return count


async def _write_entity(scan: Scan, key: str, saved: Saved, write: Output, *, logs: bool) -> None:
    row, version = Row.of(saved), (saved.version - 1) % VERSION_MAX + 1
    state = to_json(_fields(row.state.data) if row.state else {})
    write(b'{"key":%b,"version":%d,"state":%b' % (to_json(key), version, state))
    if logs:
        write(b',"logs":{')
        for number, (name, bounds) in enumerate(sorted(row.logs.items())):
            write(b"%b%b:[" % (b"," if number else b"", to_json(name)))
            await _write_entries(scan, name, bounds, write)
            write(b"]")
        write(b"}")
    write(b"}\n")


async def _write_entries(scan: Scan, name: str, log: Bounds, write: Output) -> None:
    position, after = log.first, log.key(log.first - 1) if log.first else log.id
    async for _, (version, data) in scan.states(ENTRY_KIND, after, log.key(log.end)):
        entry = {"position": position, "version": version, "value": _fields(data)[name]}
        write((b"," if position > log.first else b"") + to_json(entry))
        position += 1
    if position != log.end:
        raise LookupError(f"{log.end - position} entries of its log {name} are missing")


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
