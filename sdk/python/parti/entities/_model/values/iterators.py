"""Finds the iterators in which pydantic holds the items of a field such as `Iterable[int]`.

An iterator can be read only once. A result may hold one, because it is encoded once and handed to
its caller unread. Arguments, fields and entries may not, because parti reads them repeatedly.
"""

from collections.abc import Generator, Iterable
from typing import Any, Final

from parti.entities._model.values import records
from parti.entities._model.values.compare import reachable
from parti.entities._model.values.plain import ITERATOR_REMEDY

_PYDANTIC_ITERATOR: Final = "ValidatorIterator"  # pydantic exports no such name


def may_hold_iterator(hint: Any) -> bool:
    """Return whether decoding an annotation can create such an iterator."""
    classes = (x.cls for _, choices in records.places(hint) for x in choices)
    return any(cls in (Iterable, Generator) for cls in classes)


def holds_iterator(value: Any) -> bool:
    """Return whether a value holds such an iterator at any depth, without reading it."""
    return any(type(x).__name__ == _PYDANTIC_ITERATOR for x in reachable([value]).values())


def refuse_iterator(value: Any, title: str) -> None:
    """Raise TypeError if a value holds such an iterator."""
    if holds_iterator(value):
        raise TypeError(f"{title} holds an iterator{ITERATOR_REMEDY}")
