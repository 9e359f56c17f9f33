"""Searches a kind's saved entities for values of the fields that a release drops.

The dropped fields' classes are gone, so the search knows only names. Where it cannot tell which
record a name belongs to, the value counts. It reads a limited amount, because a worker waits.
"""

import contextlib
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from itertools import batched, chain
from typing import Any, Final

import msgspec

from parti.entities import _limits as limits
from parti.entities._model.field_names import Place
from parti.entities._model.logs import Bounds
from parti.entities._model.maps import LAST, KeyRange, is_map, place_of
from parti.entities._model.saved_fields import SavedFields
from parti.entities._model.values.plain import VALUE_ERRORS, unpack
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.logs import ENTRY_KIND, Row
from parti.entities._runtime.maps import stored_keys
from parti.entities._runtime.release_history import Change, Name, digest_of
from parti.entities.stores import EntityId, Saved

_TOO_MANY: Final = (
    f"its entities exceed the {limits.SEARCHED_ROWS_MAX:,} rows or "
    f"{limits.SEARCHED_BYTES_MAX >> 20} MiB that a starting worker searches for such values"
)


class _TooManyError(Exception):
    """The search has reached a limit."""


class Search:
    """One search of one kind."""

    def __init__(
        self, common: Common, kind: ServedKind, places: Mapping[str, Place], change: Change
    ) -> None:
        self._common = common
        self._kind = kind
        self._places = places
        self._change = change
        self._wanted = change.dropped | (change.added if change.may_be_rollback else set())
        self._nested = {name for place, name in self._wanted if place}
        # JSON may escape any other name.
        is_literal = all(name.isascii() and name.isidentifier() for _, name in self._wanted)
        self._marks = {name.encode() for _, name in self._wanted} if is_literal else {b""}
        # The value that every added field reads as, if there is a single one.
        defaults = [(places[place].defaults, name) for place, name in change.added]
        digests = {digest_of(x[name]) if name in x else "" for x, name in defaults}
        self._read_as = digests.pop() if len(digests) == 1 else ""
        self._rows = self._size_bytes = 0
        self._reason = ""
        self._is_rollback = False

    async def objection(self) -> str:
        """Return why saved values may be lost, or "" if none is. Raises DatabaseUnavailableError.

        A release may return if entities still have a name that it adds, because it has saved them.
        """
        for place, name in sorted(self._change.dropped):
            if self._places[place].is_positional:
                self._reason = f"`{name}` is saved by its position"
        try:
            after = ""
            while not self._is_decided() and (keys := await self._keys(after)):
                for (_, key), saved in (await self._load(self._kind.name, keys)).items():
                    await self._entity(key, saved)
                    if self._is_decided():
                        break
                after = keys[-1]
        except _TooManyError:
            self._reason = self._reason or _TOO_MANY
        return "" if self._is_rollback else self._reason

    def _is_decided(self) -> bool:
        return self._is_rollback if self._change.may_be_rollback else bool(self._reason)

    async def _keys(self, after: str) -> list[str]:
        query = self._common.database.keys
        return await self._common.ask(
            query(self._kind.name, after=after, limit=limits.SEARCHED_PAGE_ROWS)
        )

    async def _load(self, kind: str, keys: Iterable[str]) -> dict[EntityId, Saved]:
        """Return the rows, after counting them against the limits."""
        common, ids = self._common, [(kind, key) for key in keys]
        self._rows += len(ids)
        self._size_bytes += sum((await common.ask(common.database.stored_sizes(ids))).values())
        if self._rows > limits.SEARCHED_ROWS_MAX or self._size_bytes > limits.SEARCHED_BYTES_MAX:
            raise _TooManyError
        return await common.ask(common.database.load(ids))

    async def _entity(self, key: str, saved: Saved) -> None:
        try:
            row = Row.of(saved)
            if row.state is not None:
                self._state(key, row.state)
            for log, bounds in row.logs.items():
                is_empty_map = is_map(bounds) and bounds.first == bounds.end
                if ("", log) in self._wanted and not is_empty_map:
                    self._note(key, ("", log), [bounds.end])
                if self._nested:
                    await self._entries(key, bounds)
        except VALUE_ERRORS:
            self._reason = self._reason or f"the entity {key[:80]!r} cannot be searched for them"

    async def _entries(self, key: str, bounds: Bounds) -> None:
        async with contextlib.aclosing(self._pages(key, bounds)) as pages:
            async for kind, keys in pages:
                if self._is_decided():
                    return
                for entry in (await self._load(kind, keys)).values():
                    self._fields(key, bytes(entry.data))

    async def _pages(self, key: str, bounds: Bounds) -> AsyncGenerator[tuple[str, Iterable[str]]]:
        """Yield the kind and the keys of the rows of a log or a map, a page at a time."""
        size, entity = limits.SEARCHED_PAGE_ROWS, (self._kind.name, key)
        if not is_map(bounds):
            for some in batched(range(bounds.first, bounds.end), size, strict=False):
                yield ENTRY_KIND, map(bounds.key, some)
            return
        (kind, prefix), after = place_of(entity, bounds), ""
        while keys := await stored_keys(self._common, entity, bounds, KeyRange(after, LAST, size)):
            yield kind, [prefix + one for one in keys]
            after = keys[-1]

    def _state(self, key: str, state: Saved) -> None:
        self._fields(key, bytes(state.data))
        if state.version < self._kind.version and self._kind.upgrades:
            unknown = b""  # the conversion may still produce a dropped name
            with contextlib.suppress(Exception):  # the entity's calls report it
                unknown = self._kind.restored(state.version, state.data, key)[1]
            if unknown:
                self._fields(key, unknown)

    def _fields(self, key: str, data: bytes) -> None:
        """Search a state or an entry."""
        if not any(mark in data for mark in self._marks):
            return
        fields = SavedFields(data)
        decode: Any = msgspec.json.decode if fields.is_json else unpack
        for name, forms in fields.forms.items():
            if ("", name) in self._wanted:
                self._note(key, ("", name), decode(forms.plain))
            if self._nested:
                found = [*self._within(decode(forms.plain))]
                if forms.exact:  # which also has the fields that a record does not serialize
                    known = {one for one, _ in found}
                    found += (x for x in self._within(unpack(forms.exact)) if x[0] not in known)
                for one, value in found:
                    self._note(key, one, value)

    def _within(self, value: Any) -> Iterator[tuple[Name, Any]]:
        """Yield the wanted fields of all maps within a value."""
        pending = [value]
        for part in pending:
            if isinstance(part, dict):
                pending += chain(part, part.values())
                for name in self._nested.intersection(part):
                    wanted = (x for x in self._wanted if x[0] and x[1] == name)
                    yield from ((x, part[name]) for x in wanted if self._may_be_at(x[0], part))
            elif isinstance(part, list | tuple):
                pending += part

    def _may_be_at(self, place: str, record: dict[Any, Any]) -> bool:
        """Return False if a record has a name that a place never had, and fits another place."""
        return record.keys() <= self._change.names_ever[place] or not any(
            record.keys() <= one.names for other, one in self._places.items() if other
        )

    def _note(self, key: str, name: Name, value: Any) -> None:
        """Judge a saved value. It holds nothing if it is its default, or would be read as it is."""
        if name in self._change.added:
            self._is_rollback = True
        elif digest_of(value) not in (self._change.defaults.get(name), self._read_as):
            self._reason = self._reason or f"the entity {key[:80]!r} has a value in `{name[1]}`"
