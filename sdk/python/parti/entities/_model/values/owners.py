"""Keeps the saved fields that this code does not declare with the objects that own them.

The objects do not hold these fields, so the application never sees them. A turn notes the owners
by identity when it begins, and writes the fields into the encodings of the same objects when it
ends, wherever those are by then.

A new object counts as a changed copy of an owner if the owner has left the state, and the new one
holds a value that only the owner had, under the same name and by identity. That can be wrong:
`replace` calls the constructor just as code does that makes an object's successor.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import date
from typing import Any
from uuid import UUID

from parti.entities._model.values import exact, records
from parti.entities._model.values.codec import Forms
from parti.entities._model.values.compare import is_mutable
from parti.entities._model.values.located import in_exact, in_plain, objects_in
from parti.entities._model.values.plain import pack, unpack


@dataclass(slots=True)
class _Unknown:
    """The unknown fields of one object, as its saved forms have them."""

    plain: dict[Any, Any] = field(default_factory=dict)
    exact: dict[Any, Any] = field(default_factory=dict)
    plain_in_exact: list[str] = field(default_factory=list)  # the key "p" of the exact form


class Owners:
    """The objects of one turn that have unknown fields."""

    def __init__(self, values: Iterable[Any]) -> None:
        self._unknown: dict[int, _Unknown] = {}
        self.copied: set[type] = set()  # the classes of which `follow_copies` has inferred a copy
        self._before: dict[int, Any] = {}  # by id, all records and dicts at the turn's beginning
        self._sources: dict[tuple[type, Any, int], tuple[Any, Any]] = {}
        for one in (one for value in values for one in objects_in(value)):
            self._before[id(one)] = one
            for name, own in _separate_values(one):
                self._sources[type(one), name, id(own)] = one, own  # keeps the id in use

    def note(self, value: Any, saved: Forms) -> None:
        """Note the unknown fields in the forms from which a value was decoded."""
        for owner, node in in_plain(value, unpack(saved.plain), saved=True):
            if found := _undeclared(owner, node):
                self._unknown.setdefault(id(owner), _Unknown()).plain = found
        for owner, node in in_exact(value, unpack(saved.exact), saved=True) if saved.exact else ():
            if found := _undeclared(owner, node["v"]):
                unknown = self._unknown.setdefault(id(owner), _Unknown())
                unknown.exact = found
                unknown.plain_in_exact = [key for key in node.get("p", ()) if key in found]

    def follow_copies(self, values: Iterable[Any], entries: list[Any]) -> set[type]:
        """Give the unknown fields of removed owners to their changed copies.

        Returns the classes of which an owner is gone while another object was constructed. The
        turn's log `entries` are encoded already, so a copy among them counts as constructed.
        """
        present = {id(one): one for value in values for one in objects_in(value)}
        gone = self._unknown.keys() - present.keys()
        copied, constructed = set(), set()
        for one in (one for at, one in present.items() if gone and at not in self._before):
            source = self._source(one)
            if id(source) in gone:
                self._unknown[id(one)] = self._unknown[id(source)]
                copied.add(id(source))
                self.copied.add(type(one))
            elif source is None or id(source) in present:
                constructed.add(type(one))
        logged = {id(one): type(one) for one in objects_in(entries)}
        constructed.update(cls for at, cls in logged.items() if at not in self._before)
        return constructed & {type(self._before[at]) for at in gone - copied - logged.keys()}

    def among(self, value: Any) -> list[Any]:
        """Return the objects within a value that have unknown fields."""
        return [one for one in objects_in(value) if id(one) in self._unknown]

    def has_exact(self, owner: Any) -> bool:
        """Return whether an owner's unknown fields were saved in an exact form."""
        return bool(self._unknown[id(owner)].exact)

    def into_plain(self, value: Any, form: bytes) -> bytes:
        """Return a value's plain form with the unknown fields of its objects."""
        tree = unpack(form)
        for owner, node in [*in_plain(value, tree)]:
            if unknown := self._unknown.get(id(owner)):
                node.update({key: item for key, item in unknown.plain.items() if key not in node})
        return pack(tree)

    def into_exact(self, value: Any, form: bytes) -> bytes:
        """Return a value's exact form with the unknown fields of its objects."""
        tree = unpack(form)
        for owner, node in [*in_exact(value, tree)]:
            if unknown := self._unknown.get(id(owner)):
                found = unknown.exact or exact.Writer().write(unknown.plain, ())["v"]
                node["v"].update({key: item for key, item in found.items() if key not in node["v"]})
                if plain := unknown.plain_in_exact if unknown.exact else [*unknown.plain]:
                    node["p"] = plain
        return pack(tree)

    def _source(self, one: Any) -> Any:
        """Return the only object from the turn's beginning whose values a new one holds."""
        keys = ((type(one), name, id(value)) for name, value in _held(one).items())
        found = {id(self._sources[x][0]): self._sources[x][0] for x in keys if x in self._sources}
        source = found.popitem()[1] if len(found) == 1 else None
        return None if isinstance(source, dict) and source.keys() - one.keys() else source


def _held(one: Any) -> dict[Any, Any]:
    if isinstance(one, dict):
        return one
    return {name: getattr(one, name, None) for name in records.fields(type(one)) or ()}


def _separate_values(one: Any) -> Iterator[tuple[Any, Any]]:
    """Make an object the only holder of its texts, ids, dates and immutable records; yield these
    and its mutable values.

    A default, a constant or a cache of the decoder could otherwise give the very same value to an
    unrelated object. Numbers and single characters cannot be told apart in this way.
    """
    for name, value in [*_held(one).items()]:
        own = value
        if type(value) in (str, bytes, tuple) and len(value) > 1:
            own = value[:1] + value[1:]
        elif isinstance(value, UUID | date) or (
            records.fields(type(value)) is not None and records.is_frozen(type(value))
        ):
            own = copy.copy(value)
        if own is value and not is_mutable(value):
            continue
        if own is not value and isinstance(one, dict):
            one[name] = own
        elif own is not value:
            records.assign(one, name, own)
        yield name, own


def _undeclared(owner: Any, saved: dict[Any, Any]) -> dict[Any, Any]:
    names = saved.keys() - _held(owner).keys()
    if names and not isinstance(owner, dict):
        encoded = unpack(pack(owner))  # with aliases, tags and the extras that a model allows
        names -= encoded.keys() if isinstance(encoded, dict) else set()
    return {key: item for key, item in saved.items() if key in names} if names else {}
