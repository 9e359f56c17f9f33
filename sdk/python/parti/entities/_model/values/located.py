"""Finds, for each record and dict of a value, its map in a decoded encoding of that value."""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

from parti.entities._model.values import exact, records
from parti.entities._model.values.compare import CONTAINERS, DICTS
from parti.entities._model.values.decoding import SAVED
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.plain import VALUE_ERRORS, pack, unpack

Pair = tuple[Any, Any]  # a part of a value, and its node in an encoding


def in_plain(value: Any, node: Any, *, saved: bool = False) -> Iterator[Pair]:
    """Yield each record and dict of a value with its map in a plain form, outer ones first.

    With `saved`, the value was decoded from this form, so its sets may have another order.
    """
    declared, parts = records.fields(type(value)), []
    if getattr(value, "__pydantic_root_model__", False):
        parts = [(value.root, node)]
    elif declared is not None and isinstance(node, dict):
        yield value, node
        custom = _serialized_fields(type(value))
        for name, field in declared.items():
            if name in custom:
                parts += _by_content(getattr(value, name), node.get(field.key, node))
            elif field.key in node:
                parts.append((getattr(value, name), node[field.key]))
    elif isinstance(value, set | frozenset) and isinstance(node, list | tuple) and saved:
        parts = _set_items(value, node, SAVED.build)
    else:
        if _has_own_keys(value, node):
            yield value, node
        parts = _items(value, node)
    for part, inner in parts:
        if isinstance(inner, dict | list | tuple):
            yield from in_plain(part, inner, saved=saved)


def in_exact(value: Any, node: Any, *, saved: bool = False) -> Iterator[Pair]:
    """Like `in_plain`, for an exact form. The fields of each map are under its key "v"."""
    declared, content = records.fields(type(value)), node["v"] if isinstance(node, dict) else node
    if declared is not None and isinstance(content, dict):
        yield value, node
        plain = node.get("p", ())
        parts = [
            (getattr(value, x), content[x]) for x in declared if x in content and x not in plain
        ]
    elif isinstance(value, set | frozenset) and isinstance(content, list) and saved:
        parts = _set_items(value, content, lambda item, cls: exact.read(item, (cls,)))
    else:
        if _has_own_keys(value, content):
            yield value, node
        parts = _items(value, content)
    for part, inner in parts:
        if isinstance(inner, dict | list):
            yield from in_exact(part, inner, saved=saved)


def objects_in(value: Any) -> Iterator[Any]:
    """Yield each record and dict of a value, outer ones first. A caller may replace its parts."""
    parts: Iterable[Any] = ()
    if (declared := records.fields(type(value))) is not None:
        yield value
        parts = [getattr(value, name, None) for name in declared]
    elif isinstance(value, dict):
        yield value
        parts = (*value, *value.values())
    elif isinstance(value, CONTAINERS):
        parts = (*value, *value.values()) if isinstance(value, DICTS) else value
    for part in parts:
        if type(part) not in (str, int, float):
            yield from objects_in(part)


def _has_own_keys(value: Any, node: Any) -> bool:
    return isinstance(value, dict) and isinstance(node, dict) and node.keys() >= value.keys()


def _items(value: Any, node: Any) -> list[Pair]:
    """Return the items of a container, and the keys and values of a dict, with their nodes."""
    if not isinstance(value, CONTAINERS) or not isinstance(node, dict | list | tuple):
        return []
    if not isinstance(value, DICTS):
        return [] if isinstance(node, dict) else [*zip(value, node, strict=False)]
    if _has_own_keys(value, node):
        return [(item, node[key]) for key, item in value.items()]
    if len(value) != len(node):
        return []
    # The keys are encoded, and both encoding and decoding keep their order.
    entries = zip(value.items(), node.items() if isinstance(node, dict) else node, strict=True)
    return [pair for ours, theirs in entries for pair in zip(ours, theirs, strict=True)]


def _set_items(items: Any, nodes: Any, decode: Any) -> list[Pair]:
    own, classes, found = {item: item for item in items}, {*map(type, items)}, []
    for node in (node for node in nodes if isinstance(node, dict | list | tuple)):
        for cls in classes:
            with contextlib.suppress(*VALUE_ERRORS):
                found.append((own.pop(decode(node, cls)), node))
                break
    return found


@per_class
def _serialized_fields(cls: Any) -> frozenset[str]:
    """Return the fields of a pydantic model whose encoding a serializer may rearrange."""
    if not records.is_model(cls):
        return frozenset()
    decorators = cls.__pydantic_decorators__
    names = {name for one in decorators.field_serializers.values() for name in one.info.fields}
    if decorators.model_serializers or "*" in names:
        return frozenset(cls.model_fields)
    declared = cls.model_fields.items()
    annotated = (x for x, info in declared if any(map(_is_serializer, info.metadata)))
    return frozenset({*names, *annotated})


def _is_serializer(metadata: object) -> bool:
    return type(metadata).__name__ in ("PlainSerializer", "WrapSerializer")


def _by_content(value: Any, node: Any) -> list[Pair]:
    """Pair the outermost records of a value with the maps that agree with their own encodings."""
    maps, found = [*objects_in(node)], []
    for record in _outermost_records(value):
        own = unpack(pack(record))
        fitting = (at for at, one in enumerate(maps) if one.keys() & own and _agree(own, one))
        if isinstance(own, dict) and (at := next(fitting, None)) is not None:
            found.append((record, maps.pop(at)))
    return found


def _outermost_records(value: Any) -> Iterator[Any]:
    if records.fields(type(value)) is not None:
        yield value
    elif isinstance(value, CONTAINERS):
        for item in value.values() if isinstance(value, DICTS) else value:
            yield from _outermost_records(item)


def _agree(one: Any, other: Any) -> bool:
    """Return whether two decoded encodings are equal wherever both have a key."""
    if isinstance(one, dict) and isinstance(other, dict):
        return all(_agree(one[key], other[key]) for key in one.keys() & other.keys())
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_agree, one, other))
    return bool(one == other)
