"""Replaces the iterator in which pydantic holds a field such as `Iterable[int]` by a list.

An iterator can be read only once, and parti reads a value repeatedly. So the items are listed
before a value is encoded, and whenever pydantic has validated one.
"""

from collections import deque
from collections.abc import Generator, Iterable
from itertools import islice
from typing import Any, Final

from parti.entities._model.values import records
from parti.entities._model.values.compare import reachable
from parti.entities._model.values.hints import cached

ITEMS_MAX: Final = 2 << 20  # ends an endless iterator; no payload or state has as many bytes
_PYDANTIC_ITERATOR: Final = "ValidatorIterator"  # pydantic exports no such name


@cached
def may_hold_iterator(hint: Any) -> bool:
    """Return whether pydantic can create such an iterator for an annotation."""
    classes = (x.cls for _, choices in records.places(hint) for x in choices)
    return any(cls in (Iterable, Generator) for cls in classes)


def _is_iterator(value: object) -> bool:
    return type(value).__name__ == _PYDANTIC_ITERATOR


class Lister:
    """Remembers the items that it has read, because shallow copies of a model share iterators."""

    def __init__(self) -> None:
        self._read: dict[Any, list[Any]] = {}

    def listed(self, value: Any) -> Any:
        """Return a value with lists for such iterators. Its mutable parts change in place."""
        return self._part(value) if any(map(_is_iterator, reachable([value]).values())) else value

    def _part(self, value: Any) -> Any:
        if _is_iterator(value):
            return self._items(value)
        if (declared := records.fields(type(value))) is not None:
            for name in declared:
                if (new := self._part(old := getattr(value, name, None))) is not old:
                    records.assign(value, name, new)
        elif isinstance(value, dict | list | deque):
            for key, old in [*(value.items() if isinstance(value, dict) else enumerate(value))]:
                value[key] = self._part(old)
        elif isinstance(value, tuple):
            items = [*map(self._part, value)]
            if any(new is not old for new, old in zip(items, value, strict=True)):
                return getattr(value, "_make", tuple)(items)
        return value

    def _items(self, iterator: Any) -> list[Any]:
        if iterator not in self._read:
            items = [*islice(iterator, ITEMS_MAX + 1)]
            if len(items) > ITEMS_MAX:
                raise ValueError(f"an `Iterable` field has more than {ITEMS_MAX} items")
            self._read[iterator] = self._part(items)
        return [*self._read[iterator]]
