"""`Map`: the field of a Python entity whose entries are saved separately, and found by key."""

import contextlib
import inspect
from collections.abc import Coroutine, Iterable
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, NoReturn, get_args, get_origin, override

from parti.entities import _limits as limits
from parti.entities._model import activity
from parti.entities._model.log_field import LogField
from parti.entities._model.logs import Entry
from parti.entities._model.map_edits import EditFinder
from parti.entities._model.maps import EntryMark, KeyRange, LogsAndMaps, checked_key
from parti.entities._model.newer_attributes import has_computed_default
from parti.entities._model.state import StateCodec
from parti.entities._model.unknown_fields import Noted, UnknownFields
from parti.entities._model.values import records
from parti.entities._model.values.compare import Comparison
from parti.entities._model.values.hints import bare
from parti.entities._model.values.plain import VALUE_ERRORS

_NOT_A_DICT: Final = "a map's entries are in the database, so await its `get`, `page` or `count`"


class Map[K: str, V]:
    """A field with entries by key. A turn costs what it touches, whatever the map's size.

    Declare it without a default, as `entries: parti.Map[str, Entry]`. Reads are awaited, and
    changes are not. Only a running turn or shared method of its entity can use it. A shared method
    sees the map and the other fields as of the same commit.

    A fetched or assigned value is saved as it is when the turn ends, so it can be edited in place.
    It belongs to its call, which fails if it keeps the value in a private attribute.
    """

    __slots__ = ("_field", "_key")
    _field: MapField
    _key: str

    def __init__(self) -> None:
        raise TypeError("a Map needs no default: declare it as in `seen: parti.Map[str, bool]`")

    def get(self, key: K) -> Coroutine[Any, Any, V | None]:
        """Return the value of a key, or None."""
        maps, opened = self._open()
        return opened.started(opened.get(maps, checked_key(key)))

    def get_many(self, keys: Iterable[K]) -> Coroutine[Any, Any, dict[K, V]]:
        """Return those of the keys that have a value. It needs one query per 256 keys."""
        if isinstance(keys, str):
            raise TypeError(
                f"`get_many` takes several keys, not the string {keys!r:.80}: use `get`"
            )
        maps, opened = self._open()
        return opened.started(opened.get_many(maps, [*map(checked_key, keys)]))

    def page(
        self, *, prefix: str = "", after: str = "", before: str | None = None, limit: int = 100
    ) -> Coroutine[Any, Any, dict[K, V]]:
        """Return entries in the order of their keys' UTF-8 bytes.

        Args:
            prefix: only keys that begin with this.
            after: only keys above this, such as the last key of the previous page.
            before: only keys below this.
            limit: 1 to 1,000. The page has fewer entries only if no more match.
        """
        maps, opened = self._open()
        return opened.started(opened.page(maps, KeyRange.of(prefix, after, before, limit)))

    def count(self) -> Coroutine[Any, Any, int]:
        """Return the number of entries, without reading them."""
        maps, opened = self._open()
        return opened.started(maps.size(self._field.name, opened.changed))

    def __setitem__(self, key: K, value: V) -> None:
        """Set the value of a key."""
        opened, name = self._change(key, has_value=True)
        opened.values[name] = value

    def __delitem__(self, key: K) -> None:
        """Delete the entry of a key, if there is one."""
        opened, name = self._change(key, has_value=False)
        opened.values.pop(name, None)

    def clear(self) -> None:
        """Delete all entries, at a cost that does not depend on their number.

        Their rows are deleted in the background, beginning after 60 seconds.
        """
        self._open()[0].clear(self._field.name)

    def _refuse(self, *_: object) -> NoReturn:
        raise TypeError(f"{self._field.title} cannot be read like a dict: {_NOT_A_DICT}")

    if not TYPE_CHECKING:  # so that type checkers report these uses too
        __bool__ = __len__ = __iter__ = __contains__ = __getitem__ = _refuse

    def _change(self, key: str, *, has_value: bool) -> tuple[OpenMap, str]:
        (maps, opened), key = self._open(), checked_key(key)
        maps.counter(self._field.name)
        maps.touch(self._field.name, [key])
        opened.changed[key] = has_value
        return opened, key

    def _open(self) -> tuple[LogsAndMaps, OpenMap]:
        maps, name = self._field.logs_of(self._key), self._field.name
        assert isinstance(maps, LogsAndMaps)
        if name not in maps.opened:
            maps.opened[name] = OpenMap(self._field)
        return maps, maps.opened[name]


class MapField(LogField):
    """The descriptor of a map in its class. As in a log, an entry is a state with one field."""

    handle = Map
    entry_bytes_max = limits.MAP_ENTRY_BYTES_MAX
    state: StateCodec  # of the entity's other fields

    @override
    def __set__(self, entity: object, value: object) -> NoReturn:
        raise AttributeError(f"{self.title} is a map: assign to its keys, or use its `clear`")

    def load(self, entry: Entry) -> tuple[Any, bytes, bytes]:
        """Return an entry's value, this code's encoding of it, and its unknown data."""
        if self.read_older is not None and entry.version < self._cls.version:
            values = {self.name: self.read_older(self, entry)}
            state = self._codec.encode(values, loaded=True)
            return values[self.name], state, b""
        values, state, unknown = self.loader.load_values(entry.data, self._upgrade(entry.version))
        return values[self.name], state, unknown

    def may_be_computed(self, entry: Entry, state: bytes) -> bool:
        """Return whether `load` may have added a default that the next read would compute again."""
        return self._has_computed_defaults and self._codec.saved_form(state) != entry.data

    @cached_property
    def _has_computed_defaults(self) -> bool:
        classes = (x.cls for _, choices in records.places(self.value_codec.hint) for x in choices)
        return any(has_computed_default(x, y) for x in classes for y in records.fields(x) or ())

    def converted(self, entry: Entry) -> bytes:
        """Return an older entry in this version. A conversion leaves no unknown data."""
        return self._codec.saved_form(self.load(entry)[1])

    def edited(self, fetched: dict[str, _Fetched]) -> set[str]:
        """Return the keys of the values that were changed in place."""
        values, states = [x.value for x in fetched.values()], [x.state for x in fetched.values()]
        verdicts = zip(fetched, values, states, self._edits.verdicts(values, states), strict=True)
        return {
            key
            for key, value, state, is_edited in verdicts
            if is_edited or (is_edited is None and not self._is_unchanged(value, state))
        }

    def are_current(self, entries: list[Entry]) -> bool:
        """Return True only if this code reads all data of the entries, and would save it alike."""
        has_this_version = all(entry.version == self._cls.version for entry in entries)
        return has_this_version and self._edits.are_ordinary([entry.data for entry in entries])

    @cached_property
    def _edits(self) -> EditFinder:
        return EditFinder(self._codec)

    def _is_unchanged(self, value: object, state: bytes) -> bool:
        """Return whether a value is still the one that `load` has returned with this encoding.

        It is encoded fully, because its plain form hides some changes, such as a time zone's.
        """
        if self.state_of(value) == state:
            return True
        try:
            return Comparison(signs=True).same([value], [self.value_in(state)])
        except VALUE_ERRORS:
            return False

    def state_of(self, value: object) -> bytes:
        """Return this code's encoding of a value, which validators cannot refuse."""
        return self._codec.encode({self.name: value}, loaded=True)

    def value_in(self, state: bytes) -> Any:
        """Return a new copy of the value that `load` has returned with this encoding."""
        return self._codec.decode(state)[self.name]


@dataclass(slots=True)
class _Fetched:
    value: Any
    state: bytes
    noted: Noted | None = None  # set if it has data that this code does not declare
    is_computed: bool = False  # a turn saves it, even unedited


@dataclass(slots=True, eq=False)
class OpenMap:
    """The values of a map during one call. Each key has one object, as in a dict."""

    own: MapField
    values: dict[str, Any] = field(default_factory=dict)  # those that were fetched or assigned
    changed: dict[str, bool] = field(default_factory=dict)  # see `maps.Changed`
    fetched: dict[str, _Fetched] = field(default_factory=dict)
    _reads: list[Coroutine[Any, Any, Any]] = field(default_factory=list)

    def started(self, read: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
        """Remember a read until it begins. Without `await`, it would be true like a found value."""
        while self._reads and not _is_unawaited(self._reads[-1]):
            del self._reads[-1]
        self._reads.append(read)
        return read

    def forget_reads(self) -> bool:
        """Return whether a read was not awaited."""
        reads, self._reads = self._reads, []
        return any(map(_is_unawaited, reads))

    def clear(self) -> None:
        for by_key in (self.values, self.changed, self.fetched):
            by_key.clear()

    async def get(self, maps: LogsAndMaps, key: str) -> Any:
        return (await self.get_many(maps, [key])).get(key)

    async def get_many(self, maps: LogsAndMaps, keys: list[str]) -> dict[str, Any]:
        values, changed = self.values, self.changed
        wanted = [key for key in keys if key not in values and key not in changed]
        rows, turn = await maps.look_up(self.own.name, wanted), activity.current()
        for key, entry in rows.items():
            if entry is not None and key not in values and key not in changed:
                values[key] = self._fetch(turn, maps, key, entry)
        return {key: values[key] for key in keys if key in values}

    async def page(self, maps: LogsAndMaps, wanted: KeyRange) -> dict[str, Any]:
        while True:
            header = maps.header(self.own.name)
            keys = await maps.keys(self.own.name, wanted, self.changed)
            found = await self.get_many(maps, keys)
            # Otherwise another task of the call has made the page short meanwhile.
            if header == maps.header(self.own.name) and all(self.changed.get(x, 1) for x in keys):
                return found

    def is_edited(self) -> bool:
        """Return whether a shared method has changed a value in place."""
        return bool(self.own.edited(self.fetched))

    def fetch_replaced(self, maps: LogsAndMaps) -> None:
        """Note the unknown data of the entries that a turn has replaced without reading them."""
        found = maps.found.get(self.own.name, {})
        for key in self.changed.keys() & self.values.keys() - self.fetched.keys():
            if (entry := found[key]) is not None:
                with contextlib.suppress(Exception):  # an unreadable entry can be replaced
                    self._fetch(activity.current(), maps, key, entry)

    def changes(self, unknown: UnknownFields | None) -> dict[str, bytes | None]:
        """Return the data of each entry that a turn has changed, also in place."""
        own, changed = self.own, self.changed
        changes: dict[str, bytes | None] = {x: None for x, y in changed.items() if not y}
        kept = {x: y for x, y in self.fetched.items() if not (x in changed or y.is_computed)}
        unedited = kept.keys() - own.edited(kept)
        for key, value in self.values.items():
            old = self.fetched.get(key)
            if old is None:
                changes[key] = own.encode(value)
            elif key not in unedited or (
                unknown is not None and unknown.has_moved(value, old.noted)
            ):
                changes[key] = own.encode(value, old.noted, partial(own.value_in, old.state))
        return changes

    def _fetch(
        self,
        turn: activity.Turn | activity.SharedCall | None,
        maps: LogsAndMaps,
        key: str,
        entry: Entry,
    ) -> Any:
        (value, state, unknown), noted = self.own.load(entry), None
        if turn is not None and turn.key_classes is not None:
            [value] = self.own.with_typed_keys([value])
            state = self.own.state_of(value)
        if isinstance(turn, activity.Turn) and (unknown or turn.unknown):
            fields = _unknown_fields(turn, maps, self.own.state)
            mark = EntryMark.of(self.own.name, key, entry)
            noted = fields.note_entry(self.own.value_codec, value, state, unknown, mark)
        self.fetched[key] = _Fetched(value, state, noted, self.own.may_be_computed(entry, state))
        return value


def _unknown_fields(turn: activity.Turn, maps: LogsAndMaps, codec: StateCodec) -> UnknownFields:
    """Return the turn's unknown data, which follows objects between its fields and entries."""
    owner = activity.TASK_OWNER.get()
    values = {} if owner is None else vars(owner.entity())
    if turn.unknown is None:
        turn.unknown = UnknownFields(codec, values, b"", b"")
    if not turn.unknown.knows_objects:
        fetched = (x.value for opened in maps.opened.values() for x in opened.fetched.values())
        turn.unknown.note_objects([*map(values.get, codec.codecs), *fetched])
    return turn.unknown


def _is_unawaited(read: Any) -> bool:
    return inspect.getcoroutinestate(read) == inspect.CORO_CREATED


def value_hint(hint: Any) -> Any:
    """Return the annotation of the values if a field's annotation is a `Map`, else None."""
    hint = bare(hint)
    if Map not in (hint, get_origin(hint)):
        return None
    value = (get_args(hint) or (str, Any))[-1]
    return type(None) if value is None else value


def check_keys(title: str, hint: Any) -> None:
    """Raise TypeError unless the annotation of a map has strings as its keys."""
    key, *rest = get_args(bare(hint)) or (str, Any)
    if bare(key) is not str or len(rest) != 1:
        text = "the keys of a map are strings, so declare it as `parti.Map[str, Value]`"
        raise TypeError(f"{title} is {hint!r}: {text}")
