"""Decoding of MessagePack and JSON values according to a type annotation.

msgspec does nearly all of it. `build` covers the rest: annotations that msgspec does not support,
such as `Counter` and unions of dataclasses, and saved records that their validators would change.
"""

from __future__ import annotations

import contextlib
import functools
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, get_args

import msgspec
from msgspec import Raw, ValidationError

from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, SCALARS
from parti.entities._model.values.hints import (
    Option,
    cached,
    entry_hints,
    item_hints,
    members,
    mentioned,
    options,
    per_class,
)
from parti.entities._model.values.plain import pack, to_json, unpack
from parti.entities._model.values.scalars import base_of, is_value_type

_SEQUENCES: Final = (list, tuple, set, frozenset, deque)


class Reader:
    """Decodes values of one annotation and checks them; raises `msgspec.DecodeError`."""

    def __init__(self, hint: Any) -> None:
        self.hint = hint
        self.is_native = _is_native(hint)
        self.unpack: Callable[[bytes | Raw], Any] = (
            msgspec.msgpack.Decoder(hint, dec_hook=_custom).decode
            if self.is_native
            else lambda data: build(unpack(data), hint)
        )

    def read(self, data: bytes | Raw, *, msgpack: bool) -> Any:
        """Decode MessagePack if `msgpack`, else JSON."""
        if msgpack:
            return self.unpack(data)
        if self.is_native:
            return self._from_json(data)
        return build(msgspec.json.decode(data), self.hint)

    @functools.cached_property
    def _from_json(self) -> Callable[[bytes | Raw], Any]:
        """The decoder of JSON. It is built on first use, because many readers never need it."""
        return msgspec.json.Decoder(self.hint, dec_hook=_custom).decode


def build(raw: Any, hint: Any, *, saved: bool = False) -> Any:
    """Convert built-in values to the annotated type; raise ValidationError if they do not fit.

    With `saved`, the fields of records keep their values even if validators would change them.
    """
    unchanged = _unchanged_types(hint)
    if unchanged is None or type(raw) in unchanged:
        return raw
    if _is_native(hint) and not (saved and type(raw) not in SCALARS):
        return _convert(raw, hint)
    choices, failures = options(hint), []
    for option in sorted(choices, key=lambda x: _distance(raw, x)) if choices[1:] else choices:
        try:
            return _build_as(raw, option, saved=saved)
        except (ValidationError, TypeError, ValueError) as error:
            failures.append(str(error))
    raise ValidationError("; ".join(dict.fromkeys(failures)))


@cached
def _unchanged_types(hint: Any) -> frozenset[type] | None:
    """Return the scalar types that an annotation accepts as they are, or None for all values."""
    choices = options(hint)
    if any(option.cls is object for option in choices):
        return None
    if any(hasattr(one, "__metadata__") for one in (hint, *get_args(hint))):
        return frozenset()  # `Annotated` may have constraints
    return frozenset(x.cls for x in choices if x.cls in SCALARS and x.hint is x.cls)


@cached
def _is_native(hint: Any) -> bool:
    try:
        msgspec.msgpack.Decoder(hint, dec_hook=_custom)
    except TypeError:
        return False
    return True


def _convert(raw: Any, hint: Any) -> Any:
    return msgspec.convert(raw, hint, dec_hook=_custom, str_keys=True)


def _custom(hint: Any, raw: Any) -> Any:
    """Decode a type that msgspec does not know. msgspec rejects a result of another type."""
    if hasattr(hint, "model_validate_json"):
        return hint.model_validate_json(to_json(raw))
    option = options(hint)[0]
    if option.cls in (Counter, OrderedDict, defaultdict, deque):
        return _build_as(raw, option, saved=False)
    if (base := base_of(option.cls)) in SCALARS:
        return base.__new__(option.cls, _convert(raw, base))
    if type(raw) is str and is_value_type(option.cls):
        return option.cls(raw)
    return raw


def _distance(raw: Any, option: Option) -> int:
    """Rank the members of a union: the value's own type, then records by differing field names."""
    if isinstance(raw, dict) and records.fields(option.cls) is not None:
        return len(raw.keys() ^ _keys(option.cls))
    return 0 if type(raw) is option.cls else 1


@per_class
def _keys(cls: Any) -> frozenset[str]:
    return frozenset(field.key for field in (records.fields(cls) or {}).values())


@cached
def _field_hints(option: Option) -> dict[str, Any]:
    hints = {name: field.hint for name, field in (records.fields(option.cls) or {}).items()}
    return hints if records.is_model(option.cls) else hints | members(option.hint)


def _build_as(raw: Any, option: Option, *, saved: bool) -> Any:
    cls = option.cls
    if isinstance(raw, cls) and type(raw) not in SCALARS and type(raw) not in CONTAINERS:
        # The value needs no decoding: an entity's `upgrade` may return already constructed objects.
        return raw
    if records.fields(cls) is not None:
        return _record(raw, option, saved=saved)
    if issubclass(cls, Mapping) and isinstance(raw, dict):
        return _mapping(raw, option, saved=saved)
    if isinstance(raw, _SEQUENCES) and _is_sequence(cls):
        return _sequence(raw, option, saved=saved)
    if cls in (Counter, OrderedDict, defaultdict, deque) or not _is_native(option.hint):
        raise ValidationError(f"Expected `{cls.__name__}`, got `{type(raw).__name__}`")
    return _convert(raw, option.hint)


def _is_sequence(cls: Any) -> bool:
    abstract = cls.__module__ == "collections.abc" and issubclass(cls, Collection)
    return issubclass(cls, _SEQUENCES) or (abstract and not issubclass(cls, Mapping))


def _mapping(raw: dict[Any, Any], option: Option, *, saved: bool) -> Any:
    key_hint, hint, named = entry_hints(option)
    if missing := set(getattr(option.hint, "__required_keys__", ())) - raw.keys():
        if not _is_native(option.hint):
            raise ValidationError(f"Object missing required field `{min(missing)}`")
        _convert(raw, option.hint)  # only msgspec sees `NotRequired` in postponed annotations
    entries = {
        _key(key, key_hint): build(value, named.get(key, hint), saved=saved)
        for key, value in raw.items()
    }
    if option.cls is defaultdict:
        factory = options(hint)[0].cls
        return defaultdict(factory if factory in (*SCALARS, *CONTAINERS) else None, entries)
    return option.cls(entries) if option.cls in (Counter, OrderedDict) else entries


def _key(key: Any, hint: Any) -> Any:
    """Decode a mapping's key to its annotated type. JSON stores even numeric keys as strings."""
    try:
        return build(key, hint)
    except ValidationError:
        return msgspec.convert(key, hint, strict=False)


def _sequence(raw: Any, option: Option, *, saved: bool) -> Any:
    cls, hints = option.cls, item_hints(option)
    fixed = cls is tuple and option.args and Ellipsis not in option.args
    if fixed and len(raw) != len(option.args):
        raise ValidationError(f"Expected {len(option.args)} items, got {len(raw)}")
    items = [build(item, hint, saved=saved) for item, hint in zip(raw, hints, strict=False)]
    if hasattr(cls, "_fields"):
        return cls(*items)
    if issubclass(cls, _SEQUENCES):
        return cls(items)
    return items if issubclass(list, cls) else set(items)


def _record(raw: Any, option: Option, *, saved: bool) -> Any:
    cls, declared = option.cls, records.fields(option.cls) or {}
    hints, given = _field_hints(option), {}
    if isinstance(raw, dict):
        keys = {name: x.key if x.key in raw else name for name, x in declared.items()}
        given = {name: raw[key] for name, key in keys.items() if key in raw}
    if records.is_model(cls):
        record = _model(cls, raw, given)
    elif _is_native(option.hint) and _is_plain(raw):
        record = _convert(raw, option.hint)
    elif isinstance(raw, dict):
        values = {name: build(value, hints[name], saved=saved) for name, value in given.items()}
        record = records.create(cls, values)
        if not isinstance(record, msgspec.Struct):
            records.run_post_init(record)
    else:
        raise ValidationError(f"Expected `{cls.__name__}`, got `{type(raw).__name__}`")
    if saved and given:
        _restore(record, given, hints)
    return record


def _is_plain(raw: Any) -> bool:
    """Return whether a value holds only what MessagePack decodes to, apart from time stamps."""
    if type(raw) is dict:
        return all(map(_is_plain, raw.values()))
    return all(map(_is_plain, raw)) if type(raw) is list else type(raw) in SCALARS


def _model(cls: Any, raw: Any, given: dict[str, Any]) -> Any:
    if _is_plain(raw) and not any(isinstance(x, bytes) for x in given.values()):
        return cls.model_validate_json(to_json(raw))
    record = cls.model_validate(raw)
    for name in raw.keys() & cls.__private_attributes__.keys():
        records.assign(record, name, raw[name])
    return record


def _restore(record: Any, saved: dict[str, Any], hints: dict[str, Any]) -> None:
    """Undo what validators and `__post_init__` did to fields that have a saved value."""
    declared, encoded = records.fields(type(record)) or {}, unpack(pack(record))
    for name, raw in saved.items():
        if isinstance(encoded, dict) and encoded.get(declared[name].key, records.MISSING) != raw:
            # If the saved value does not fit the field's annotation, a validator has migrated it,
            # so keep the validator's result.
            with contextlib.suppress(ValidationError, TypeError, ValueError):
                records.assign(record, name, _field(type(record), raw, hints[name]))


def _field(cls: type, raw: Any, hint: Any) -> Any:
    if records.is_model(cls) and all(records.fields(one) is None for one in mentioned(hint)):
        from pydantic import TypeAdapter  # noqa: PLC0415 - optional, and loaded if models exist

        return TypeAdapter(hint).validate_python(raw)
    return build(raw, hint, saved=True)
