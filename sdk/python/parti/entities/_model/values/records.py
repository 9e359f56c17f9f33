"""Uniform access to records: dataclasses, attrs classes, msgspec structs and pydantic models."""

from __future__ import annotations

import dataclasses
import functools
import inspect
from typing import Any, Final, NamedTuple

import msgspec

from parti.entities._model.values.hints import members, per_class

MISSING: Final[Any] = object()
EXTRA: Final = "__pydantic_extra__"


class Field(NamedTuple):
    """A declared field of a dataclass, attrs class, msgspec struct or pydantic model."""

    hint: Any
    key: str  # the field's name in encoded data


@per_class
def is_model(cls: type) -> bool:
    """Return whether the class is a pydantic model."""
    return hasattr(cls, "model_validate_json")


@per_class
def fields(cls: Any) -> dict[str, Field] | None:
    """Return the declared fields of a record class, or None for any other class."""
    if is_model(cls):
        declared = cls.model_fields.items()
        return {name: Field(x.annotation, x.serialization_alias or name) for name, x in declared}
    if issubclass(cls, msgspec.Struct):
        keys = dict(zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True))
    elif dataclasses.is_dataclass(cls):
        keys = {one.name: one.name for one in dataclasses.fields(cls)}
    elif hasattr(cls, "__attrs_attrs__"):
        keys = {one.name: one.name for one in cls.__attrs_attrs__}
    else:
        return None
    return {name: Field(members(cls).get(name, Any), key) for name, key in keys.items()}


@per_class
def is_frozen(cls: Any) -> bool:
    """Return whether a record class refuses assignments."""
    config = getattr(cls, "__dataclass_params__", None) or getattr(cls, "__struct_config__", None)
    return bool(config.frozen if config else getattr(cls, "model_config", {}).get("frozen"))


def has_slots(cls: Any) -> bool:
    """Return whether instances of a record class keep attributes outside their `__dict__`."""
    return bool(_layout(cls)[0]) or not cls.__dictoffset__


def attributes(record: Any) -> dict[str, Any]:
    """Return everything that an object holds, except for cached properties. Do not modify it."""
    slots, caches = _layout(type(record))
    found: dict[str, Any] = getattr(record, "__dict__", {})
    if slots:
        found = found | {x: getattr(record, x) for x in slots if hasattr(record, x)}
    if is_model(type(record)):
        found = found | (record.__pydantic_private__ or {})
        if record.__pydantic_extra__:
            found[EXTRA] = record.__pydantic_extra__
    if not caches.isdisjoint(found):
        found = {name: value for name, value in found.items() if name not in caches}
    return found


def attributes_of_all(column: list[Any]) -> list[dict[str, Any]]:
    """Return `attributes` for many objects of one class, quickly for ordinary dataclasses."""
    if column and hasattr(column[0], "__dict__") and not is_model(type(column[0])):
        slots, caches = _layout(type(column[0]))
        found = [one.__dict__ for one in column]
        if not slots and caches.isdisjoint(set().union(*found)):
            return found
    return [*map(attributes, column)]


def assign(record: Any, name: str, value: object) -> None:
    """Set an attribute without running validators, also on a frozen record."""
    if is_model(type(record)) and name in record.__private_attributes__:
        record.__pydantic_private__[name] = value
    elif isinstance(record, msgspec.Struct) and name in record.__struct_fields__:
        msgspec.structs.force_setattr(record, name, value)
    elif isinstance(record, msgspec.Struct):
        vars(record)[name] = value
    else:
        object.__setattr__(record, name, value)


def create(cls: Any, values: dict[str, Any]) -> Any:
    """Return a record with the given fields and defaults for the rest.

    Validators and `__post_init__` do not run, except for msgspec structs, which offer no such way.
    """
    if issubclass(cls, msgspec.Struct):
        return cls(**values)
    record = object.__new__(cls)
    if is_model(cls):
        declared = cls.__private_attributes__
        private = {name: x.default for name, x in declared.items() if _is_scalar(x.default)}
        extra: Any = {} if cls.model_config.get("extra") == "allow" else None
        object.__setattr__(record, "__pydantic_private__", private if declared else None)
        object.__setattr__(record, "__pydantic_fields_set__", set(values))
        object.__setattr__(record, EXTRA, extra)
    for name in fields(cls) or ():
        assign(record, name, values[name] if name in values else _default(cls, name, values))
    return record


def run_post_init(record: Any) -> None:
    """Run the hook with which a record sets up attributes that are not fields."""
    if is_model(type(record)):
        # Reset pydantic's private attributes; otherwise its hook does not set their defaults.
        object.__setattr__(record, "__pydantic_private__", None)
        record.model_post_init(None)
    for name in ("__post_init__", "__attrs_post_init__"):
        if hasattr(record, name):
            getattr(record, name)()


def _is_scalar(value: object) -> bool:
    return value is None or isinstance(value, int | float | str | bytes)


def _default(cls: Any, name: str, values: dict[str, Any]) -> Any:
    if is_model(cls):
        info = cls.model_fields[name]
        if not info.is_required():
            return info.get_default(call_default_factory=True, validated_data=values)
    elif dataclasses.is_dataclass(cls):
        field = cls.__dataclass_fields__[name]
        if field.default_factory is not dataclasses.MISSING:
            return field.default_factory()
        if field.default is not dataclasses.MISSING:
            return field.default
    else:
        default = next(one.default for one in cls.__attrs_attrs__ if one.name == name)
        if type(default).__name__ != "_Nothing":
            return default.factory() if hasattr(default, "factory") else default
    raise TypeError(f"{cls.__name__}.{name} has neither a saved value nor a default")


@per_class
def _layout(cls: Any) -> tuple[tuple[str, ...], frozenset[str]]:
    """Return the names of a class's slots, and of the attributes that only cache something."""
    found = {name: x for base in reversed(cls.__mro__) for name, x in vars(base).items()}
    slots = (name for name, x in found.items() if inspect.ismemberdescriptor(x))
    caches = (name for name, x in found.items() if isinstance(x, functools.cached_property))
    return tuple(x for x in slots if x[:2] != "__"), frozenset({"__orig_class__", *caches})
