"""Copies decoded values, which spares a turn from decoding what has not changed.

Like `compare.py`, it works on whole columns of values, with built-in functions.
"""

from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from enum import Enum
from itertools import chain, islice, repeat
from operator import attrgetter, setitem
from typing import Any, Final

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.compare import (
    CONTAINERS,
    DICTS,
    FROZEN_DICTS,
    IMMUTABLE,
    SCALARS,
    Column,
)
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.scalars import base_of, is_value_type
from parti.entities._model.values.sentinels import is_sentinel_type

STATE_BYTES_MIN = 4 << 10  # a smaller state is decoded about as fast as it is copied
MODEL_BYTES_MIN = 512  # the same for pydantic models, which are decoded more slowly
ORDINARY_BYTES_MIN = 32 << 10  # the same for ordinary values, which are decoded faster

_BASES: Final[tuple[Any, ...]] = (defaultdict, OrderedDict, *CONTAINERS)
_BUILT_IN: Final = (list, tuple, set, frozenset, dict)
_PRIVATE: Final = "__pydantic_private__"
_FIELDS_SET: Final = "__pydantic_fields_set__"
_copy_struct: Final = attrgetter("__copy__")(msgspec.Struct)
_DICT: Final = attrgetter("__dict__")
_flat: Final = chain.from_iterable

Values = dict[str, Any]


class CannotCopyError(TypeError):
    """A value has a part that only decoding can recreate."""


def copied(value: Any, *, without_hooks: bool = False) -> Any:
    """Return a deep copy of a decoded value, without running the application's code.

    `without_hooks` says that decoding it has run none either. Otherwise only records with a
    `__dict__` in built-in containers are copied, and only if no attribute can be a shared object.
    """
    if type(value) in IMMUTABLE:
        return value
    try:
        [copy] = _Copying(without_hooks=without_hooks).column([value])
    except TypeError:  # a subclass in C, such as NumPy's float64, refuses the `__new__` of its base
        raise CannotCopyError from None
    return copy


def refilled(container: Any, content: Iterable[Any]) -> Any:
    """Return a new container with the class and the settings of one, and other items or pairs."""
    if (cls := type(container)) is dict or cls is list:
        return cls(content)
    base = _base(cls)
    if base in (tuple, frozenset, *FROZEN_DICTS):
        return base.__new__(cls, content)
    copy = base.__new__(cls)
    if base is deque:
        base.__init__(copy, content, container.maxlen)
    elif base is defaultdict:
        base.__init__(copy, container.default_factory, content)
    else:
        base.__init__(copy, content)
    return copy


@per_class
def can_refill(cls: type) -> bool:
    """Return whether a class is a container that `refilled` creates without application code."""
    if not issubclass(cls, CONTAINERS) or issubclass(cls, Enum):
        return False
    base, names = _base(cls), ("__iter__", "__len__", "__setitem__", "items", "values")
    is_alike = all(getattr(cls, name, None) is getattr(base, name, None) for name in names)
    return is_alike and records.slots(cls) == records.slots(base)


@per_class
def _base(cls: Any) -> Any:
    return next(base for base in _BASES if issubclass(cls, base))


class _Copying:
    """One deep copy. Each rule copies a column of one class, and may return an immutable one."""

    def __init__(self, *, without_hooks: bool) -> None:
        self._originals: set[int] = set()  # the ids of the mutable objects that were copied
        self._without_hooks = without_hooks
        self._rule = _rule if without_hooks else _rule_after_hooks

    def column(self, values: Column) -> Column:
        """Return copies of the values, or the given list if they need none."""
        if all_of_types(values, IMMUTABLE):
            return values
        classes = {*map(type, values)}
        if len(classes) == 1:
            return self._rule(type(values[0]))(self, values)
        copies = {}
        for cls in classes:
            copies[cls] = iter(self._rule(cls)(self, [x for x in values if type(x) is cls]))
        return [*map(next, map(copies.__getitem__, map(type, values)))]

    def _note(self, column: Column) -> None:
        """Refuse objects that a hook has put into two places, which also ends a cycle."""
        expected = len(self._originals) + len(column)
        self._originals.update(map(id, column))
        if len(self._originals) < expected:
            raise CannotCopyError

    def _shared(self, column: Column) -> Column:
        return column

    def _refused(self, _column: Column) -> Column:
        raise CannotCopyError

    def _secrets(self, column: Column) -> Column:
        is_immutable = all_of_types([x.get_secret_value() for x in column], IMMUTABLE)
        return column if is_immutable else self._refused(column)

    def _scalars(self, column: Column) -> Column:
        """Copy instances of a subclass of a scalar, which can be given attributes."""
        _check_bare(column)
        base = base_of(cls := type(column[0]))
        return [base.__new__(cls, *base.__getnewargs__(x)) for x in column]

    def _bytearrays(self, column: Column) -> Column:
        self._note(column)
        return [*map(bytearray, column)]

    def _sequences(self, column: Column) -> Column:
        cls, items = type(column[0]), [*_flat(column)]
        if not issubclass(cls, tuple | frozenset):
            self._note(column)
        copies = self.column(items)
        parts = column if copies is items else _divided(copies, column)
        if cls in (list, tuple, set, frozenset):
            return [*map(cls, parts)]
        _check_bare(column)
        return [*map(refilled, column, parts)]

    def _dicts(self, column: Column) -> Column:
        cls = type(column[0])
        keys, values = [*_flat(column)], [*_flat(map(cls.values, column))]
        self._note(column)
        new_keys, new_values = self.column(keys), self.column(values)
        if cls is dict and new_keys is keys and new_values is values:
            return [*map(dict.copy, column)]
        parts = _divided(zip(new_keys, new_values, strict=True), column)
        if cls is dict:
            return [*map(dict, parts)]
        _check_bare(column)
        return [*map(refilled, column, parts)]

    def _records(self, column: Column) -> Column:
        cls = type(column[0])
        held: list[Values] = [*map(dict.copy, map(_DICT, column))]
        self._note(column)
        if self._without_hooks:
            for name in records.cache_names(cls):  # a serializer may have filled it
                _run(map(dict.pop, held, repeat(name), repeat(None)))
        if not all_of_types(_flat(map(dict.values, held)), IMMUTABLE):
            for name in set().union(*held):
                having = [x for x in held if name in x]
                values = [x[name] for x in having]
                self._check_declared(cls, name, values)
                if (new := self.column(values)) is not values:
                    _run(map(setitem, having, repeat(name), new))
        copies = [*map(object.__new__, repeat(cls, len(column)))]
        _assign(copies, "__dict__", held)
        if records.is_model(cls):
            if names := cls.__private_attributes__.keys():
                private = (getattr(x, _PRIVATE) or {} for x in column)
                if not all(names <= x.keys() for x in private):
                    raise CannotCopyError  # reading an exact form runs a hook for the missing one
            _assign(copies, _FIELDS_SET, [*map(set, map(attrgetter(_FIELDS_SET), column))])
            if not cls.__pydantic_root_model__:  # which has the next two in its `__dict__`
                hidden = [*map(attrgetter(_PRIVATE), column)]
                self._check_declared(cls, _PRIVATE, hidden)
                _assign(copies, _PRIVATE, self.column(hidden))
                extras = [*map(attrgetter(records.EXTRA), column)]
                _assign(copies, records.EXTRA, self.column(extras))
        return copies

    def _slots(self, column: Column) -> Column:
        cls = type(column[0])
        self._note(column)
        is_struct = issubclass(cls, msgspec.Struct)
        new = map(_copy_struct, column) if is_struct else map(object.__new__, map(type, column))
        copies = [*new]
        for name in records.slots(cls):
            values = [getattr(x, name, records.MISSING) for x in column]
            parts = self.column(values)
            if not is_struct:
                _assign(copies, name, parts)
            elif parts is not values:
                _run(map(msgspec.structs.force_setattr, copies, repeat(name), parts))
        return copies

    def _check_declared(self, cls: type, name: str, values: Column) -> None:
        is_declared = self._without_hooks or name in (records.fields(cls) or ())
        if not (is_declared or all_of_types(values, IMMUTABLE)):
            raise CannotCopyError  # a hook has set this attribute, perhaps to a shared object


@per_class
def _rule(cls: Any) -> Callable[[_Copying, Column], Column]:
    # ruff: noqa: SLF001 - the rules are private to this module
    if cls in IMMUTABLE or issubclass(cls, Enum | msgspec.UnsetType) or is_sentinel_type(cls):
        return _Copying._shared
    if issubclass(cls, CONTAINERS):
        rule = _Copying._dicts if issubclass(cls, DICTS) else _Copying._sequences
        return rule if can_refill(cls) else _REFUSED
    if records.fields(cls) is not None:
        if not (cls.__new__ is object.__new__ or issubclass(cls, msgspec.Struct)):
            return _REFUSED
        if issubclass(cls, msgspec.Struct) and records.has_hooks(cls):
            return _REFUSED  # even reading an exact form runs that hook
        if not cls.__dictoffset__:
            return _Copying._slots
        is_mixed = records.slots(cls) or issubclass(cls, msgspec.Struct)
        return _REFUSED if is_mixed else _Copying._records
    if base_of(cls) in SCALARS:
        return _REFUSED if records.slots(cls) else _Copying._scalars
    if hasattr(cls, "get_secret_value"):
        return _Copying._secrets if is_value_type(cls) else _REFUSED
    if cls is bytearray:
        return _Copying._bytearrays
    is_immutable = is_value_type(cls) and cls.__hash__ is not None  # unlike pydantic's NameEmail
    return _Copying._shared if is_immutable else _REFUSED


_REFUSED: Final = _Copying._refused


@per_class
def _rule_after_hooks(cls: Any) -> Callable[[_Copying, Column], Column]:
    is_simple = cls in IMMUTABLE or cls in _BUILT_IN or issubclass(cls, Enum | msgspec.UnsetType)
    return _rule(cls) if is_simple or _rule(cls) is _Copying._records else _REFUSED


def _check_bare(column: Column) -> None:
    """Refuse instances of a subclass of a built-in type if a hook has given one an attribute."""
    if type(column[0]).__dictoffset__ and any(map(vars, column)):
        raise CannotCopyError


def _divided(items: Iterable[Any], containers: Column) -> Iterable[Iterable[Any]]:
    """Return the items in parts that are as long as the containers. Consume them in order."""
    return map(islice, repeat(iter(items)), map(len, containers))


def _assign(column: Column, name: str, values: Column) -> None:
    _run(map(object.__setattr__, column, repeat(name), values))


def _run(calls: Iterable[object]) -> None:
    deque(calls, 0)
