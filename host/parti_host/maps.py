"""Gives the application the sizes and entries of maps, and takes a turn's changes to them.

A read changes nothing that the turn would save, so a lost job can run again with its grant.
"""

from typing import Final

import msgspec

from parti.entities._hosting import (
    KeyRange,
    Logs,
    LogsAndMaps,
    checked_key,
    entry_as_json,
    json_entry,
    to_json,
)
from parti_host.lines import Line


class _Read(msgspec.Struct, frozen=True):
    """A read of `keys`, or else of a page with the changes that the turn has made so far."""

    map: str
    keys: list[str] | None = None
    prefix: str = ""
    after: str = ""
    before: str | None = None
    limit: int = 100
    clear: bool = False
    set: list[str] = []
    delete: list[str] = []


_decode: Final = msgspec.json.Decoder(_Read).decode


def counts_field(logs: Logs) -> bytes:
    """Return the field `maps` of a request line after a comma, if the kind has maps."""
    if not isinstance(logs, LogsAndMaps):
        return b""
    headers = {name: logs.header(name) for name in logs.maps}
    counts = {name: {"count": x.end - x.first if x else 0} for name, x in headers.items()}
    return b',"maps":%b' % to_json(counts)


async def read_map(logs: Logs, body: bytes) -> list[bytes]:
    """Return the JSON of each entry that the body of a request selects."""
    try:
        read = _decode(body)
    except msgspec.DecodeError as error:
        raise ValueError(f"the read of a map is wrong: {error}") from None
    maps, name, own = _maps_with(logs, read.map), read.map, frozenset[str]()
    if read.keys is None:
        keys, own = await _page_keys(maps, read), frozenset(read.set)
    else:
        keys = [*dict.fromkeys(map(checked_key, read.keys))]
    rows = await maps.look_up(name, [key for key in keys if key not in own])
    found = []
    for key in keys:
        if key in own:
            found.append(b'{"key":%b}' % to_json(key))
        elif (entry := rows[key]) is not None:
            value = entry_as_json(name, entry.data, logs.entity[0])
            found.append(b'{"key":%b,"version":%d,"value":%b}' % (to_json(key), entry[0], value))
    return found


async def _page_keys(maps: LogsAndMaps, read: _Read) -> list[str]:
    wanted = KeyRange.of(read.prefix, read.after, read.before, read.limit)
    changed = dict.fromkeys(read.set, True) | dict.fromkeys(read.delete, False)
    if not read.clear:
        return await maps.keys(read.map, wanted, changed)
    kept = (x for x, has_value in changed.items() if has_value and wanted.after < x < wanted.before)
    return sorted(kept)[: wanted.limit]


async def change_maps(logs: Logs | None, line: Line) -> None:
    """Pass a turn's changes of maps to the runtime; raise ValueError if they are wrong."""
    for name in line.clear or ():
        _maps_with(logs, name).clear(name)
    values, deleted = line.set or {}, line.delete or {}
    for name in dict.fromkeys([*values, *deleted]):
        maps = _maps_with(logs, name)
        changes: dict[str, bytes | None] = {
            checked_key(key): json_entry(name, value) for key, value in values.get(name, {}).items()
        }
        changes |= dict.fromkeys(map(checked_key, deleted.get(name, ())))
        await maps.look_up_changed(name, changes)
        maps.write(name, changes)


def _maps_with(logs: Logs | None, name: str) -> LogsAndMaps:
    if not (isinstance(logs, LogsAndMaps) and name in logs.maps):
        raise ValueError(f"the manifest lists no map {name!r} for this kind")
    return logs
