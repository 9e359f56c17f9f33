"""Copies decoded values, which spares a turn from decoding what has not changed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final, get_origin
from uuid import UUID

import msgspec
from msgspec import Raw

from parti.entities._model.values import records
from parti.entities._model.values.compare import SCALARS
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.hints import Option, mentioned, options, per_class
from parti.entities._model.values.plain import pack

STATE_BYTES_MIN = 4 << 10  # a smaller state is decoded about as fast as it is copied
ORDINARY_BYTES_MIN = 32 << 10  # the same for ordinary values, which are decoded faster

_IMMUTABLE: Final = frozenset({*SCALARS, Decimal, UUID, date, datetime, time, timedelta})
_all_immutable: Final = _IMMUTABLE.issuperset
_raw_items: Final = msgspec.msgpack.Decoder(list[Raw]).decode
_raw_entries: Final = msgspec.msgpack.Decoder(dict[Any, Raw]).decode

Values = dict[str, Any]


class CannotCopyError(TypeError):
    """A value has a part that only decoding can recreate."""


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

    def copied(self, values: Values) -> Values:
        """Return a copy of the fields that have no dataclasses."""
        return {x: copy(values[x]) if copy else values[x] for x, copy in self._copiers.items()}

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
    accepted = options(hint)
    rules = {x.cls: _container_by_annotation(x) for x in accepted if x.cls in (list, set, dict)}
    if not rules:
        return None
    if len(accepted) == 1:
        return rules[accepted[0].cls]
    return lambda value: rules[type(value)](value) if type(value) in rules else value


def _container_by_annotation(option: Option) -> Callable[[Any], Any]:
    copy = _by_annotation(option.args[-1]) if option.args else None
    if copy is None or option.cls is set:
        shallow: Callable[[Any], Any] = option.cls.copy
        return shallow
    if option.cls is list:
        return lambda items: [*map(copy, items)]
    return lambda entries: dict(zip(entries, map(copy, entries.values()), strict=True))


def copied(value: Any) -> Any:
    """Return a deep copy of a decoded value, without running the application's code."""
    if type(value) in _IMMUTABLE:
        return value
    originals: list[Any] = []
    copy = _copier(type(value))(value, originals)
    if len({*map(id, originals)}) < len(originals):
        raise CannotCopyError  # a hook has put one object into two places
    return copy


def decode_changes(reader: Reader, data: bytes, before: bytes, kept: Any) -> Any:
    """Decode a field. Items of a list or dict that are encoded as `before` come from `kept`."""
    cls = get_origin(reader.hint)  # `Annotated` could constrain or reorder the whole collection
    if cls is not type(kept) or cls not in (list, dict):
        return reader.unpack(data)
    known = defaultdict(list)
    for part, item in zip(_parts(before, cls), kept.items() if cls is dict else kept, strict=True):
        known[part].append(item)
    parts = _parts(data, cls)
    items = [known[part].pop() if known.get(part) else records.MISSING for part in parts]
    new = [at for at, item in enumerate(items) if item is records.MISSING]
    if cls is list:
        decoded = reader.unpack(pack([Raw(parts[at][1]) for at in new]))
    else:
        decoded = reader.unpack(pack({parts[at][0]: Raw(parts[at][1]) for at in new})).items()
    for at, item in zip(new, decoded, strict=True):
        items[at] = item
    return cls(items)


def _parts(data: bytes, cls: type) -> list[tuple[Any, bytes]]:
    """Return the key and the encoding of each item of an encoded dict or list."""
    if cls is list:
        return [(None, bytes(raw)) for raw in _raw_items(data)]
    return [(key, bytes(raw)) for key, raw in _raw_entries(data).items()]


# -- copying. Each function appends the mutable objects that it copies to `originals`.


@per_class
def _copier(cls: Any) -> Callable[[Any, list[Any]], Any]:
    if cls in (list, set, tuple, frozenset):
        return _collection
    if cls is dict:
        return _dict
    if issubclass(cls, Enum) or cls is msgspec.UnsetType:
        return lambda value, _: value
    if records.fields(cls) is None or cls.__new__ is not object.__new__:
        return _refuse
    if records.is_model(cls):
        return _model
    return _refuse if records.has_slots(cls) else _dataclass


def _refuse(_value: Any, _originals: list[Any]) -> Any:
    raise CannotCopyError


def _collection(items: Any, originals: list[Any]) -> Any:
    cls = type(items)
    if cls is list or cls is set:
        originals.append(items)
    if _all_immutable(map(type, items)):
        return cls(items)
    return cls([x if type(x) in _IMMUTABLE else _copier(type(x))(x, originals) for x in items])


def _dict(entries: dict[Any, Any], originals: list[Any]) -> dict[Any, Any]:
    if _all_immutable(map(type, entries)):
        return _with_copied_values(entries, originals)
    keys = _collection(tuple(entries), originals)
    return dict(zip(keys, _with_copied_values(entries, originals).values(), strict=True))


def _with_copied_values(entries: dict[Any, Any], originals: list[Any]) -> dict[Any, Any]:
    originals.append(entries)
    copy = entries.copy()
    for key, value in entries.items():
        if type(value) not in _IMMUTABLE:
            copy[key] = _copier(type(value))(value, originals)
    return copy


def _dataclass(record: Any, originals: list[Any]) -> Any:
    cls, held = type(record), record.__dict__
    for name in held.keys() - (records.fields(cls) or {}).keys():
        if type(held[name]) not in _IMMUTABLE:
            raise CannotCopyError  # a hook has set this attribute, perhaps to a shared object
    copy = object.__new__(cls)
    object.__setattr__(copy, "__dict__", _with_copied_values(held, originals))
    return copy


def _model(model: Any, originals: list[Any]) -> Any:
    if model.__pydantic_private__ is not None:
        raise CannotCopyError
    copy, extra = _dataclass(model, originals), model.__pydantic_extra__
    object.__setattr__(copy, "__pydantic_private__", None)
    object.__setattr__(copy, "__pydantic_fields_set__", set(model.__pydantic_fields_set__))
    object.__setattr__(copy, records.EXTRA, None if extra is None else _dict(extra, originals))
    return copy
