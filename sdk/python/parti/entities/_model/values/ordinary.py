"""A fast proof that values survive their plain form, without decoding them.

A value is *ordinary* if it has exactly its annotated types, and these are scalars, built-in
containers and dataclasses without hooks. `Any` stands for scalars, lists and dicts. Most state is
ordinary. Anything else takes the full comparison.
"""

import dataclasses
import inspect
from collections.abc import Callable, Collection, Iterable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import chain
from operator import attrgetter, contains
from typing import Any, Final, get_args, get_origin
from uuid import UUID

from parti.entities._model.values import records
from parti.entities._model.values.compare import SCALARS
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import Option, options

# A function that checks whether all given values have the annotated type. It appends the mutable
# ones to the list, so that the caller can detect objects that occur twice.
Check = Callable[[Iterable[Any], list[Any]], bool]

_LEAVES: Final = frozenset({*SCALARS, Decimal, UUID, date, timedelta})
_UNTYPED: Final = frozenset({*SCALARS, list, dict})
_DEPTH_MAX: Final = 8  # nesting limit, which stops the expansion of recursive annotations
_UNTYPED_DEPTH_MAX: Final = 32  # the full comparison decides on deeper values
_CLOCK: Final = attrgetter("tzinfo", "fold")
_PLAIN_CLOCKS: Final = ((UTC, 0), (None, 0))  # no set, because dateutil's zones have no hash
_flat: Final = chain.from_iterable


class _NotOrdinaryError(Exception):
    """The annotation has constraints, hooks or types that only the full comparison covers."""


def check_of(
    hints: Iterable[Any], *, nested: bool = True
) -> Callable[[Collection[Any]], bool] | None:
    """Return a function that reports whether one value per annotation is ordinary.

    Returns None if the annotations need the full comparison. msgspec must support them. Unless
    `nested`, `Any` stands only for scalars.
    """
    try:
        rules = [(_leaves(hint), _check(hint, 0, nested=nested)) for hint in hints]
    except _NotOrdinaryError:
        return None
    all_leaves = [leaves for leaves, _ in rules]

    def check(values: Collection[Any]) -> bool:
        if all(map(contains, all_leaves, map(type, values))):
            return True
        mutable: list[Any] = []
        for value, (leaves, rule) in zip(values, rules, strict=True):
            if type(value) not in leaves and not rule((value,), mutable):
                return False
        return len(mutable) < 2 or len({*map(id, mutable)}) == len(mutable)

    return check


def _leaves(hint: Any) -> frozenset[type]:
    """Return the classes of an annotation whose instances need no further check."""
    classes = [option.cls for option in options(hint)]
    if object in classes:
        return SCALARS
    return frozenset(cls for cls in classes if cls in _LEAVES or _is_simple_enum(cls))


def _is_simple_enum(cls: type) -> bool:
    return issubclass(cls, Enum) and all(type(member.value) in (str, int) for member in cls)


def _check(hint: Any, depth: int, *, nested: bool) -> Check:
    if depth > _DEPTH_MAX or not _is_bare(hint):
        raise _NotOrdinaryError
    if hint is Any and nested:
        return _untyped
    leaves = _leaves(hint)
    others = (x for x in options(hint) if x.cls not in {*leaves, object})
    rules = {x.cls: _rule(x, depth + 1, nested=nested) for x in others}
    if not rules:
        return lambda column, _: all_of_types(column, leaves)

    def check(values: Iterable[Any], mutable: list[Any]) -> bool:
        column = [*values]
        classes = {*map(type, column)}
        for cls in classes - leaves:
            some = column if len(classes) == 1 else [x for x in column if type(x) is cls]
            if cls not in rules or not rules[cls](some, mutable):
                return False
        return True

    return check


def _untyped(values: Iterable[Any], mutable: list[Any]) -> bool:
    """Check that values consist of scalars, lists, and dicts whose keys are scalars."""
    column = [*values]
    for _ in range(_UNTYPED_DEPTH_MAX):
        if all_of_types(column, SCALARS):
            return True
        if not all_of_types(column, _UNTYPED):
            return False
        lists = [x for x in column if type(x) is list]
        dicts = [x for x in column if type(x) is dict]
        if not all_of_types(_flat(dicts), SCALARS):
            return False
        mutable += chain(lists, dicts)
        column = [*_flat(lists), *_flat(map(dict.values, dicts))]
    return False


def _is_bare(hint: Any) -> bool:
    """Return whether an annotation consists of classes only, without `Annotated` or `Literal`."""
    parts = [option.hint for option in options(hint)]
    if any(option.marked for option in options(hint)):
        return False
    wrapped = any(hasattr(one, "__metadata__") for one in (*parts, hint, *get_args(hint)))
    return not wrapped and all(x is None or isinstance(get_origin(x) or x, type) for x in parts)


def _rule(option: Option, depth: int, *, nested: bool) -> Check:
    cls = option.cls
    if cls is datetime:
        return lambda column, _: all(map(_PLAIN_CLOCKS.__contains__, map(_CLOCK, column)))
    if cls in (list, set, dict) and (get_origin(option.hint) or option.hint) is cls:
        return _container(option, depth, nested=nested)
    if dataclasses.is_dataclass(cls) and not option.args and not hasattr(cls, "__post_init__"):
        return _dataclass(cls, depth, nested=nested)
    raise _NotOrdinaryError


def _container(option: Option, depth: int, *, nested: bool) -> Check:
    first, second = (_check(hint, depth, nested=nested) for hint in (*option.args, Any, Any)[:2])

    def check(column: Any, mutable: list[Any]) -> bool:
        mutable += column
        return first(_flat(column), mutable) and (
            option.cls is not dict or second(_flat(map(dict.values, column)), mutable)
        )

    return check


def _dataclass(cls: Any, depth: int, *, nested: bool) -> Check:
    declared = records.fields(cls) or {}
    if any("__slots__" in vars(base) for base in cls.__mro__) or hasattr(cls, "__getattr__"):
        raise _NotOrdinaryError
    if any(x[0] == "_" or inspect.isdatadescriptor(getattr(cls, x, None)) for x in declared):
        raise _NotOrdinaryError
    rules = [(attrgetter(x), _check(y.hint, depth, nested=nested)) for x, y in declared.items()]

    def check(column: Any, mutable: list[Any]) -> bool:
        mutable += column
        sizes = {*map(len, map(vars, column))}
        return sizes == {len(rules)} and all(rule(map(get, column), mutable) for get, rule in rules)

    return check
