"""Seeded generation of annotations with matching values, and a description to compare them by."""

from __future__ import annotations

import dataclasses
import enum
import itertools
import math
import random
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic

ZONES = [None, UTC, timezone(timedelta(hours=9)), ZoneInfo("Europe/Berlin")]
_NUMBERS = itertools.count()


class Color(enum.StrEnum):
    RED = "red"
    BLUE = "blue"


class Point(NamedTuple):
    x: int
    at: Any


class Opaque:
    """A class that parti cannot save."""


class Shape(NamedTuple):
    hint: Any
    value: Callable[[], Any]


class Generator:
    """Draws shapes. `unsupported` records whether a value was drawn that must be refused."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.unsupported = False

    def shape(self, depth: int) -> Shape:
        if depth == 0:
            return self.leaf()
        makers = [self.container, self.mapping, self.record, self.model, self.union, self.untyped]
        return self.random.choice(makers)(depth - 1)

    def key(self) -> Shape:
        draw = self.random
        return draw.choice(
            [
                Shape(str, lambda: draw.choice(["", "1", "é\0", "_parti", "t", "2027-03-01"])),
                Shape(int, lambda: draw.choice([0, 1, -7, 2**63])),
                Shape(UUID, lambda: UUID(int=draw.getrandbits(128))),
                Shape(Color, lambda: draw.choice(list(Color))),
                Shape(date, lambda: date(2027, 3, draw.randint(1, 31))),
            ]
        )

    def leaf(self) -> Shape:
        draw = self.random

        def moment() -> datetime:  # 02:30 happens twice in Berlin on this day
            zone, fold = draw.choice(ZONES), draw.randint(0, 1)
            return datetime(2027, 10, 31, draw.choice([2, 8]), 30, 0, 7, zone, fold=fold)

        return draw.choice(
            [
                self.key(),
                self.key(),
                Shape(bool, lambda: draw.random() < 0.5),
                Shape(float, lambda: draw.choice([0.1, -0.0, 1e300, math.inf, math.nan])),
                Shape(bytes, lambda: draw.choice([b"", b"text"])),
                Shape(Decimal, lambda: Decimal(draw.choice(["1.50", "0", "-1E+3"]))),
                Shape(timedelta, lambda: timedelta(draw.randint(-2, 400), 1, 5)),
                Shape(time, lambda: time(8, 30, tzinfo=draw.choice(ZONES[:3]))),
                Shape(datetime, moment),
                Shape(datetime, moment),
            ]
        )

    def several(self, shape: Shape) -> list[Any]:
        return [shape.value() for _ in range(self.random.randint(0, 3))]

    def container(self, depth: int) -> Shape:
        item, other, key = self.shape(depth), self.leaf(), self.key()
        return self.random.choice(
            [
                Shape(list[item.hint], lambda: self.several(item)),
                Shape(tuple[item.hint, ...], lambda: tuple(self.several(item))),
                Shape(tuple[item.hint, other.hint], lambda: (item.value(), other.value())),
                Shape(deque[item.hint], lambda: deque(self.several(item), maxlen=2)),
                Shape(deque[item.hint], lambda: deque(self.several(item))),
                Shape(set[key.hint], lambda: set(self.several(key))),
                Shape(frozenset[key.hint], lambda: frozenset(self.several(key))),
                Shape(Point, lambda: Point(1, other.value())),
            ]
        )

    def mapping(self, depth: int) -> Shape:
        key, item = self.key(), self.shape(depth)

        def entries() -> dict[Any, Any]:
            return {one: item.value() for one in self.several(key)}

        typed = TypedDict("typed", {"first": item.hint})  # noqa: UP013 - the type is a variable
        return self.random.choice(
            [
                Shape(dict[key.hint, item.hint], entries),
                Shape(dict[key.hint, item.hint], lambda: defaultdict(list, entries())),
                Shape(OrderedDict[key.hint, item.hint], lambda: OrderedDict(entries())),
                Shape(defaultdict[key.hint, int], lambda: defaultdict(lambda: 5)),
                Shape(Counter[key.hint], lambda: Counter(self.several(key))),
                Shape(typed, lambda: {"first": item.value()}),
            ]
        )

    def record(self, depth: int) -> Shape:
        one, two = self.shape(depth), self.leaf()
        fields = [("one", one.hint), ("cents", int)]
        if self.random.random() < 0.25:
            base = _published(msgspec.defstruct(_name(), fields))
            child = _published(msgspec.defstruct(_name(), [("two", two.hint)], bases=(base,)))
        else:
            hooks = self.random.choice([{}, {"__post_init__": _add_fee}])
            options = {flag: self.random.random() < 0.3 for flag in ("frozen", "slots")}
            make = dataclasses.make_dataclass
            base = _published(make(_name(), fields, namespace=hooks, **options))
            child = _published(make(_name(), [("two", two.hint)], bases=(base,), **options))
        return self.either(
            base, lambda: base(one.value(), 100), lambda: child(one.value(), 1, two.value())
        )

    def model(self, depth: int) -> Shape:
        # pydantic itself does not accept every shape, such as structs.
        one, draw = self.model(depth - 1) if depth else self.leaf(), self.random
        extras = [
            (pydantic.SecretStr, ...),
            (str, pydantic.Field("", exclude=True)),
            (str, pydantic.Field("", serialization_alias="otherName")),
            (Any, None),
        ]
        fields = {"one": (one.hint | None, None), "two": draw.choice(extras), "cents": (int, 0)}
        parent = draw.choice([pydantic.BaseModel, _WithFee])
        base = _published(pydantic.create_model(_name(), __base__=parent, **fields))
        child = _published(pydantic.create_model(_name(), __base__=base, more=(int, 3)))

        def build(cls: Any) -> Any:
            value = cls(one=one.value(), two="made-up", cents=100)
            if parent is _WithFee:
                value._visits = draw.randint(0, 1)
            return value

        return self.either(base, lambda: build(base), lambda: build(child))

    def union(self, depth: int) -> Shape:
        first = self.random.choice([self.record, self.model])(depth)
        second = self.random.choice([self.record(depth), self.leaf(), Shape(None, lambda: None)])
        return self.either(first.hint | second.hint, first.value, second.value)

    def untyped(self, depth: int) -> Shape:
        key, item = self.key(), self.shape(depth)

        def value() -> Any:
            if self.random.random() < 0.05:
                self.unsupported = True
                return self.random.choice([Opaque(), 2**80, range(3)])
            return item.value()

        return self.random.choice(
            [
                Shape(Any, value),
                Shape(dict, lambda: {key.value(): value()}),
                Shape(list, lambda: [value(), key.value()]),
            ]
        )

    def either(self, hint: Any, *values: Callable[[], Any]) -> Shape:
        return Shape(hint, lambda: self.random.choice(values)())  # noqa: PLW0108 - drawn per call


class _WithFee(pydantic.BaseModel):
    _visits: int = 0

    @pydantic.field_validator("cents", check_fields=False)
    @classmethod
    def add_fee(cls, cents: int) -> int:
        return cents + 30


def _add_fee(record: Any) -> None:
    object.__setattr__(record, "cents", record.cents + 30)


def _name() -> str:
    return f"Generated{next(_NUMBERS)}"


def _published(cls: Any) -> Any:
    """Make a class importable from this module, as a class of an application is."""
    cls.__module__ = __name__
    globals()[cls.__name__] = cls
    return cls


def described(value: Any) -> Any:
    """Return everything that a program can observe of a value. It shares no code with parti."""
    name = type(value).__name__
    if isinstance(value, pydantic.BaseModel):
        return name, described(dict(value)), value.__pydantic_private__
    if dataclasses.is_dataclass(value):
        return name, [described(getattr(value, x.name)) for x in dataclasses.fields(value)]
    if isinstance(value, msgspec.Struct):
        return name, described(msgspec.structs.astuple(value))
    if isinstance(value, dict):
        factory = getattr(value, "default_factory", None)
        return name, described(list(value.items())), factory and factory()
    if isinstance(value, list | tuple | deque | set | frozenset):
        items = [described(item) for item in value]
        ordered = sorted(items) if isinstance(value, set | frozenset) else items
        return name, ordered, getattr(value, "maxlen", None)
    if isinstance(value, datetime | time):
        return name, value.isoformat(), getattr(value.tzinfo, "key", None), value.fold
    return name, value.get_secret_value() if isinstance(value, pydantic.SecretStr) else repr(value)
