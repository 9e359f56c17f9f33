"""Finds, for each record and dict of a value, its map in a decoded encoding of that value.

Many parts are walked by whole columns with built-in functions, which gives the same order.
"""

import contextlib
import functools
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, compress, islice, repeat
from operator import attrgetter, ge, is_, itemgetter
from typing import Any, Final, NamedTuple

from parti.entities._model.values import compare, exact, records
from parti.entities._model.values.compare import CONTAINERS, DICTS, IMMUTABLE, Column, has_repeats
from parti.entities._model.values.decoding import SAVED
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import cached, per_class
from parti.entities._model.values.plain import VALUE_ERRORS, pack, unpack

Pair = tuple[Any, Any]  # a part of a value, and its node in an encoding
Found = Iterator[Iterable[Any]] | None  # what a walk yields for each value; None if nothing at all

_NOTHING: Final[Iterator[tuple[()]]] = repeat(())
_COLLECTIONS: Final = frozenset({list, tuple, deque, set, frozenset})
_flat: Final = chain.from_iterable


def in_plain(value: Any, node: Any, *, saved: bool = False, typed: bool = False) -> Iterator[Pair]:
    """Yield each record and dict of a value with its map in a plain form, outer ones first.

    With `saved`, the value was decoded from this form, so its sets may have another order. With
    `typed`, it is known to have exactly its annotated types, so fields of scalars are skipped.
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
    yield from _in_parts(parts, saved=saved, typed=typed)


def _in_parts(parts: list[Pair], *, saved: bool, typed: bool) -> Iterator[Pair]:
    walk = functools.partial(in_plain, saved=saved, typed=typed)
    if len(parts) >= compare.COLUMN_ITEMS_MIN:
        columns = _Columns(walk, typed)
        if found := columns.of_all([*map(itemgetter(0), parts)], map(itemgetter(1), parts)):
            return found
    return _flat([walk(x, y) for x, y in parts if isinstance(y, dict | list | tuple)])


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


def objects_in(value: Any, *, typed: bool = False) -> Iterator[Any]:
    """Yield each record and dict of a value, outer ones first. `typed` is as for `in_plain`."""
    parts: Collection[Any] = ()
    if (declared := records.fields(type(value))) is not None:
        yield value
        parts = [getattr(value, name, None) for name in declared]
    elif isinstance(value, dict):
        yield value
        parts = (*value, *value.values())
    elif isinstance(value, CONTAINERS):
        parts = (*value, *value.values()) if isinstance(value, DICTS) else value
    if len(parts) >= compare.COLUMN_ITEMS_MIN:
        columns = _Columns(functools.partial(objects_in, typed=typed), typed)
        if found := columns.of_all([*parts]):
            yield from found
            return
    for part in parts:
        if type(part) not in (str, int, float):
            yield from objects_in(part, typed=typed)


class _Columns(NamedTuple):
    """Follows the steps of `objects_in`, or with nodes those of `in_plain`, for many values."""

    walk: Callable[..., Iterator[Any]]  # that function, for the values whose layout is unusual
    typed: bool
    outer: tuple[type, ...] = ()  # the classes that enclose the values

    def of_all(self, values: Column, nodes: Iterable[Any] | None = None) -> Iterator[Any] | None:
        """Return what the walk yields for these values, or None if it must decide itself."""
        with contextlib.suppress(AttributeError, NameError):  # a field or an annotation is missing
            return _flat(self.of_each(values, nodes) or ())
        return None

    def of_each(self, values: Column, nodes: Iterable[Any] | None) -> Found:
        if not any(map(_has_parts, classes := {*map(type, values)})):
            return None
        given = None if nodes is None else [*nodes]
        if len(classes) == 1:
            return self._of_alike(values, given)
        types, found = [*map(type, values)], {}
        for cls in filter(_has_parts, classes):
            chosen = [*map(is_, types, repeat(cls))]
            own = given and [*compress(given, chosen)]
            found[cls] = self._of_alike([*compress(values, chosen)], own) or _NOTHING
        return map(next, map(found.get, types, repeat(_NOTHING)))

    def _of_alike(self, values: Column, nodes: Column | None) -> Found:
        cls = type(values[0])
        if cls in _COLLECTIONS and not any(map(_has_parts, {*map(type, _flat(values))})):
            return None
        if not self._is_usual(values, nodes):
            return map(self.walk, values) if nodes is None else map(self.walk, values, nodes)
        inner, parts = self._replace(outer=(*self.outer, cls)), []
        own: Iterable[Any] | None  # the nodes of a column of parts
        if (declared := records.fields(cls)) is not None:
            for name, field in declared.items():
                if self.typed and has_only_scalars(field.hint):
                    continue
                own = nodes and map(dict.get, nodes, repeat(field.key))
                parts.append(inner.of_each([*map(attrgetter(name), values)], own))
        elif cls is dict:
            own = nodes and _flat(map(map, map(attrgetter("get"), nodes), values))
            parts.append(_grouped(inner.of_each([*_flat(map(dict.values, values))], own), values))
        else:
            return _grouped(inner.of_each([*_flat(values)], nodes and _flat(nodes)), values)
        itself = zip(values if nodes is None else zip(values, nodes, strict=True))
        return map(chain, itself, *filter(None, parts)) if any(parts) else itself

    def _is_usual(self, values: Column, nodes: Column | None) -> bool:
        """Return whether the parts of values of one class, and their nodes, form columns."""
        cls = type(values[0])
        if len(self.outer) > compare.COLUMN_DEPTH_MAX:
            return False
        if records.fields(cls) is not None:
            is_custom = getattr(cls, "__pydantic_root_model__", False) or _serialized_fields(cls)
            is_recursive = cls in self.outer  # a cycle would double the columns at each depth
            return not (is_custom or is_recursive) and all_of_types(nodes or (), frozenset({dict}))
        if cls not in (dict, list, tuple, deque) or has_repeats(values):
            return False
        if nodes is None:
            return cls is not dict or all_of_types(_flat(values), IMMUTABLE)
        if not all_of_types(nodes, frozenset({dict if cls is dict else list})):
            return False
        if cls is dict:
            return all(map(ge, map(dict.keys, nodes), map(dict.keys, values)))
        return [*map(len, nodes)] == [*map(len, values)]


@cached
def has_only_scalars(hint: Any) -> bool:
    """Return whether an annotation accepts only scalars, and lists and tuples of them."""
    choices = (option for _, options in records.places(hint) for option in options)
    return all(x.cls in IMMUTABLE or (x.cls in (list, tuple) and x.args) for x in choices)


@per_class
def _has_parts(cls: type) -> bool:
    return issubclass(cls, CONTAINERS) or records.fields(cls) is not None


def _grouped(of_items: Found, containers: Column) -> Found:
    """Return what a walk yields for each container, from what it yields for each of their items."""
    return of_items and map(_flat, map(islice, repeat(of_items), map(len, containers)))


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
