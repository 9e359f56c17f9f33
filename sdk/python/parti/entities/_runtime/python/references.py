"""Finds out whether a private attribute refers to given objects, without searching a large one.

If reference counts show that only known places hold these objects, no large attribute does. Any
other reference leads to the full search, so it costs time but changes no answer.
"""

import gc
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, MappingView
from types import AsyncGeneratorType, CellType, CoroutineType, MethodType
from typing import Any, Final

from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, SCALARS, reachable
from parti.entities._model.values.hints import per_class

ITEMS_MAX: Final = 1_000  # the items that a limited search visits, in well below a millisecond
_ITEMS_PER_OBJECT: Final = 8  # further items for each given object, which indexes and copies have

Objects = dict[int, Any]  # by id, as `reachable` returns them


def refers_to(
    value: Any, objects: Objects, counts: Callable[[Any], bool], holders: Callable[[], list[Any]]
) -> bool:
    """Return whether a value holds one of the objects that `counts`, at any depth.

    `holders` returns coroutines and parti's own containers, which no attribute refers to.
    """

    def any_counts(ids: Iterable[int]) -> bool:
        return any(counts(objects[at]) for at in ids if at in objects)

    if not any_counts(objects):
        return False
    items_max = ITEMS_MAX + _ITEMS_PER_OBJECT * len(objects)
    is_small = _collect({}, [value], items_max, _is_searched)
    if not is_small and not any_counts(_exposed(value, objects, holders(), items_max)):
        return False
    return any_counts(reachable([value]))


def _exposed(value: Any, objects: Objects, holders: list[Any], items_max: int) -> set[int]:
    """Return the ids of the objects that `value` or an unknown place may hold, at any depth."""
    known = {id(value): value}
    _collect(known, objects.values(), sys.maxsize, _is_searched)
    _collect(known, holders, items_max, _can_hold)
    if id(value) not in objects:
        del known[id(value)]  # so that its references are not accounted for
    pending = [*(_held_elsewhere(known, objects) - {*map(id, holders)}), id(value)]
    found = set()
    for at in pending:
        if at in known and at not in found and _is_searched(type(known[at])):
            found.add(at)
            pending += map(id, _referents(known[at]))
    return found


def _held_elsewhere(known: Objects, objects: Objects) -> set[int]:
    """Return the ids of the known objects that have references from other objects than these."""
    # The counts are read twice, because a thread may add or drop a reference meanwhile.
    before = _reference_counts(known)
    explained = Counter(id(x) for one in known.values() for x in _referents(one))
    explained.update(objects.keys())
    totals = map(max, before, _reference_counts(known))
    [own] = _reference_counts({0: []})  # the references of the dict and of the counting itself
    return {at for at, total in zip(known, totals, strict=True) if total - own != explained[at]}


def _reference_counts(objects: Objects) -> list[int]:
    return [*map(sys.getrefcount, objects.values())]


def _collect(
    found: Objects, roots: Iterable[Any], items_max: int, enters: Callable[[Any], bool]
) -> bool:
    """Add what the roots hold, nearest first. Return whether all of it was within the limit."""
    pending, is_complete = [*roots], True
    for one in pending:
        if type(one) in SCALARS or id(one) in found or not enters(type(one)):
            continue
        if (len(one) if isinstance(one, CONTAINERS) else 1) > items_max:
            is_complete = False
            continue
        found[id(one)] = one
        pending += (held := _referents(one))
        items_max -= len(held)
    return is_complete


def _referents(one: Any) -> list[Any]:
    held = gc.get_referents(one)
    # The stack of a frame may borrow the reference of a variable, so each object counts once.
    return held if _is_searched(type(one)) else [*{id(x): x for x in held}.values()]


@per_class
def _is_searched(cls: type) -> bool:
    return issubclass(cls, CONTAINERS) or records.is_record(cls)


@per_class
def _can_hold(cls: type) -> bool:
    """Return whether a class is searched, or is one through which running code holds a value."""
    running = (CoroutineType, AsyncGeneratorType, Iterator, MappingView, CellType, MethodType)
    return _is_searched(cls) or issubclass(cls, running)
