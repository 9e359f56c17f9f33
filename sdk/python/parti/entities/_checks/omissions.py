"""Finds the removed fields whose saved values have no effect on the result of a conversion.

It repeats a conversion with another value in the field. If the result stays the same for every
row that has a value there, the conversion has omitted the field.
"""

import contextlib
import functools
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import Any, NamedTuple

from parti.entities._model.values import records
from parti.entities._model.values.compare import same
from parti.entities._model.values.located import objects_in
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.versions.building import default_of
from parti.entities._model.versions.conversion import Conversion
from parti.entities._model.versions.functions import INSPECT, Inspected


class _Removed(NamedTuple):
    """A removed field that has a value, in one object."""

    title: str  # such as `Order.rebate`
    value: Any
    assign: Callable[[Any], None]


class Omission(NamedTuple):
    """An omitted field, with the number of rows that have a value in it, and one of them."""

    title: str
    rows: int
    example: str


type _Field = tuple[str, Conversion | None, str]  # the kind, the conversion and the field's title


class Omissions:
    """Examines the conversions of many rows. `dropped` has the fields that are meant to be lost."""

    def __init__(self, dropped: Collection[str]) -> None:
        self._dropped = dropped
        self._effective: set[_Field] = set()
        self._rows: Counter[_Field] = Counter()
        self._examples: dict[_Field, str] = {}

    def examine(self, kind: str, row: str, convert: Callable[[], Any]) -> None:
        """Examine one row. `convert` decodes and converts it again, and returns the result."""
        fields: set[_Field] = set()

        def collect(conversion: Conversion | None, old: Any) -> None:
            titles = (x.title for x in _removed(conversion, old) if x.title not in self._dropped)
            fields.update((kind, conversion, title) for title in titles)

        result = _result(convert, collect)
        for field in fields - self._effective:
            changed = _result(convert, functools.partial(_change, field))
            if changed != result and _differs(changed, result, _result(convert, None)):
                self._effective.add(field)
            self._rows[field] += 1
            self._examples.setdefault(field, row)

    def found(self) -> Iterator[Omission]:
        """Yield the fields whose values had no effect in any row."""
        for field, count in self._rows.items():
            if field not in self._effective:
                yield Omission(field[2], count, self._examples[field])


def _result(convert: Callable[[], Any], inspector: Callable[[Any, Any], None] | None) -> Any:
    """Return the plain result of a conversion, or MISSING if it fails."""
    with INSPECT.set(inspector), contextlib.suppress(Exception):  # a function may raise anything
        return unpack(pack(convert()))
    return records.MISSING


def _change(field: _Field, conversion: Conversion | None, old: Any) -> None:
    """Give a field another value in all objects, which also has another truth value."""
    if conversion is field[1]:
        for one in [*_removed(conversion, old)]:
            if one.title == field[2]:
                one.assign(None if one.value else True)


def _removed(conversion: Conversion | None, old: Any) -> Iterator[_Removed]:
    """Yield the removed fields that have another value than their default.

    `upgrade` has no old classes. So only the entity's own fields are known, without defaults.
    """
    if isinstance(old, Inspected):
        kind, old = old
        for name in old.keys() - kind.hints.keys():
            value = old[name]
            default = kind.history[1].state.default_of[name]() if conversion else records.MISSING
            if _has_value(value, default):
                assign = functools.partial(old.__setitem__, name)
                yield _Removed(f"{kind.name}.{name}", value, assign)
    if conversion is not None:
        for record in objects_in(old):
            for name in conversion.removed_fields(cls := type(record)):
                if _has_value(value := getattr(record, name), default_of(cls, name)):
                    assign = functools.partial(records.assign, record, name)
                    yield _Removed(f"{cls.__name__}.{name}", value, assign)


def _has_value(value: Any, default: Any) -> bool:
    return bool(value) if default is records.MISSING else not same(value, default)


def _differs(changed: Any, first: Any, second: Any) -> bool:
    """Return whether a result differs in a part on which two ordinary conversions agree.

    They disagree on a computed default, such as a new id.
    """
    results = changed, first, second
    if first == second or changed is records.MISSING:
        return bool(changed != first)
    if all(isinstance(x, dict) and x.keys() == changed.keys() for x in results):
        return any(_differs(changed[key], first[key], second[key]) for key in changed)
    if all(isinstance(x, list | dict) for x in results):
        items = [[*x.values()] if isinstance(x, dict) else x for x in results]
        return len(changed) != len(first) or any(map(_differs, *items))
    return False
