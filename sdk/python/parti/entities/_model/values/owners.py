"""Keeps the saved fields that this code does not declare with the objects that own them.

The objects do not hold these fields, so the application never sees them. A turn notes the owners
by identity when it begins, and writes the fields into the encodings of the same objects when it
ends, wherever those are by then.

A changed copy cannot be told from an unrelated object, because `replace` calls the constructor just
as code does that makes an object's successor. So `replaced` reports both. A field that has the
default of the code that declares it holds nothing, because that code reads the same without it.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from parti.entities._model.values import exact, records
from parti.entities._model.values.codec import Forms
from parti.entities._model.values.located import in_exact, in_plain, objects_in
from parti.entities._model.values.plain import pack, unpack

# Gets a class, the key of a field that it lacks, and that field's decoded plain form.
type HasDefault = Callable[[type, Any, Any], bool]


@dataclass(slots=True)
class _Unknown:
    """The unknown fields of one object, as its saved forms have them."""

    plain: dict[Any, Any] = field(default_factory=dict)
    exact: dict[Any, Any] = field(default_factory=dict)
    plain_in_exact: list[str] = field(default_factory=list)  # the key "p" of the exact form

    def set_field(self, cls: type, has_default: HasDefault) -> tuple[Any, Any] | None:
        """Return the key and the saved value of a field that does not have its default, if any."""
        for key, value in self.plain.items():
            if not has_default(cls, key, value):
                return key, value
        # The plain form may hide a difference, as that of a secret does. Its keys may be aliases.
        for name, node in self.exact.items():
            keys = [name] if name in self.plain else self.plain.keys() - self.exact.keys()
            if not any(has_default(cls, key, _content(node)) for key in keys):
                return name, node
        return None


class Owners:
    """The objects of one turn that have unknown fields."""

    def __init__(self, values: Iterable[Any]) -> None:
        self._unknown: dict[int, _Unknown] = {}
        self._before: dict[int, Any] = {}  # by id, the records and dicts that it did not construct
        self.add(values)

    def add(self, values: Iterable[Any]) -> None:
        """Note the objects within values that the turn has got."""
        self._before |= {id(one): one for value in values for one in objects_in(value)}

    def note(self, value: Any, saved: Forms) -> None:
        """Note the unknown fields in the forms from which a value was decoded."""
        for owner, node in in_plain(value, unpack(saved.plain), saved=True):
            if found := undeclared(owner, node):
                self._unknown.setdefault(id(owner), _Unknown()).plain = found
        if not saved.exact:
            return
        for owner, node in in_exact(value, unpack(saved.exact), saved=True):
            if found := undeclared(owner, node["v"]):
                unknown = self._unknown.setdefault(id(owner), _Unknown())
                unknown.exact = found
                unknown.plain_in_exact = [key for key in node.get("p", ()) if key in found]

    def replaced(
        self, values: Iterable[Any], has_default: HasDefault
    ) -> tuple[object, Any, Any] | None:
        """Return an owner that a new object may have replaced, and one of its set fields.

        That is an owner which `values` lack, while they have a new object of its class.
        """
        present = {id(one): type(one) for value in values for one in objects_in(value)}
        constructed = {cls for at, cls in present.items() if at not in self._before}
        for at, unknown in self._unknown.items():
            cls = type(self._before[at])
            related = (issubclass(x, cls) or issubclass(cls, x) for x in constructed)
            if at not in present and any(related) and (lost := unknown.set_field(cls, has_default)):
                return self._before[at], *lost
        return None

    def are_unset(self, has_default: HasDefault) -> bool:
        """Return whether there are unknown fields, and all of them have their defaults."""
        found = self._unknown.items()
        return bool(found) and not any(
            unknown.set_field(type(self._before[at]), has_default) for at, unknown in found
        )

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


def _held(one: Any) -> dict[Any, Any]:
    if isinstance(one, dict):
        return one
    return {name: getattr(one, name, None) for name in records.fields(type(one)) or ()}


def undeclared(owner: Any, saved: dict[Any, Any]) -> dict[Any, Any]:
    """Return the items of an object's encoded map that the object does not hold."""
    names = saved.keys() - _held(owner).keys()
    if names and not isinstance(owner, dict):
        encoded = unpack(pack(owner))  # with aliases, tags and the extras that a model allows
        names -= encoded.keys() if isinstance(encoded, dict) else set()
    return {key: item for key, item in saved.items() if key in names} if names else {}
