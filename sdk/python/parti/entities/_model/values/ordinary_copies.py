"""Copies ordinary values by their annotations, without a look at each item."""

from collections.abc import Callable
from typing import Any

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.compare import SCALARS
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import Option, mentioned, options
from parti.entities._model.values.plain import pack, unpack

Values = dict[str, Any]


class OrdinaryFields(dict[str, Any]):
    """The kept copy of an ordinary state, which lacks the fields that have dataclasses."""


class OrdinaryCopier:
    """Copies the fields of a kind whose states are ordinary, as `ordinary.py` defines it.

    The annotation tells how deep an ordinary value is, so a flat dict or list is copied without a
    look at its items. A field with dataclasses is decoded instead, because that is just as fast.
    """

    def __init__(self, name: str, hints: dict[str, Any]) -> None:
        decoded = {field: hint for field, hint in hints.items() if has_records(hint)}
        self._names = list(hints)
        self._copiers = {x: _by_annotation(hints[x]) for x in hints if x not in decoded}
        self._rest = Reader(msgspec.defstruct(name, list(decoded.items()))) if decoded else None
        self.has_containers = any(self._copiers.values())  # without any, a copy saves nothing

    def copied(self, values: Values) -> OrdinaryFields:
        """Return a copy of the fields that have no dataclasses."""
        copiers = self._copiers.items()
        return OrdinaryFields({x: copy(values[x]) if copy else values[x] for x, copy in copiers})

    def restored(self, kept: Values, state: bytes) -> Values:
        """Return new values for all fields of a state, from what `copied` has returned for it."""
        values = self.copied(kept)
        if self._rest is not None:
            values |= msgspec.structs.asdict(self._rest.unpack(state))
        return {name: values[name] for name in self._names}


def has_records(hint: Any) -> bool:
    """Return whether an annotation mentions a class with fields, such as a dataclass."""
    return any(records.fields(cls) is not None for cls in mentioned(hint))


def _by_annotation(hint: Any) -> Callable[[Any], Any] | None:
    """Return a function that copies an ordinary value without records; None if it is immutable."""
    if hint is Any:
        return _untyped
    accepted = options(hint)
    rules = {x.cls: _container_by_annotation(x) for x in accepted if x.cls in (list, set, dict)}
    if not rules:
        return None
    if len(accepted) == 1:
        return rules[accepted[0].cls]
    return lambda value: rules[type(value)](value) if type(value) in rules else value


def _container_by_annotation(option: Option) -> Callable[[Any], Any]:
    copy = _by_annotation(option.args[-1] if option.args else Any)
    if copy is None or option.cls is set:
        shallow: Callable[[Any], Any] = option.cls.copy
        return shallow
    if copy is _untyped:
        return _untyped_items if option.cls is list else _untyped_values
    if option.cls is list:
        return lambda items: [*map(copy, items)]
    return lambda entries: dict(zip(entries, map(copy, entries.values()), strict=True))


def _untyped(value: Any) -> Any:
    return value if type(value) in SCALARS else unpack(pack(value))


def _untyped_items(items: list[Any]) -> Any:
    return items.copy() if all_of_types(items, SCALARS) else _untyped(items)


def _untyped_values(entries: dict[Any, Any]) -> dict[Any, Any]:
    if all_of_types(entries.values(), SCALARS):
        return entries.copy()
    return dict(zip(entries, _untyped([*entries.values()]), strict=True))
