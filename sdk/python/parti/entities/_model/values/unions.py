"""The table of a union's members, with which other code reads a plain form as the same classes.

A plain form has no class names. Its writer has verified that it gets the value back if it takes,
for each map, the member with the nearest field names. A reader with other classes repeats that
choice with the writer's table, and then takes its own class of the chosen name.

A table maps each *place*, the key of the enclosing record's field, to the members in the order of
the annotation. The annotated value itself has the place "".
"""

import functools
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum
from itertools import combinations
from typing import Any, Final, Literal, get_args, get_origin

import msgspec
from xxhash import xxh3_64_intdigest

from parti.entities._model.values import records
from parti.entities._model.values.compare import reachable
from parti.entities._model.values.hints import Option
from parti.entities._model.values.plain import pack

# A class's name and its encoded field names; a dict has none. A shortened table has only a hash of
# the name for a member that its value does not use, and ends with a digest of the complete list.
Member = tuple[str, list[str] | None] | int
Table = dict[str, list[Member]]

_read_table: Final = msgspec.msgpack.Decoder(Table).decode
_TABLES_CACHED_MAX: Final = 256
_DICT: Final = ("dict", None)
# In an entry of a map, the dict whose item it was. The values may have had dicts too, or not.
_ENCLOSING: Final = ("enclosing dict", None)


class UnknownMemberError(LookupError):
    """A value was saved as a member that the reader's annotation lacks."""


class Unions:
    """The unions of one annotation. `table` is empty if a tag or the type tells all apart."""

    def __init__(self, hint: Any) -> None:
        self._members: dict[str, list[tuple[str, list[str] | None]]] = {}
        self._untagged: dict[str, None] = {}
        self.indistinct: set[type] = set()  # members that only an exact form tells apart
        for place, choices in records.places(hint):
            self.indistinct.update(_indistinct(choices))
            maps, listed = maps_among(choices), self._members.setdefault(place, [])
            listed += (member for member in map(_member, maps) if member not in listed)
            if _need_table([option.cls for option in maps]):
                self._untagged[place] = None
                self.indistinct.update(_listed_in_reverse(maps, listed))
        self._table: Table = {place: [*self._members[place]] for place in self._untagged}
        self.table = pack(self._table) if self._table else b""
        self.names = frozenset(x for place in self._untagged for x, _ in self._members[place])
        self.own = self._with_own({}) if self._table else None  # for a writer with the same table
        self.written = functools.lru_cache(_TABLES_CACHED_MAX)(self._written)

    def shortened(self, value: Any) -> bytes:
        """Return the table without the field names of the members that a value does not use."""
        used = {type(part).__name__ for part in reachable([value]).values()} | {"dict"}
        table: Table = {}
        for place in self._untagged:
            members = self._members[place]
            if any(name in used for name, _ in members):
                table[place] = [x if x[0] in used else _hash(x[0]) for x in members]
                table[place].append(_digest(members))
        return pack(table) if table else b""

    def extended(self, others: Iterable[bytes]) -> bytes:
        """Return the table, with other tables' places that lie in fields unknown to this code."""
        tables = (_read_table(other) for other in others if other)
        more = {x: found for table in tables for x, found in table.items()}
        more = {place: found for place, found in more.items() if place not in self._members}
        return pack(self._table | more) if more else self.table

    def _written(self, table: bytes) -> Written | None:
        """Return the writer's members, unless a saved table has the same ones as this code."""
        saved = _read_table(table) if table else {}
        own = {place: self._members[place] for place in saved if self._members.get(place)}
        changed = {x: saved[x] for x, members in own.items() if not _alike(saved[x], members)}
        return self._with_own(changed) if changed else None

    def _with_own(self, changed: Table) -> Written:
        table = self._table | changed
        own_names = {x: {name for name, _ in self._members[x]} for x in table}
        if _ENCLOSING in table.get("", ()):
            table[""] = [_DICT if x == _ENCLOSING else x for x in table[""]]
            own_names[""].add(_DICT[0])
        return Written(table, own_names)


class Written:
    """The members that a value's writer had at each place."""

    def __init__(self, table: Table, own_names: dict[str, set[str]]) -> None:
        self._table = table
        self._own_names = own_names

    def affects(self, place: str, hint: Any) -> bool:
        """Return whether a value of this annotation, at this place, has one of these places."""
        return any((inner or place) in self._table for inner, _ in records.places(hint))

    def describes(self, raw: dict[Any, Any], place: str) -> bool:
        """Return whether a map has exactly the keys of one of the writer's records."""
        return any(raw.keys() == {*(keys or ())} for _, keys in self._candidates(raw, place))

    def choices(self, raw: dict[Any, Any], place: str, own: Sequence[Option]) -> list[Option]:
        """Return the reader's classes that the writer can have meant by a map, in its order.

        The result is empty if the table says nothing about the map.
        """
        found: list[Option] = []
        for name, keys in self._candidates(raw, place):
            if named := [option for option in maps_among(own) if _member(option)[0] == name]:
                found += named
                if keys is not None and not _has_required({*raw, *keys}, named[0].cls):
                    break  # it fails because the class has changed, so no later member is meant
            elif not found and name not in self._own_names[place]:
                return self._renamed(name, place, own)
        return found

    def _candidates(self, raw: dict[Any, Any], place: str) -> list[tuple[str, list[str] | None]]:
        members = [x for x in self._table.get(place, ()) if not isinstance(x, int)]
        exact = [x for x in members if x[1] is None or raw.keys() == {*x[1]}]
        return exact or sorted(members, key=lambda x: len(raw.keys() ^ (x[1] or ())))

    def _renamed(self, name: str, place: str, own: Sequence[Option]) -> list[Option]:
        """Return the classes that the writer lacked, one of which may be the renamed member."""
        had = {x if isinstance(x, int) else _hash(x[0]) for x in self._table[place]}
        if new := [x for x in maps_among(own) if _hash(_member(x)[0]) not in had]:
            return new
        raise UnknownMemberError(f"it has a `{name}`, which the annotation lacks")


def for_items(table: bytes) -> bytes:
    """Return the table of a dict as the table of each of its values."""
    found = _read_table(table) if table else {}
    if "" not in found:
        return table
    return pack(found | {"": [_ENCLOSING if x == _DICT else x for x in found[""]]})


def names_in(table: bytes) -> set[str]:
    """Return the names of the members that an encoded table describes."""
    members = (x for found in (_read_table(table) if table else {}).values() for x in found)
    return {member[0] for member in members if not isinstance(member, int)}


def members_in(raw: Any, table: bytes) -> Iterator[list[str]]:
    """Yield, for each map of a plain form that a table describes, the members with its keys."""
    places, pending = _read_table(table), [(raw, "")]
    for node, place in pending:
        if isinstance(node, list):
            pending += ((item, place) for item in node)
        elif isinstance(node, dict):
            members = (x for x in places.get(place, ()) if not isinstance(x, int))
            if names := [name for name, keys in members if keys and node.keys() == {*keys}]:
                yield names
            pending += ((x, key if names or key in places else place) for key, x in node.items())


def maps_among(choices: Iterable[Option]) -> list[Option]:
    """Return the members of a union whose plain form is a map: records and dicts."""
    return [x for x in choices if records.fields(x.cls) is not None or issubclass(x.cls, dict)]


def _member(option: Option) -> tuple[str, list[str] | None]:
    declared = records.fields(option.cls)
    if declared is None:
        return _DICT
    return option.cls.__name__, [field.key for field in declared.values()]


def _hash(name: str) -> int:
    """Return two bytes for a name. A collision only makes the reader refuse a renamed member."""
    return xxh3_64_intdigest(name.encode()) & 0xFFFF


def _digest(members: list[tuple[str, list[str] | None]]) -> int:
    return xxh3_64_intdigest(pack(members))


def _alike(saved: list[Member], own: list[tuple[str, list[str] | None]]) -> bool:
    return saved == own or saved[-1] == _digest(own)


def _has_required(keys: set[Any], cls: type) -> bool:
    declared = (records.fields(cls) or {}).items()
    return all(x.key in keys or name in keys for name, x in declared if x.required)


def _need_table(classes: list[Any]) -> bool:
    """Return whether only their field names tell the maps of several classes apart."""
    if len(classes) < 2 or all(records.fields(cls) is None for cls in classes):
        return False
    configs = (getattr(cls, "__struct_config__", None) for cls in classes)
    if all(config is not None and config.tag is not None for config in configs):
        return False
    first, *others = map(_literals, classes)
    shared = (key for key in first if all(key in other for other in others))
    return not any(any(first[key].isdisjoint(other[key]) for other in others) for key in shared)


def _indistinct(choices: Sequence[Option]) -> Iterator[type]:
    """Yield the members that a table cannot describe: several enums, several classes that are
    encoded without field names, and untagged records of one name.
    """
    classes = [x.cls for x in choices if get_origin(x.hint) is not Literal]
    for group in ({x for x in classes if issubclass(x, Enum)}, {*filter(_lacks_names, classes)}):
        yield from group if len(group) > 1 else ()
    for one, other in combinations(maps_among(choices), 2):
        is_other = (one.cls, one.args) != (other.cls, other.args)
        if is_other and one.cls.__name__ == other.cls.__name__:
            yield from pair if _need_table(pair := [one.cls, other.cls]) else ()


def _listed_in_reverse(maps: list[Option], listed: Sequence[Member]) -> Iterator[type]:
    """Yield members with equal field names whose order another field of their place reverses."""
    for one, other in combinations(maps, 2):
        first, second = _member(one), _member(other)
        if {*(first[1] or ())} == {*(second[1] or ())} and listed.index(first) > listed.index(
            second
        ):
            yield from (one.cls, other.cls)


def _lacks_names(cls: Any) -> bool:
    """Return whether the plain form of a class with fields has neither their names nor a tag."""
    if config := getattr(cls, "__struct_config__", None):
        return config.array_like and config.tag is None
    return hasattr(cls, "_fields") or getattr(cls, "__pydantic_root_model__", False)


def _literals(cls: type) -> dict[str, set[Any]]:
    declared = (records.fields(cls) or {}).values()
    return {x.key: {*get_args(x.hint)} for x in declared if get_origin(x.hint) is Literal}
