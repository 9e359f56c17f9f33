"""Reads, saves and deletes the entries of maps.

Each entry is a row of the kind `~Kind.name`, saved in the one commit of its turn. Clearing a map
only drops its header, and saves a reminder that deletes the rows later, so that running calls can
still read them.
"""

import functools
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec import Raw

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._model.logs import Bounds, EntriesDroppedError, Entry
from parti.entities._model.maps import (
    LAST,
    Changed,
    KeyRange,
    LogsAndMaps,
    Rows,
    generation_of,
    new_header,
    place_of,
    size_of,
)
from parti.entities._model.saved_fields import take_dicts
from parti.entities._model.wire import ANY, Plan, pack
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError, with_retries
from parti.entities._runtime.map_changes import Change
from parti.entities._runtime.records import Effect, LoadedEntity, due_row
from parti.entities.stores import Due, Saved

# The method of the reminder that deletes rows. The reminder belongs to the kind of the rows, so
# that no erasure of the entity cancels it. A release without maps keeps it for a later owner.
DELETE_MAP: Final = "~delete-map"
_entry: Final = functools.partial(tuple.__new__, Entry)  # `Entry._make`, without a call in Python


@dataclass(slots=True, eq=False)
class _Queries:
    """The queries of one call."""

    common: Common
    loaded: LoadedEntity

    async def _stored_rows(self, header: Bounds, keys: Collection[str]) -> Rows:
        if not keys:
            return {}
        kind, prefix = place_of(self.loaded.id, header)
        ids = [(kind, prefix + key) for key in keys]
        rows = await self._query(functools.partial(self.common.entries.ask, ids))
        return {key: x and _entry(x) for key, x in zip(keys, map(rows.get, ids), strict=True)}

    async def _stored_keys(self, header: Bounds, wanted: KeyRange) -> list[str]:
        return await self._query(lambda: stored_keys(self.common, self.loaded.id, header, wanted))

    async def _query[T](self, ask: Callable[[], Awaitable[T]]) -> T:
        found = await with_retries(ask)
        if self.loaded.held.dropped:
            raise GiveBack("the partition was reloaded while the call read a map")
        return found


class TurnSource(_Queries):
    """The `Source` of a turn, which sees the earlier turns without waiting for their commits.

    It takes their changes before each query, whose snapshot may precede a commit that ends
    meanwhile. If another owner has changed the rows, the fence rejects the turn.
    """

    __slots__ = ()

    async def rows(self, header: Bounds, keys: Collection[str]) -> Rows:
        unsaved = self.common.map_changes.unsaved(self.loaded, header)
        found = {key: unsaved[key].after[key] for key in keys if key in unsaved}
        return found | await self._stored_rows(header, [x for x in keys if x not in found])

    async def keys(self, header: Bounds, wanted: KeyRange) -> tuple[list[str], Changed]:
        unsaved = self.common.map_changes.unsaved(self.loaded, header)
        changed = {key: change.after[key] is not None for key, change in unsaved.items()}
        return await self._stored_keys(header, wanted), changed

    def release(self, before: int) -> None:
        """Do nothing, because a turn needs no saved changes."""

    def copy(self) -> TurnSource:
        return self

    def close(self) -> None:
        """Do nothing, for the same reason."""


class SharedSource(_Queries):
    """The `Source` of a shared method, which sees the maps as of the commit of its state.

    It undoes later changes after each query, whose snapshot may include the latest turn.
    """

    __slots__ = ("_is_closed", "_position")

    def __init__(self, common: Common, loaded: LoadedEntity) -> None:
        super().__init__(common, loaded)
        self._is_closed = False
        self.release(common.map_changes.position(loaded))

    async def rows(self, header: Bounds, keys: Collection[str]) -> Rows:
        found = await self._stored_rows(header, keys)
        for change in reversed(self._later(header)):
            found |= {key: change.before[key] for key in change.before.keys() & found.keys()}
        return found

    async def keys(self, header: Bounds, wanted: KeyRange) -> tuple[list[str], Changed]:
        stored = await self._stored_keys(header, wanted)
        later = reversed(self._later(header))
        return stored, {key: x is not None for one in later for key, x in one.before.items()}

    def release(self, before: int) -> None:
        self._position = before
        self.common.map_changes.hold(self.loaded, self, before)

    def copy(self) -> SharedSource:
        other = SharedSource(self.common, self.loaded)
        other.release(self._position)
        return other

    def close(self) -> None:
        self._is_closed = True
        self.common.map_changes.release(self.loaded, self)

    def _later(self, header: Bounds) -> list[Change]:
        """Return all changes since a header, or raise if the rows may have had others."""
        if self._is_closed:
            raise RuntimeError(f"a call of {self.loaded.id[0]} ended while its task read a map")
        if not self.common.has_lease():
            raise GiveBack("the worker's lease ended while the call read a map")
        changes = [*self.common.map_changes.since(self.loaded, self, header)]
        last = changes[-1].new if changes else header
        if last is None:
            is_complete = self.common.now_ms() < changes[-1].deleted_ms
        else:
            is_complete = any(last[:3] == one[:3] for one in self.loaded.logs.values())
        if not is_complete:
            title = place_of(self.loaded.id, header)[0].removeprefix("~")
            how = "was cleared" if last is None else "has changed too much"
            raise EntriesDroppedError(f"{title} {how} since this call began: repeat the call")
        return changes


async def stored_keys(
    common: Common, entity: tuple[str, str], header: Bounds, wanted: KeyRange
) -> list[str]:
    """Return keys of a map as the database has them now; raise DatabaseUnavailableError."""
    kind, prefix = place_of(entity, header)
    after, before = prefix + wanted.after, prefix + wanted.before
    keys = await common.ask(common.database.keys_between(kind, after, before, wanted.limit))
    return [key[len(prefix) :] for key in keys]


def record_maps(
    common: Common, effect: Effect, maps: LogsAndMaps, headers: dict[str, Bounds]
) -> None:
    """Add a finished turn's changes to its effect, and to the entity's new headers."""
    for name in maps.cleared & headers.keys():
        delete_map_later(common, effect, headers.pop(name))
    for name, rows in maps.written.items():
        if rows:
            old = headers.get(name) or new_header(name, maps.version)
            headers[name], change = _write(
                effect, old, {x: maps.found[name][x] for x in rows}, rows
            )
            remember(common, effect, change)


def dicts_as_maps(
    effect: Effect, kind: ServedKind, state: Saved, headers: dict[str, Bounds]
) -> tuple[Saved, list[Change]]:
    """Move the saved dicts that the kind declares as maps into an effect and into new headers.

    Return the state without them, and the changes to `remember`.
    """
    (data, dicts), changes = take_dicts(state.data, kind.name, kind.maps), []
    for name, entries in dicts.items():
        if entries and name in headers:
            text = f"{kind.name}.{name} was saved both as a dict and as a map"
            raise TypeError(f"{text}: declare it as a dict again, and rename it with `upgrade`")
        if rows := {key: Entry(state.version, one) for key, one in entries.items()}:
            old = new_header(name, kind.version)
            headers[name], change = _write(effect, old, dict.fromkeys(rows), {**rows})
            effect.size_bytes += size_of(change.after)
            changes.append(change)
    return Saved(state.version, data), changes


def remember(common: Common, effect: Effect, change: Change) -> None:
    """Let the entity's calls see a change, whose effect must go to the committer."""
    changes, loaded = common.map_changes, effect.loaded
    changes.add(loaded, change)
    effect.outcome().add_done_callback(lambda _: changes.settle(loaded))


def _write(effect: Effect, old: Bounds, before: Rows, after: Rows) -> tuple[Bounds, Change]:
    kind, prefix = place_of(effect.loaded.id, old)
    for key, entry in after.items():
        effect.states[kind, prefix + key] = entry and Saved(*entry)
        effect.size_bytes += len(prefix) + len(key)
    removed, added = (sum(x is not None for x in rows.values()) for rows in (before, after))
    new = old._replace(first=old.first + removed + 1, end=old.end + added + 1)
    return new, Change(old, new, before, after)


def delete_map_later(common: Common, effect: Effect, header: Bounds) -> None:
    """Save the reminder that deletes all rows of a map, whose header the effect drops."""
    loaded, at_ms = effect.loaded, common.now_ms() + limits.DROPPED_ENTRIES_KEPT_MS
    kind, prefix = place_of(loaded.id, header)
    name = (kind, loaded.id[1], generation_of(header))
    effect.due[name] = due_row(name, at_ms, _deletion(prefix, "", at_ms), loaded.held.buckets)
    remember(common, effect, Change(header, None, {}, {}, at_ms))


async def delete_rows(common: Common, effect: Effect, row: Due) -> None:
    """Run a reminder that deletes a map's rows; it is due again at once if some may remain."""
    prefix, after = map(ANY.unpack, msgspec.msgpack.decode(row.call, type=Plan).args)
    limit = limits.DELETED_ENTRIES_PER_COMMIT
    try:
        query = common.database.keys_between(row.kind, prefix + after, prefix + LAST, limit)
        keys = await common.ask(query)
    except DatabaseUnavailableError as error:
        error.raise_if_refused()
        raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
    effect.states.update(((row.kind, key), None) for key in keys)
    effect.size_bytes += len(keys) * limits.ROW_BYTES
    if len(keys) == limit:  # it continues after them, and so passes no dead rows
        now_ms = common.now_ms()
        rest = _deletion(prefix, keys[-1][len(prefix) :], now_ms)
        effect.due[row[:3]] = row._replace(at_ms=now_ms, call=rest)


def _deletion(prefix: str, after: str, at_ms: int) -> bytes:
    return pack(Plan(DELETE_MAP, at_ms, [Raw(pack(prefix)), Raw(pack(after))]))
