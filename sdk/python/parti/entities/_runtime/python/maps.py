"""Ends the use of maps by a Python call: encodes a turn's values, and checks that none is lost."""

from parti.entities._model.activity import Turn
from parti.entities._model.answers import is_expected
from parti.entities._model.kinds import Kind
from parti.entities._model.logs import Logs
from parti.entities._model.map_field import MapField, OpenMap
from parti.entities._model.maps import LogsAndMaps
from parti.entities._runtime.code import Outdated
from parti.entities._runtime.python import instances
from parti.entities._runtime.records import LoadedEntity


async def look_up_replaced(maps: LogsAndMaps) -> None:
    """Look up the entries that a turn has replaced unread, and note their unknown data."""
    while unread := _unread_keys(maps):
        for name, keys in unread.items():
            await maps.look_up(name, keys)
    for opened in _opened(maps):
        opened.fetch_replaced(maps)


def _unread_keys(maps: LogsAndMaps) -> dict[str, list[str]]:
    """Return, by map, the keys that a turn has changed and that were not looked up."""
    found = {name: maps.unread(name, opened.changed) for name, opened in maps.opened.items()}
    return {name: keys for name, keys in found.items() if keys}


def write_values(turn: Turn, maps: LogsAndMaps) -> None:
    """Pass what a turn has changed to the runtime. Nothing may wait since `look_up_replaced`."""
    if turn.unknown is not None:
        turn.unknown.in_maps = [[*opened.values.values()] for opened in _opened(maps)]
    for opened in _opened(maps):
        maps.write(opened.own.name, opened.changes(turn.unknown))


def convert_entries(logs: Logs | None, kind: Kind, outdated: Outdated) -> None:
    """Write entries that were looked up in the kind's version; raise ValueError if one fails."""
    for name, entries in outdated.items():
        field, converted = kind.entries_of(name), {}
        assert isinstance(logs, LogsAndMaps)
        assert isinstance(field, MapField)
        for key, entry in entries.items():
            try:
                converted[key] = field.converted(entry)
            except Exception as error:  # noqa: BLE001 - whatever the application's conversion raises
                text = f"the entry {key[:80]!r} of {field.title}: {type(error).__name__}: {error}"
                raise ValueError(text) from None
        logs.write(name, converted)


def is_edited(logs: Logs | None) -> bool:
    """Return whether a shared method has changed a value of a map in place."""
    return any(opened.is_edited() for opened in _opened(logs))


def check_use(title: str, logs: Logs | None, kind: Kind, entity: object) -> None:
    """Raise RuntimeError if a call did not await a read, or keeps a value."""
    _check_awaited(title, logs)
    if _keeps_value(logs, kind, entity):
        raise RuntimeError(
            f"{title} keeps a value of a map in a private attribute, where later changes would "
            "not be saved: keep its key or a copy"
        )


def check_raised(title: str, logs: Logs | None, error: BaseException) -> None:
    """Raise RuntimeError if a call has chosen its error, and did not await a read.

    That read is true, so the error may say that a new key is a duplicate.
    """
    if is_expected(error):
        _check_awaited(title, logs)


def _check_awaited(title: str, logs: Logs | None) -> None:
    for opened in _opened(logs):
        if opened.forget_reads():
            raise RuntimeError(f"{title} reads {opened.own.title} without `await`: add it")


def clean_up(logs: Logs | None, loaded: LoadedEntity, kind: Kind, entity: object) -> None:
    """Discard the entity's object if a call has left a value in a private attribute."""
    for opened in _opened(logs):
        opened.forget_reads()  # they would form a cycle
    if _keeps_value(logs, kind, entity):
        instances.discard(loaded)


def _keeps_value(logs: Logs | None, kind: Kind, entity: object) -> bool:
    values = [value for opened in _opened(logs) for value in opened.values.values()]
    if not (values and instances.private_attributes(entity)):
        return False
    holders = [one for opened in _opened(logs) for one in (opened.values, opened.fetched)]
    return instances.refers_to_removed(kind, entity, values, holders)


def _opened(logs: Logs | None) -> list[OpenMap]:
    return [*logs.opened.values()] if isinstance(logs, LogsAndMaps) else []
