"""Keeps the saved fields that this code does not declare with the objects that own them.

The objects do not hold these fields, so the application never sees them. A turn notes the owners
by identity when it begins, and writes the fields into the encodings of the same objects when it
ends, wherever those are by then.

A changed copy cannot be told from an unrelated object, because `replace` calls the constructor just
as code does that makes an object's successor. So `replaced` reports both. A field that has the
default of the code that declares it holds nothing, because that code reads the same without it.
"""

from collections.abc import Callable, Iterator
from collections.abc import Set as AbstractSet
from dataclasses import is_dataclass
from itertools import compress, filterfalse
from typing import Any, NamedTuple

from msgspec import Struct

from parti.entities._model.values import exact, records
from parti.entities._model.values.codec import Codec, Forms
from parti.entities._model.values.hints import cached, per_class
from parti.entities._model.values.located import Pair, in_exact, in_plain, objects_in
from parti.entities._model.values.plain import pack, unpack

type Fields = dict[Any, Any]  # the keys and the decoded encodings of one object's unknown fields
# Gets a class, the key of a field that it lacks, and that field's decoded plain form.
type HasDefault = Callable[[type, Any, Any], bool]


class _Exact(NamedTuple):
    """The unknown fields of one object, as its exact form has them."""

    fields: Fields
    plain: list[str]  # the key "p" of the exact form


class Owners:
    """The objects of one turn that have unknown fields."""

    def __init__(self) -> None:
        # All by the object's id. Each owner has plain fields, which may be none.
        self._plain: dict[int, Fields] = {}
        self._exact: dict[int, _Exact] = {}
        self._before: dict[int, Any] = {}  # the records and dicts that the turn did not construct

    def add(self, value: Any, *, typed: bool = False) -> list[Any]:
        """Note and return the objects within a value that the turn has got."""
        objects = [*objects_in(value, typed=typed)]
        self._before.update(zip(map(id, objects), objects, strict=True))
        return objects

    def note(
        self, codec: Codec, value: Any, saved: Forms, known: bytes, *, typed: bool = False
    ) -> bool:
        """Note the unknown fields in the forms from which a value was decoded.

        Returns whether they are all that `known`, the value's own plain form, lacks.
        """
        tree = unpack(saved.plain)
        can_remove = not saved.exact and _has_fixed_places(codec.hint)
        plain = self._plain
        for owner, node, keys in _with_undeclared(
            [*in_plain(value, tree, saved=True, typed=typed)]
        ):
            can_remove &= (at := id(owner)) not in plain  # it keeps the fields of only one place
            found = plain[at] = {}
            for key in keys:
                found[key] = node.pop(key) if can_remove else node[key]
        if saved.exact:
            self._note_exact(value, saved.exact)
        if can_remove and pack(tree) == known:
            return True  # so adding the fields again would restore the saved form
        return not codec.unread(saved.plain, self.into_plain(value, known))

    def _note_exact(self, value: Any, form: bytes) -> None:
        for owner, node in in_exact(value, unpack(form), saved=True):
            if found := undeclared(owner, node["v"]):
                self._plain.setdefault(id(owner), {})
                self._exact[id(owner)] = _Exact(found, [x for x in node.get("p", ()) if x in found])

    def replaced(
        self, objects: list[Any], has_default: HasDefault
    ) -> tuple[object, Any, Any] | None:
        """Return an owner that a new object may have replaced, and one of its set fields.

        That is an owner which `objects` lack, while they have a new object of its class.
        """
        if all(map(self._before.__contains__, map(id, objects))):
            return None
        present = dict(zip(map(id, objects), objects, strict=True))
        constructed = {type(present[at]) for at in filterfalse(self._before.__contains__, present)}
        for at in filterfalse(present.__contains__, self._plain):
            cls = type(self._before[at])
            related = (issubclass(x, cls) or issubclass(cls, x) for x in constructed)
            if any(related) and (lost := self._set_field(at, has_default)):
                return self._before[at], *lost
        return None

    def are_unset(self, has_default: HasDefault) -> bool:
        """Return whether there are unknown fields, and all of them have their defaults."""
        return bool(self._plain) and not any(self._set_field(at, has_default) for at in self._plain)

    def _set_field(self, at: int, has_default: HasDefault) -> tuple[Any, Any] | None:
        """Return the key and the saved value of an owner's field that lacks its default, if any."""
        cls, plain = type(self._before[at]), self._plain[at]
        for key, value in plain.items():
            if not has_default(cls, key, value):
                return key, value
        # The plain form may hide a difference, as that of a secret does. Its keys may be aliases.
        nodes = self._exact[at].fields if at in self._exact else {}
        for name, node in nodes.items():
            keys = [name] if name in plain else plain.keys() - nodes.keys()
            if not any(has_default(cls, key, _content(node)) for key in keys):
                return name, node
        return None

    def among(self, objects: list[Any]) -> list[Any]:
        """Return those of the objects that have unknown fields."""
        return [*compress(objects, map(self._plain.__contains__, map(id, objects)))]

    def have_exact(self, owners: list[Any]) -> bool:
        """Return whether the unknown fields of any of these owners were saved in an exact form."""
        return bool(self._exact) and not self._exact.keys().isdisjoint(map(id, owners))

    def into_plain(self, value: Any, form: bytes, *, typed: bool = False) -> bytes:
        """Return a value's plain form with the unknown fields of its objects."""
        tree = unpack(form)
        for owner, node in [*in_plain(value, tree, typed=typed)]:
            if unknown := self._plain.get(id(owner)):
                for key in unknown:
                    node.setdefault(key, unknown[key])
        return pack(tree)

    def into_exact(self, value: Any, form: bytes) -> bytes:
        """Return a value's exact form with the unknown fields of its objects."""
        tree = unpack(form)
        for owner, node in [*in_exact(value, tree)]:
            if (unknown := self._plain.get(id(owner))) is not None:
                found, plain = self._exact.get(id(owner)) or _as_exact(unknown)
                node["v"].update({key: item for key, item in found.items() if key not in node["v"]})
                if plain:
                    node["p"] = plain
        return pack(tree)


def is_typed(codec: Codec, own: Forms) -> bool:
    """Return whether a value for which this code wrote these forms has exactly the annotated types.

    Without an exact form it equals its decoded copy, and no hook has had a part in that. The
    subclasses of `Codec` also keep values that do not fit.
    """
    return type(codec) is Codec and codec.is_ordinary is not None and not own.exact


def _as_exact(plain: Fields) -> _Exact:
    return _Exact(exact.Writer().write(plain, ())["v"], [*plain])


@cached
def _has_fixed_places(hint: Any) -> bool:
    """Return whether each object is found at the same place of its saved form and of its own.

    A set has another order in each, and models and structs may rename or omit their fields.
    """
    classes = {option.cls for _, choices in records.places(hint) for option in choices}
    return not any(records.is_model(x) or issubclass(x, (AbstractSet, Struct)) for x in classes)


def _content(node: Any) -> Any:
    """Return a node of an exact form without its types, but with a record's other attributes."""
    if isinstance(node, list):
        return [*map(_content, node)]
    if not isinstance(node, dict):
        return node
    if not isinstance(node["v"], dict):
        return _content(node["v"])
    parts = node["v"] | node.get("x", {}) if node["t"] == "record" else node["v"]
    return {key: _content(part) for key, part in parts.items()}


def _with_undeclared(pairs: list[Pair]) -> Iterator[tuple[Any, Fields, list[Any]]]:
    """Yield each object whose map has keys that it does not hold, with that map and those keys."""
    cls, saved_keys, keys = None, None, []
    for owner, node in pairs:
        if type(owner) is not cls or [*node] != saved_keys:  # neighbours are mostly alike
            cls = type(owner) if _encodes_only_fields(type(owner)) else None
            saved_keys, keys = [*node], [*undeclared(owner, node)]
        if keys:
            yield owner, node, keys


def undeclared(owner: Any, saved: dict[Any, Any]) -> dict[Any, Any]:
    """Return the items of an object's encoded map that the object does not hold."""
    is_dict = isinstance(owner, dict)
    held = owner if is_dict else records.fields(type(owner)) or {}
    if saved.keys() <= held.keys():
        return {}
    found = {key: item for key, item in saved.items() if key not in held}
    if is_dict or _encodes_only_fields(type(owner)):
        return found
    encoded = unpack(pack(owner))  # with aliases, tags and the extras that a model allows
    known = encoded if isinstance(encoded, dict) else {}
    return {key: item for key, item in found.items() if key not in known}


@per_class
def _encodes_only_fields(cls: Any) -> bool:
    """Return whether a class is a dataclass that declares nothing but fields."""
    declared = records.fields(cls) or {}
    is_plain = not issubclass(cls, dict) and is_dataclass(cls)
    return is_plain and cls.__dataclass_fields__.keys() == declared.keys()
