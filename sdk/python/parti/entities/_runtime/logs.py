"""Saves, reads and deletes the entries of logs.

Each entry is a row of the reserved kind `~entry`, saved in the one commit of its turn. Dropping
entries only changes the bounds in the entity's row, and saves a reminder that deletes the rows
later, so that running calls can still read them.

The headers of maps are among those bounds, and `maps.py` has what differs for them.

The row of an entity with logs has a version above 2^30. Releases without logs take it for newer
state and run no method on it, so they cannot orphan its entries.
"""

import functools
import itertools
import math
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.logs import NO_LOGS, Bounds, Entry, Logs, SavedLogs, entry_key
from parti.entities._model.maps import LogsAndMaps, is_map
from parti.entities._model.saved_fields import take_lists
from parti.entities._model.values.codec import warn_once
from parti.entities._model.wire import ANY, Plan, pack
from parti.entities._runtime.code import NewerStateError, ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import with_retries
from parti.entities._runtime.map_changes import Change
from parti.entities._runtime.maps import (
    SharedSource,
    TurnSource,
    delete_map_later,
    dicts_as_maps,
    record_maps,
)
from parti.entities._runtime.records import Effect, LoadedEntity, due_row, until_saved
from parti.entities.stores import Due, EntityId, Saved, revision_of
from parti.entities.stores._map_rows import map_of

ENTRY_KIND: Final = "~entry"
# The method of the reminder that deletes rows. A release without logs finds no method of that name,
# so it keeps the reminder for a later owner.
DELETE_ENTRIES: Final = "~delete-entries"
# Drops that begin within this many positions share a reminder, so that few rows wait.
_POSITIONS_PER_REMINDER: Final = 64


class _Wrapped(msgspec.Struct):
    """The data of a row with logs."""

    logs: dict[str, Bounds]
    state: bytes  # empty if the entity has only logs


_unwrap: Final = msgspec.msgpack.Decoder(_Wrapped).decode


class Row(NamedTuple):
    """What the row of an entity holds."""

    state: Saved | None
    logs: SavedLogs = NO_LOGS

    @staticmethod
    def of(saved: Saved | None) -> Row:
        """Decode a row as the database returned it."""
        if saved is None or saved.version <= limits.VERSION_MAX:
            return Row(saved)
        row = _unwrap(saved.data)
        state = Saved(saved.version - limits.VERSION_MAX, row.state) if row.state else None
        return Row(state, row.logs)

    def revision(self) -> str:
        """Return a short hash of the state, by which a repair names the state that it changes."""
        return revision_of(self.state).hex()[:16] or "none"

    def encoded(self) -> Saved | None:
        """Return the row to save. Without logs it is the state alone, which every release reads."""
        if not self.logs:
            return self.state
        version, data = self.state or (max(log.version for log in self.logs.values()), b"")
        return Saved(version + limits.VERSION_MAX, pack(_Wrapped({**self.logs}, data)))


def holds_entries(kind: str) -> bool:
    """Return whether the rows of a kind are the entries of logs or of a map, and not entities."""
    return kind == ENTRY_KIND or map_of(kind) is not None


def open_logs(
    common: Common, loaded: LoadedEntity, kind: ServedKind, turn: Turn | None = None
) -> Logs | None:
    """Return the logs and maps of a loaded entity for one call, or None if it can have none.

    A shared method must close them.
    """
    if not (kind.logs or kind.maps or loaded.logs):
        return None
    fetch = functools.partial(_fetch, common, None if turn is None else loaded)
    count = None if turn is None else turn.count
    arguments = (loaded.id, kind.logs, kind.version, loaded.logs, fetch, count)
    if not kind.maps:
        return Logs(*arguments)
    source = SharedSource(common, loaded) if turn is None else TurnSource(common, loaded)
    return LogsAndMaps(*arguments, maps=kind.maps, source=source)


def check_logs(kind: ServedKind, logs: SavedLogs) -> None:
    """Raise NewerStateError if this code could corrupt an entity's saved logs or maps."""
    for name, bounds in logs.items():
        title = f"{kind.name}.{name}"
        what, own = ("map", kind.maps) if is_map(bounds) else ("log", kind.logs)
        if bounds.version > kind.version:
            text = f"the {what} {title} was saved as version {bounds.version}"
            raise NewerStateError(f"{text}, and its owner still runs version {kind.version}")
        if name in own:
            continue
        if name in kind.logs or name in kind.maps:
            raise TypeError(f"{title} was saved as a {what}: give the new field another name")
        if bounds.version == kind.version:
            raise NewerStateError(
                f"this {kind.name} has the {what} {name}, which its owner's code does not declare: "
                f"update the owner, or raise `version` to remove the {what}"
            )
        warn_once(
            f"saved state has the {what} {title}, which this code does not read; it is preserved"
        )


def move_items(
    loaded: LoadedEntity, kind: ServedKind, row: Row
) -> tuple[Row, Effect | None, Sequence[Change]]:
    """Convert the saved lists and dicts that the kind declares as logs and maps.

    Return the row without them. If they have items, also return the effect that saves those as
    entries, and its changes of maps.
    """
    if row.state is None or not (kind.logs or kind.maps):
        return row, None, ()
    data, lists = take_lists(row.state.data, kind.name, kind.logs)
    effect, logs = Effect(loaded, is_turn=False), {**row.logs}
    for name, entries in lists.items():
        if entries:
            base = logs.get(name) or Bounds(secrets.token_hex(16), 0, 0, kind.version)
            logs[name] = base._replace(end=base.end + len(entries))
            _write(effect, base, base.end, entries, row.state.version)
            effect.size_bytes += sum(map(len, entries)) + len(entries) * limits.ROW_BYTES
    state, changes = dicts_as_maps(effect, kind, Saved(row.state.version, data), logs)
    row = Row(state, logs)
    if not effect.states:
        return row, None, ()
    effect.states[loaded.id] = row.encoded()
    return row, effect, changes


def record_logs(common: Common, effect: Effect, logs: Logs) -> None:
    """Add a finished turn's entries to its effect, and put the bounds into the entity's row."""
    loaded, now_ms, names = effect.loaded, common.now_ms(), logs.names
    after = {} if logs.deleted else {**loaded.logs}
    if logs.deleted:
        delete_all_later(common, effect, loaded.logs)
    if isinstance(logs, LogsAndMaps):
        record_maps(common, effect, logs, after)
        names = (*names, *logs.maps)
    for name in logs.appended.keys() | logs.firsts.keys():
        base, (first, end) = logs.base(name), logs.bounds(name)
        if end:
            after[name] = Bounds(base.id or secrets.token_hex(16), first, end, logs.version)
            start = max(first, base.end)
            kept = logs.appended.get(name, [])[start - base.end :]
            _write(effect, after[name], start, kept, logs.version)
            _delete_later(effect, base, min(first, base.end), now_ms)
    if loaded.id not in effect.states and after == loaded.logs:
        return
    loaded.saved = effect.states.get(loaded.id, loaded.saved)
    loaded.logs = {
        name: bounds._replace(version=logs.version) if name in names else bounds
        for name, bounds in after.items()
    }
    effect.states[loaded.id] = row = Row(loaded.saved, loaded.logs).encoded()
    effect.size_bytes += len(row.data) if row else 0


def delete_entries(effect: Effect, row: Due, now_ms: int) -> None:
    """Run a reminder that deletes dropped entries; it is due again at once if some remain."""
    log_id, start, stop = map(ANY.unpack, msgspec.msgpack.decode(row.call, type=Plan).args)
    middle = min(stop, start + limits.DELETED_ENTRIES_PER_COMMIT)
    for position in range(start, middle):
        effect.states[ENTRY_KIND, entry_key(log_id, position)] = None
    effect.size_bytes += (middle - start) * limits.ROW_BYTES
    rest = row._replace(at_ms=now_ms, call=_deletion(log_id, middle, stop, now_ms))
    effect.due[row[:3]] = rest if middle < stop else None


def _write(effect: Effect, log: Bounds, start: int, entries: list[bytes], version: int) -> None:
    for position, data in enumerate(entries, start):
        effect.states[ENTRY_KIND, log.key(position)] = Saved(version, data)


def delete_all_later(common: Common, effect: Effect, logs: SavedLogs) -> None:
    """Save the reminders that delete the rows of all logs and maps of a deleted entity."""
    for bounds in logs.values():
        if is_map(bounds):
            delete_map_later(common, effect, bounds)
        else:
            _delete_later(effect, bounds, bounds.end, common.now_ms())


def _delete_later(effect: Effect, log: Bounds, stop: int, now_ms: int) -> None:
    """Save the reminder that deletes a log's rows from its former `first` up to `stop`.

    A reminder of the same name that it replaces has no other rows to delete.
    """
    if stop > log.first:
        loaded, at_ms = effect.loaded, now_ms + limits.DROPPED_ENTRIES_KEPT_MS
        start = log.first - log.first % _POSITIONS_PER_REMINDER
        name = (*loaded.id, f"~{log.key(start)}")
        plan = _deletion(log.id, start, stop, at_ms)
        effect.due[name] = due_row(name, at_ms, plan, loaded.held.buckets)


def _deletion(log_id: str, start: int, stop: int, at_ms: int) -> bytes:
    return pack(Plan(DELETE_ENTRIES, at_ms, [Raw(pack(x)) for x in (log_id, start, stop)]))


async def load_entries(common: Common, keys: Sequence[str], room_bytes: int) -> list[Saved | None]:
    """Load the entries of the first keys: at least one, and few more than fill `room_bytes`.

    Raises DatabaseUnavailableError.
    """
    ids: list[EntityId] = [(ENTRY_KIND, key) for key in keys]
    unsized = math.ceil((room_bytes + limits.LOG_READ_SLACK_BYTES) / limits.VALUE_BYTES_MAX)
    if len(ids) > unsized:
        sizes = await common.entry_sizes.ask(ids)
        ends = itertools.accumulate(sizes.get(name, limits.VALUE_BYTES_MAX) for name in ids)
        fitting = sum(end <= room_bytes for end in ends)
        ids = ids[: fitting + 1]
    rows = await common.entries.ask(ids)
    return [rows.get(name) for name in ids]


async def _fetch(
    common: Common, loaded: LoadedEntity | None, keys: Sequence[str], room_bytes: int
) -> list[Entry | None]:
    """Load entries as `load_entries` does; raise GiveBack if the database stays away.

    A turn passes its entity, because the turns before it may not be saved yet.
    """
    if loaded is not None:
        await until_saved(loaded)
    rows = await with_retries(lambda: load_entries(common, keys, room_bytes))
    return [None if row is None else Entry(*row) for row in rows]
