"""Strict comparison of a value with its decoded copy.

`==` is not enough: it ignores types (`1 == True`), time zones and private attributes. This check
runs after every turn, so it compares whole columns of values with built-in functions.
"""

import builtins
import contextlib
import sys
from collections import OrderedDict, UserString, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain, compress
from operator import attrgetter, is_, is_not
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from parti.entities._model.values import records
from parti.entities._model.values.exact_types import all_of_types
from parti.entities._model.values.hints import per_class
from parti.entities._model.values.plain import pack
from parti.entities._model.values.sentinels import is_sentinel_type

SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
IMMUTABLE: Final = frozenset({*SCALARS, Decimal, UUID, date, datetime, time, timedelta})
# A frozendict is no subclass of dict, but is read like one.
FROZEN_DICTS: Final[tuple[type[dict[Any, Any]], ...]] = (
    (vars(builtins)["frozendict"],) if sys.version_info >= (3, 15) else ()
)
DICTS: Final[tuple[type[dict[Any, Any]], ...]] = (dict, *FROZEN_DICTS)
CONTAINERS: Final[tuple[type[Any], ...]] = (*DICTS, list, tuple, set, frozenset, deque)

Column = list[Any]
COLUMN_ITEMS_MIN: Final = 16  # a shorter container is quicker to walk item by item
COLUMN_DEPTH_MAX: Final = 8  # deeper parts are walked item by item, which needs less stack
_CLOCK: Final = attrgetter("tzinfo", "fold")
_TEXT_LIKE: Final = (str, bytes, bytearray, memoryview, range, UserString)
_flat: Final = chain.from_iterable


class Comparison:
    """One deep comparison of values with their decoded copies. With `fields_set`, it also compares
    which fields of pydantic models were set explicitly. `of_kept` says that both sides share most
    of their immutable parts, as a kept copy and its duplicate do; it only affects the speed.
    With `signs`, -0.0 differs from 0.0.
    """

    __slots__ = ("_copies", "_fields_set", "_of_kept", "_repeats", "_signs", "aliased")

    def __init__(
        self, *, fields_set: bool = False, of_kept: bool = False, signs: bool = False
    ) -> None:
        self.aliased = False  # one mutable object of the original became two in the copy
        self._fields_set = fields_set
        self._of_kept = of_kept
        self._signs = signs
        self._copies: dict[int, int] = {}
        self._repeats: set[tuple[int, int]] = set()

    def same(self, xs: Column, ys: Column) -> bool:
        """Return whether each item of `xs` has the type and content of its counterpart in `ys`."""
        types = [*map(type, xs)]
        if types != [*map(type, ys)]:
            return False
        classes = set(types)
        if classes <= SCALARS:
            if self._signs and float in classes:
                return pack(xs) == pack(ys)
            return xs == ys or repr(xs) == repr(ys)  # NaN is not equal to itself
        if len(classes) == 1:
            return _rule(types[0])(self, xs, ys)
        return all(
            _rule(cls)(self, [x for x in xs if type(x) is cls], [y for y in ys if type(y) is cls])
            for cls in classes
        )

    def _unvisited(self, xs: Column, ys: Column) -> tuple[Column, Column]:
        """Drop the pairs that were compared before, which ends cycles, and detect aliases."""
        copies = dict(zip(map(id, xs), map(id, ys), strict=True))
        if len(copies) == len(xs) and self._copies.keys().isdisjoint(copies):
            self._copies.update(copies)
            return xs, ys
        new = []
        for x, y in zip(xs, ys, strict=True):
            if id(x) not in self._copies:
                self._copies[id(x)] = id(y)
                new.append((x, y))
            elif self._copies[id(x)] != id(y) and (id(x), id(y)) not in self._repeats:
                self._repeats.add((id(x), id(y)))
                self.aliased = True
                new.append((x, y))
        return [x for x, _ in new], [y for _, y in new]

    def _sequences(self, xs: Column, ys: Column) -> bool:
        return [*map(len, xs)] == [*map(len, ys)] and self.same([*_flat(xs)], [*_flat(ys)])

    def _lists(self, xs: Column, ys: Column) -> bool:
        return self._sequences(*self._unvisited(xs, ys))

    def _dicts(self, xs: Column, ys: Column) -> bool:
        xs, ys = self._unvisited(xs, ys)
        base: Any = OrderedDict if xs and isinstance(xs[0], OrderedDict) else dict
        values = [*_flat(map(base.values, xs))], [*_flat(map(base.values, ys))]
        return self._sequences(xs, ys) and self.same(*values)

    def _frozen_dicts(self, xs: Column, ys: Column) -> bool:
        values = ([item for one in side for item in one.values()] for side in (xs, ys))
        return self._sequences(xs, ys) and self.same(*values)

    def _collections(self, xs: Column, ys: Column) -> bool:
        """Compare the containers of libraries, whose `==` ignores the types of their items."""
        for x, y in zip(xs, ys, strict=True):
            if x is not y and not (x == y and same(_content(x, x), _content(y, x))):
                return False
        return True

    def _sets(self, xs: Column, ys: Column) -> bool:
        if xs and isinstance(xs[0], set):
            xs, ys = self._unvisited(xs, ys)
        ordered = (map(dict(zip(y, y, strict=True)).get, x) for x, y in zip(xs, ys, strict=True))
        return xs == ys and self.same([*_flat(xs)], [*_flat(ordered)])

    def _subclasses(self, xs: Column, ys: Column) -> bool:
        """Compare instances of a subclass of a built-in container, and deques."""
        base = next(base for base in CONTAINERS if isinstance(xs[0], base))
        if not same([*map(_settings, xs)], [*map(_settings, ys)]):
            return False
        held = ([getattr(one, "__dict__", None) or None for one in side] for side in (xs, ys))
        return _rule(list if base is deque else base)(self, xs, ys) and self.same(*held)

    def _records(self, xs: Column, ys: Column) -> bool:
        cls = type(xs[0])
        if not records.is_frozen(cls):
            xs, ys = self._unvisited(xs, ys)
        by_set = self._fields_set and records.is_model(cls)
        if by_set and [x.model_fields_set for x in xs] != [y.model_fields_set for y in ys]:
            return False
        return self._attributes(xs, ys)

    def _attributes(self, xs: Column, ys: Column) -> bool:
        ours, theirs = records.attributes_of_all(xs), records.attributes_of_all(ys)
        if self._of_kept and (changed := _not_shared(ours, theirs)) is not None:
            return self.same(*changed)
        for name in set().union(*ours, *theirs):
            try:
                columns = [x[name] for x in ours], [y[name] for y in theirs]
            except KeyError:
                # A dataclass field with `init=False` may exist only as an attribute of the class.
                other = getattr(type(xs[0]), name, records.MISSING)
                columns = [x.get(name, other) for x in ours], [y.get(name, other) for y in theirs]
            if not self.same(*columns):
                return False
        return True

    def _times(self, xs: Column, ys: Column) -> bool:
        if xs == ys and [*map(_CLOCK, xs)] == [*map(_CLOCK, ys)]:
            return True
        return [*map(_wall_clock, xs)] == [*map(_wall_clock, ys)]

    def _texts(self, xs: Column, ys: Column) -> bool:
        return [*map(str, xs)] == [*map(str, ys)]

    def _equal(self, xs: Column, ys: Column) -> bool:
        return xs == ys

    def _objects(self, xs: Column, ys: Column) -> bool:
        """Compare objects that do not define `==`, such as a lock that `__post_init__` creates."""
        return all(map(is_, xs, ys)) or self._attributes(*self._unvisited(xs, ys))


def same(value: object, copy: object, *, fields_set: bool = False) -> bool:
    """Return whether two values have the same types and content at every depth."""
    return Comparison(fields_set=fields_set).same([value], [copy])


def by_class(column: Column) -> list[Column]:
    """Split values into one column for each class, in the order of their first values."""
    if len({*map(type, column)}) == 1:
        return [column]
    return [[x for x in column if type(x) is cls] for cls in dict.fromkeys(map(type, column))]


def has_repeats(containers: Column) -> bool:
    """Return whether a container with items occurs twice.

    A walk by columns must stop there, because a cycle would multiply its columns at each depth.
    """
    filled = [*filter(len, containers)]
    return len({*map(id, filled)}) < len(filled)


def zone_name(moment: datetime | time) -> str | None:
    """Return the IANA name of a time zone of zoneinfo, dateutil or pytz, if it has one."""
    zone = moment.tzinfo
    if zone is None or isinstance(zone, ZoneInfo):
        return getattr(zone, "key", None)
    name = getattr(zone, "key", None) or getattr(zone, "zone", None)
    # Another library's zone comes back as a `ZoneInfo`, unless that would change the offset.
    with contextlib.suppress(LookupError, TypeError, ValueError, OSError):
        if name and moment.replace(tzinfo=ZoneInfo(name)).utcoffset() == moment.utcoffset():
            return str(name)
    return None


def reachable(values: Iterable[Any]) -> dict[int, Any]:
    """Return by id all objects that the values hold, except for scalars."""
    found: dict[int, Any] = {}
    pending = list(values)
    while pending:
        value = pending.pop()
        if type(value) in SCALARS or id(value) in found:
            continue
        found[id(value)] = value
        if isinstance(value, CONTAINERS):
            pending += [*value, *value.values()] if isinstance(value, DICTS) else value
        elif records.fields(type(value)) is not None:
            pending += records.attributes(value).values()
    return found


def is_mutable(value: object) -> bool:
    """Return whether the value is a container or record that can be changed in place."""
    cls = type(value)
    if isinstance(value, dict | list | set | deque):
        return True
    return records.fields(cls) is not None and not records.is_frozen(cls)


@per_class
def _rule(cls: Any) -> Callable[[Comparison, Column, Column], bool]:
    # ruff: noqa: SLF001 - the rules are private to this module
    exact: dict[Any, Callable[[Comparison, Column, Column], bool]] = {
        **dict.fromkeys(SCALARS, Comparison.same),
        **dict.fromkeys((set, frozenset), Comparison._sets),
        **dict.fromkeys((datetime, time), Comparison._times),
        **dict.fromkeys(FROZEN_DICTS, Comparison._frozen_dicts),
        list: Comparison._lists,
        tuple: Comparison._sequences,
        dict: Comparison._dicts,
        Decimal: Comparison._texts,
    }
    if cls in exact:
        return exact[cls]
    if issubclass(cls, CONTAINERS):
        return Comparison._subclasses
    if records.fields(cls) is not None:
        return Comparison._records
    if cls.__eq__ is object.__eq__ and not is_sentinel_type(cls):
        return Comparison._objects
    is_container = issubclass(cls, Mapping | Sequence | AbstractSet)
    has_items = is_container and not issubclass(cls, _TEXT_LIKE)
    return Comparison._collections if has_items else Comparison._equal


def _content(container: Any, model: Any) -> Any:
    """Return the items of a container in built-in ones, and in the order of an equal `model`."""
    if isinstance(container, Mapping):
        return {*container}, [container[key] for key in model]
    return {*container} if isinstance(container, AbstractSet) else [*container]


def _not_shared(
    ours: list[dict[str, Any]], theirs: list[dict[str, Any]]
) -> tuple[Column, Column] | None:
    """Return the attributes that are not one object on both sides.

    Returns None unless the records have the same attributes, and all of them are immutable.
    """
    xs = [*_flat(map(dict.values, ours))]
    if not all_of_types(xs, IMMUTABLE) or [*map(len, ours)] != [*map(len, theirs)]:
        return None
    if [*_flat(ours)] != [*_flat(theirs)]:
        return None
    ys = [*_flat(map(dict.values, theirs))]
    differs = [*map(is_not, xs, ys)]
    return [*compress(xs, differs)], [*compress(ys, differs)]


def _wall_clock(moment: datetime | time) -> tuple[str, str | None, int]:
    return moment.isoformat(), zone_name(moment), moment.fold


def _settings(container: Any) -> Any:
    """Return what distinguishes two containers with equal items: a bound, or a default value."""
    if isinstance(container, defaultdict) and (factory := container.default_factory):
        return [factory()]
    return getattr(container, "maxlen", None)
