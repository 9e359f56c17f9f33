"""Writes the exact form of a changed field, and reuses the nodes of its unchanged parts.

Writing and verifying a node takes interpreted code. Without this module, one time zone in a list
would make each turn do that for all items. The result is what `exact.Writer` returns.

An item is taken for unchanged if its plain form is. That is only a guess, so the whole value is
compared with the copy that the nodes stand for.

After an error, the full procedure runs. If it raises too, the value or a validator is the cause.
Otherwise the error is reported as one of the shortcut.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._model.values import exact, records, shortcuts
from parti.entities._model.values.changed_items import (
    decode_changes,
    positions,
    raw_entries,
    raw_items,
)
from parti.entities._model.values.compare import DICTS, Column, Comparison
from parti.entities._model.values.copies import can_refill, refilled
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.plain import pack, unpack

NODE_BYTES_MIN = 1 << 10  # a smaller node is quicker to write again
_COMPARED_MAX: Final = 64  # items in one comparison, while the changed ones are searched
_SIMPLE_KEYS: Final = frozenset({str, int})

Written = tuple[Any, Any]  # a node, and the value that it decodes to
# By field, a plain form that had an exact form beside it, and what it decodes to without that.
Unpacked = dict[Reader, tuple[bytes, Any]]


class Earlier:
    """A field before a turn: its plain and exact forms, and the kept copy of its value."""

    def __init__(self, plain: bytes, exact_form: bytes, kept: Any, unpacked: Unpacked) -> None:
        self.plain, self.exact, self.kept = plain, exact_form, kept
        self._unpacked = unpacked
        self.decoded = {exact_form: kept} if exact_form else {}  # by each verified exact form

    def is_unchanged(self, value: Any, plain: bytes) -> bool:
        """Return whether a value with this plain form is exactly the earlier one."""
        return plain == self.plain and _are_same([value], [self.kept])

    def unpack(self, reader: Reader, plain: bytes) -> Any:
        """Decode a plain form without hooks, except for the items that the last one had."""
        if not self.exact or reader.is_decoded_quickly:
            return reader.unpack(plain)
        if known := self._unpacked.get(reader):
            value = _or_in_full(
                "decoding changed items",
                lambda: decode_changes(reader, plain, *known),
                lambda: reader.unpack(plain),
            )
        else:
            value = reader.unpack(plain)
        self._unpacked[reader] = plain, value
        return value

    def rewritten(self, value: Any, scope: exact.Scope, in_full: Callable[[], bytes]) -> bytes:
        """Return the verified exact form of a value. `in_full` writes all of its nodes again."""
        if len(self.exact) < NODE_BYTES_MIN:
            return in_full()
        data = _or_in_full("writing changed items", lambda: self._reused(value, scope), in_full)
        return data or in_full()

    def _reused(self, value: Any, scope: exact.Scope) -> bytes:
        """Return an exact form with the earlier nodes, or nothing if it would be wrong."""
        for compares in (False, True):
            rewriter = _Rewriter(compares=compares)
            node, decoded = rewriter.write(value, scope, self.kept, Raw(self.exact))
            if _are_same([value], [decoded]):
                self.decoded[data := pack(node)] = decoded
                return data
        return b""


def _or_in_full[T](name: str, shortcut: Callable[[], T], in_full: Callable[[], T]) -> T:
    try:
        return shortcut()
    except Exception as error:  # noqa: BLE001 - a validator may raise anything
        result = in_full()
        shortcuts.report(name, error)
        return result


class _Rewriter:
    """With `compares`, it also finds the items that have changed and kept their plain form."""

    def __init__(self, *, compares: bool) -> None:
        self._writer = exact.Writer()
        self._compares = compares

    def write(self, value: Any, scope: exact.Scope, kept: Any, node: Raw) -> Written:
        """Write a value whose place had `kept` and its `node`."""
        cls = type(value)
        if len(node) >= NODE_BYTES_MIN and cls is type(kept):
            if cls is list:
                return self._items(value, scope, kept, node)
            if _has_only_fields(value) and _has_only_fields(kept):
                return self._record(value, scope, kept, raw_entries(node))
            if can_refill(cls) and _has_same_header(value, kept):
                outer: dict[str, Any] = raw_entries(node)
                inner = self._entries if isinstance(value, DICTS) else self._items
                outer["v"], content = inner(value, scope, kept, outer["v"])
                return outer, refilled(kept, content)
        return self._encode(value, scope)

    def _encode(self, value: Any, scope: exact.Scope) -> Written:
        data = pack(self._writer.write(value, scope))
        return Raw(data), exact.read(unpack(data), scope)

    def _record(self, record: Any, scope: exact.Scope, kept: Any, node: dict[str, Any]) -> Written:
        cls, nodes, values = type(record), raw_entries(node["v"]), {}
        for name, field in (records.fields(cls) or {}).items():
            inner, old = exact.scope_of(field.spelled, scope), getattr(kept, name)
            nodes[name], values[name] = self.write(getattr(record, name), inner, old, nodes[name])
        decoded = records.create(cls, values)
        if records.is_model(cls):
            node["s"] = sorted(record.model_fields_set)
            records.assign(decoded, "__pydantic_fields_set__", values.keys() & node["s"])
        return node | {"v": nodes}, decoded

    def _items(self, sequence: Any, scope: exact.Scope, kept: Any, node: Raw) -> Written:
        items, old, old_nodes = [*sequence], [*kept], raw_items(node)
        found = self._unchanged(items, old, old_nodes, node)
        nodes, decoded, used = _picked(old_nodes, found), _picked(old, found), {*found}
        for at in _changed(found):
            if at < len(old) and at not in used:
                nodes[at], decoded[at] = self.write(items[at], scope, old[at], old_nodes[at])
            else:
                nodes[at], decoded[at] = self._encode(items[at], scope)
        return nodes, decoded

    def _entries(self, mapping: Any, scope: exact.Scope, kept: Any, node: Raw) -> Written:
        is_map = all_of_types(kept, _SIMPLE_KEYS)  # otherwise each node is a pair
        entries, old = [*mapping.items()], [*kept.items()]
        old_nodes = [*raw_entries(node).values()] if is_map else raw_items(node)
        found = self._unchanged(entries, old, old_nodes, node)
        nodes, decoded = _picked(old_nodes, found), _picked(old, found)
        by_key = dict(zip(kept, old_nodes, strict=True))
        for at in _changed(found):
            key, item = entries[at]
            key_node, new_key = self._encode(key, scope)
            if key in by_key:
                earlier = by_key[key] if is_map else raw_items(by_key[key])[1]
                item_node, new_item = self.write(item, scope, kept[key], earlier)
            else:
                item_node, new_item = self._encode(item, scope)
            nodes[at] = item_node if is_map else [key_node, item_node]
            decoded[at] = new_key, new_item
        return dict(zip(mapping, nodes, strict=True)) if is_map else nodes, decoded

    def _unchanged(self, new: Column, old: Column, nodes: list[Raw], node: Raw) -> list[Any]:
        """Return for each new item the position of the old one whose node it can use, or None."""
        found: list[Any] = positions([*map(pack, new)], [*map(pack, old)])
        if exact.runs_hooks(bytes(node)):  # whether it has to depends on the other items
            found = [None if x is None or exact.runs_hooks(bytes(nodes[x])) else x for x in found]
        matched = [at for at, x in enumerate(found) if x is not None] if self._compares else []
        for start in range(0, len(matched), _COMPARED_MAX):
            some = matched[start : start + _COMPARED_MAX]
            if not _are_same([new[at] for at in some], [old[found[at]] for at in some]):
                for at in some:
                    found[at] = found[at] if _are_same([new[at]], [old[found[at]]]) else None
        return found


def _are_same(values: Column, copies: Column) -> bool:
    comparison = Comparison(fields_set=True, of_kept=True, signs=True)
    return comparison.same(values, copies) and not comparison.aliased


def _picked(items: Sequence[Any], found: list[Any]) -> list[Any]:
    return [None if at is None else items[at] for at in found]


def _changed(found: list[Any]) -> list[int]:
    return [at for at, position in enumerate(found) if position is None]


def _has_only_fields(value: Any) -> bool:
    """Return whether a value is a record that has nothing else, and is read without a hook."""
    cls = type(value)
    if (declared := records.fields(cls)) is None or getattr(cls, "__private_attributes__", None):
        return False
    has_hook = issubclass(cls, msgspec.Struct) and records.has_hooks(cls)
    return not has_hook and records.attributes(value).keys() == declared.keys()


def _has_same_header(container: Any, kept: Any) -> bool:
    """Return whether the node of a container differs from that of another only in its items."""
    if isinstance(container, set | frozenset):
        return False  # the kept set need not have the order of its node
    if hasattr(container, "_fields") and "_fields" not in vars(type(container)):
        return False  # reading the node runs the `__new__` of this subclass of a named tuple
    if isinstance(container, defaultdict) and container.default_factory is not kept.default_factory:
        return False
    if isinstance(container, DICTS):
        return all_of_types(container, _SIMPLE_KEYS) == all_of_types(kept, _SIMPLE_KEYS)
    return getattr(container, "maxlen", None) == getattr(kept, "maxlen", None)
