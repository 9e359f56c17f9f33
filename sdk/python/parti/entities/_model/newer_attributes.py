"""Finds the attributes of an argument that the worker's classes lack, and that would be dropped.

Dropping one is harmless only if it has its default, which only the caller's classes know. So the
caller sends the names of the attributes that have their defaults throughout the argument.
"""

import dataclasses
import inspect
from collections.abc import Iterator
from itertools import repeat
from typing import Any

import msgspec
from msgspec import Raw

from parti.entities._model.values import compare, records
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.compare import Column, by_class, same
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.located import in_plain, objects_in
from parti.entities._model.values.owners import undeclared
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.wire import NewerArgumentsError


def at_defaults(value: Any) -> bytes:
    """Return the encoded names of the attributes that no object of a value has set, if any."""
    return pack(sorted(names)) if (names := unset_among([*objects_in(value)])) else b""


def unset_among(objects: Column) -> set[str]:
    """Return the keys of the fields that have their constant default in all records and dicts."""
    unset: set[str] = set()
    given: set[Any] = set()
    for alike in by_class(objects):
        if isinstance(alike[0], dict):
            given.update(*alike)
            continue
        for name, key, default in constant_defaults(type(alike[0])):
            is_default = default is not records.MISSING and _all_have(alike, name, default)
            (unset if is_default else given).add(key)
    return unset - given


def _all_have(alike: Column, name: str, default: Any) -> bool:
    column = [*map(getattr, alike, repeat(name), repeat(None))]
    if len(column) >= compare.COLUMN_ITEMS_MIN and same(column, [default] * len(column)):
        return True
    return all(map(same, column, repeat(default)))


def refuse_dropped(
    codec: Codec, data: bytes | Raw, value: Any, defaults: bytes, *, msgpack: bool
) -> None:
    """Raise NewerArgumentsError if decoding has dropped an attribute that `defaults` lacks."""
    if not (paths := codec.dropped(data, value, msgpack=msgpack)):
        return
    harmless = unpack(defaults) if defaults else ()
    tree = unpack(bytes(data)) if msgpack else msgspec.json.decode(data)
    names = (name for owner, node in in_plain(value, tree) for name in _dropped(owner, node))
    lost = [str(name) for name in names if name not in harmless]
    if any(map(_is_positional, objects_in(value))):
        lost += (x for path in paths if (x := path.rpartition(".")[2]).isdigit())
    if lost:
        raise NewerArgumentsError(
            f"{codec.title} has `{lost[0]:.80}`, which this code does not declare: deploy code "
            "that declares it, or leave it out"
        )


def _dropped(owner: Any, node: dict[Any, Any]) -> Iterator[Any]:
    cls = type(owner)
    if not (records.is_model(cls) and _reads_any_key(cls)):
        yield from (key for key in undeclared(owner, node) if key not in _other_names(cls))


def _reads_any_key(model: Any) -> bool:
    """Return whether a model itself says what becomes of the keys that are not its fields."""
    validators = model.__pydantic_decorators__.model_validators.values()
    return "extra" in model.model_config or any(x.info.mode != "after" for x in validators)


@per_class
def _other_names(cls: Any) -> frozenset[Any]:
    """Return the keys that a record reads although it does not write them."""
    if not records.is_model(cls):
        return frozenset()
    aliases = (x.validation_alias for x in cls.model_fields.values())
    choices = (choice for alias in aliases for choice in getattr(alias, "choices", [alias]))
    return frozenset(getattr(choice, "path", [choice])[0] for choice in choices)


def _is_positional(record: Any) -> bool:
    return isinstance(record, msgspec.Struct) and record.__struct_config__.array_like


@per_class
def constant_defaults(cls: Any) -> list[tuple[str, str, Any]]:
    """Return the name, the key and the constant default or MISSING of each field of a record."""
    declared = (records.fields(cls) or {}).items()
    return [
        (name, x.key, records.MISSING if x.required else _constant_default(cls, name))
        for name, x in declared
    ]


def has_computed_default(cls: Any, name: str) -> bool:
    """Return whether a field's factory is a function that can read anything, such as the clock."""
    factory = function_factory(cls, name)
    code = getattr(factory, "__code__", None)
    if code is None or any(map(inspect.iscode, code.co_consts)):
        return factory is not None
    return bool(code.co_names or code.co_freevars or code.co_varnames)


def _constant_default(cls: Any, name: str) -> Any:
    """Return a field's default, or MISSING if its factory is no class, such as `list`."""
    is_computed = function_factory(cls, name) is not None
    return records.MISSING if is_computed else records.default(cls, name, {})


def function_factory(cls: Any, name: str) -> Any:
    """Return the factory of a field's default, or None if it has none or that is a class."""
    if records.is_model(cls):
        factory = cls.model_fields[name].default_factory
    elif issubclass(cls, msgspec.Struct):
        factory = next(x.default_factory for x in msgspec.structs.fields(cls) if x.name == name)
    elif dataclasses.is_dataclass(cls):
        factory = cls.__dataclass_fields__[name].default_factory
    else:
        default = next(x.default for x in cls.__attrs_attrs__ if x.name == name)
        factory = getattr(default, "factory", None)
        if getattr(default, "takes_self", False):
            return factory
    return factory if callable(factory) and not isinstance(factory, type) else None
