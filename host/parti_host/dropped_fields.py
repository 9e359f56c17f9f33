"""Decides whether a turn may drop saved fields that the application's code does not declare."""

import contextlib
from typing import Final

import msgspec

from parti.entities._hosting import (
    EntryMark,
    Logs,
    LogsAndMaps,
    NewerFields,
    entry_as_json,
    to_json,
)
from parti_host.kinds import RemoteKind
from parti_host.lines import Line

_ANYWHERE: Final = "**"  # the place of names that may be fields of any object, or keys


def lost_field(known: NewerFields, kind: RemoteKind, line: Line) -> tuple[str, bytes] | None:
    """Return the path and the JSON of a field in `drops` that may hold a value, if there is one.

    A line with `ok` comes from code that cannot tell such fields from the keys of a dict. They then
    count only if a release declares them.
    """
    may_pass = bool(line.ok) or line.instead is not None
    for place, objects in (line.drops or {}).items():
        may_be_keys = bool(line.ok) or place == _ANYWHERE
        for name, raw in (field for one in objects for field in one.items()):
            if may_be_keys and not known.is_declared(kind.name, kind.version, place, name):
                continue
            try:
                is_default = known.has_default(kind.name, place, name, msgspec.json.decode(raw))
            except msgspec.DecodeError, RecursionError:  # such as a number that is out of range
                is_default = False
            if not (may_pass and is_default):
                return f"{place}.{name}", b"%b:%b" % (to_json(name), raw)
    return None


def sources(
    lost: bytes, line: Line, state: bytes, logs: Logs | None
) -> tuple[bytes, list[EntryMark]]:
    """Return what the state may have of a lost field's JSON, and the entries that may have it.

    `drops` names no entry, and an SDK may spell a value differently than it is saved.
    """
    done = line.instead or line
    if isinstance(logs, LogsAndMaps):
        for text in (lost, b"".join(lost.partition(b'":')[:2])):
            if entries := _entries_that_lose(text, done, logs):
                return b"" if done.ok else lost, entries
            if text in state:
                break
    return lost, []


def _entries_that_lose(text: bytes, done: Line, maps: LogsAndMaps) -> list[EntryMark]:
    """Return the entries that a turn has read, and from which it may remove a text."""
    found = []
    for name, rows in maps.found.items():
        values, deleted = (done.set or {}).get(name, {}), {*(done.delete or {}).get(name, ())}
        may_lose_all = not done.ok or name in (done.clear or ())
        for key, entry in rows.items():
            if entry and (may_lose_all or key in values or key in deleted):
                with contextlib.suppress(TypeError, ValueError):  # the turn has not got this entry
                    old = bytes(entry_as_json(name, entry.data, maps.entity[0]))
                    if old.count(text) > bytes(values.get(key, b"")).count(text):
                        found.append(EntryMark.of(name, key, entry))
    return found
