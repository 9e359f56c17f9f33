"""A fast proof that values survive their plain form, without decoding them.

A value is *ordinary* if it has exactly its annotated types, and these are scalars, literal
strings, built-in containers and dataclasses without hooks. `Any` stands for scalars, lists and
dicts. Most state is ordinary. Anything else takes the full comparison.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import chain
from operator import attrgetter, contains
from typing import Any, Final, Literal, get_args, get_origin
from uuid import UUID

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.compare import SCALARS
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import Option, bare, options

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
    """The annotation has a `Meta`, hooks or types that only the full comparison covers."""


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
    classes = [option.cls for option in options(hint) if not _literals(option)]
    if object in classes:
        return SCALARS
    return frozenset(cls for cls in classes if cls in _LEAVES or _is_simple_enum(cls))


def _literals(option: Option) -> frozenset[str]:
    """Return the values of a `Literal` that has only strings, and none for any other annotation."""
    hint = bare(option.hint)
    is_literal = get_origin(hint) is Literal and all(type(x) is str for x in get_args(hint))
    return frozenset(get_args(hint) if is_literal else ())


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
    """Return whether decoding checks only the classes and literal strings of an annotation."""
    if _has_meta(hint) or any(x.marked or _has_meta(x.hint) for x in options(hint)):
        return False
    parts = [bare(option.hint) for option in options(hint) if not _literals(option)]
    return all(x is None or isinstance(get_origin(x) or x, type) for x in parts)


def _has_meta(hint: Any) -> bool:
    return isinstance(hint, msgspec.Meta) or any(map(_has_meta, get_args(hint)))


def _rule(option: Option, depth: int, *, nested: bool) -> Check:
    cls = option.cls
    if allowed := _literals(option):
        return lambda column, _: allowed.issuperset(column)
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
    has_dict = records.names_in_dict(cls) is not None
    if hasattr(cls, "__getattr__") or any(x[0] == "_" for x in declared):
        raise _NotOrdinaryError
    if not has_dict and (cls.__dictoffset__ or {*records.slots(cls)} != {*declared}):
        raise _NotOrdinaryError
    rules = [(attrgetter(x), _check(y.hint, depth, nested=nested)) for x, y in declared.items()]

    def check(column: Any, mutable: list[Any]) -> bool:
        mutable += column
        if has_dict and {*map(len, map(vars, column))} != {len(rules)}:
            return False
        try:
            return all(rule(map(get, column), mutable) for get, rule in rules)
        except AttributeError:  # a field was deleted
            return False

    return check
