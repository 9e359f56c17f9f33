"""Saves, reads and deletes the entries of logs.

Each entry is a row of the reserved kind `~entry`, saved in the one commit of its turn. Dropping
entries only changes the bounds in the entity's row, and saves a reminder that deletes the rows
later, so that running calls can still read them.

The row of an entity with logs has a version above 2^30. Releases without logs take it for newer
state and run no method on it, so they cannot orphan its entries.
"""

import asyncio
import functools
import itertools
import math
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec import Raw

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.logs import NO_LOGS, Bounds, Entry, Logs, SavedLogs, entry_key
from parti.entities._model.saved_fields import take_lists
from parti.entities._model.values.codec import warn_once
from parti.entities._model.wire import ANY, Plan, pack
from parti.entities._runtime.code import NewerStateError, ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import Effect, LoadedEntity, due_row, until_saved
from parti.entities.stores import Due, EntityId, Saved, revision_of
from parti_common.net.backoff import Backoff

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


def open_logs(
    common: Common, loaded: LoadedEntity, kind: ServedKind, turn: Turn | None = None
) -> Logs | None:
    """Return the logs of a loaded entity for one call, or None if it can have none."""
    if not (kind.logs or loaded.logs):
        return None
    fetch = functools.partial(_fetch, common, None if turn is None else loaded)
    count = None if turn is None else turn.count
    return Logs(loaded.id, kind.logs, kind.version, loaded.logs, fetch, count)


def check_logs(kind: ServedKind, logs: SavedLogs) -> None:
    """Raise NewerStateError if this code could corrupt the saved logs of an entity."""
    for name, bounds in logs.items():
        title = f"{kind.name}.{name}"
        if bounds.version > kind.version:
            text = f"the log {title} was saved as version {bounds.version}"
            raise NewerStateError(f"{text}, and its owner still runs version {kind.version}")
        if name in kind.logs:
            continue
        if bounds.version == kind.version:
            text = f"this {kind.name} has the log {name}, which its owner's code does not declare"
            raise NewerStateError(f"{text}: update the owner, or raise `version` to remove the log")
        warn_once(
            f"saved state has the log {title}, which this code does not read; it is preserved"
        )


def lists_as_logs(loaded: LoadedEntity, kind: ServedKind, row: Row) -> tuple[Row, Effect | None]:
    """Convert the saved lists that the kind declares as logs. Return the row without them, and
    the effect that saves their items as entries, if they have any.
    """
    if row.state is None or not kind.logs:
        return row, None
    data, lists = take_lists(row.state.data, kind.name, kind.logs)
    effect, logs = Effect(loaded, is_turn=False), {**row.logs}
    for name, entries in lists.items():
        if entries:
            base = logs.get(name) or Bounds(secrets.token_hex(16), 0, 0, kind.version)
            logs[name] = base._replace(end=base.end + len(entries))
            _write(effect, base, base.end, entries, row.state.version)
            effect.size_bytes += sum(map(len, entries)) + len(entries) * limits.ROW_BYTES
    row = Row(Saved(row.state.version, data), logs)
    if not effect.states:
        return row, None
    effect.states[loaded.id] = row.encoded()
    return row, effect


def record_logs(effect: Effect, logs: Logs, now_ms: int) -> None:
    """Add a finished turn's entries to its effect, and put the bounds into the entity's row."""
    loaded = effect.loaded
    after = {} if logs.deleted else {**loaded.logs}
    if logs.deleted:
        for bounds in loaded.logs.values():
            delete_later(effect, bounds, bounds.end, now_ms)
    for name in logs.appended.keys() | logs.firsts.keys():
        base, (first, end) = logs.base(name), logs.bounds(name)
        if end:
            after[name] = Bounds(base.id or secrets.token_hex(16), first, end, logs.version)
            start = max(first, base.end)
            kept = logs.appended.get(name, [])[start - base.end :]
            _write(effect, after[name], start, kept, logs.version)
            delete_later(effect, base, min(first, base.end), now_ms)
    if loaded.id not in effect.states and after == loaded.logs:
        return
    loaded.saved = effect.states.get(loaded.id, loaded.saved)
    loaded.logs = {
        name: bounds._replace(version=logs.version) if name in logs.names else bounds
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


def delete_later(effect: Effect, log: Bounds, stop: int, now_ms: int) -> None:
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
    loop = asyncio.get_running_loop()
    deadline, backoff = loop.time() + limits.LOG_READ_S_MAX, Backoff()
    while True:
        try:
            rows = await load_entries(common, keys, room_bytes)
        except DatabaseUnavailableError as error:
            error.raise_if_refused()
            if loop.time() >= deadline:
                raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
            await asyncio.sleep(backoff.next_s(limits.DATABASE_RETRIES))
        else:
            return [None if row is None else Entry(*row) for row in rows]
