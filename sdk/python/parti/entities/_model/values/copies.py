"""Decoded copies of large states, which spare a turn from decoding what has not changed.

A kept copy is never handed to the application, so it always equals what its bytes decode to.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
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
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.plain import pack

STATE_BYTES_MIN = 4 << 10  # a smaller state is decoded about as fast as it is copied
KEPT_BYTES_MAX: Final = 16 << 20  # of the encoded states of one kind

_IMMUTABLE: Final = frozenset({*SCALARS, Decimal, UUID, date, datetime, time, timedelta})
_all_immutable: Final = _IMMUTABLE.issuperset
_raw_items: Final = msgspec.msgpack.Decoder(list[Raw]).decode
_raw_entries: Final = msgspec.msgpack.Decoder(dict[Any, Raw]).decode

Values = dict[str, Any]


class CannotCopyError(TypeError):
    """A value has a part that only decoding can recreate."""


class KeptCopies:
    """The decoded fields of the most recently used states of one kind."""

    def __init__(self) -> None:
        self._by_state: OrderedDict[bytes, Values] = OrderedDict()
        self._size_bytes = 0

    def get(self, state: bytes) -> Values | None:
        """Return the kept fields of a state. The caller must not change them or pass them on."""
        values = self._by_state.get(state)
        if values is not None:
            self._by_state.move_to_end(state)
        return values

    def keep(self, state: bytes, values: Values, *, instead_of: bytes = b"") -> None:
        """Keep the decoded fields of a state, and drop the least recently used ones."""
        self._drop(instead_of)
        self._drop(state)
        self._by_state[state] = values
        self._size_bytes += len(state)
        while self._size_bytes > KEPT_BYTES_MAX:
            self._drop(next(iter(self._by_state)))

    def _drop(self, state: bytes) -> None:
        if self._by_state.pop(state, None) is not None:
            self._size_bytes -= len(state)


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
