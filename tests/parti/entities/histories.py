"""Seeded histories of turns on one state with many items, and what each turn saves."""

from __future__ import annotations

import copy
import dataclasses
from collections import OrderedDict, deque
from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, NamedTuple
from uuid import UUID

import attrs
import msgspec
import pydantic

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.kept import KEPT
from tests.parti.entities import generated_models
from tests.parti.entities.generated import ZONES, Generator, Opaque, Shape, described

NOON = datetime(2027, 3, 1, 12, tzinfo=UTC)


@dataclasses.dataclass
class Row:
    number: int
    price: float = 1.0
    at: datetime = NOON
    more: Any = None


@dataclasses.dataclass
class Subrow(Row):
    path: Any = None


@dataclasses.dataclass(slots=True)
class Slotted:
    number: int
    price: float = 1.0
    at: datetime = NOON
    more: Any = None


@dataclasses.dataclass
class Indexed(Row):
    def __post_init__(self) -> None:
        if self.number < 0:
            raise ValueError("negative")
        self._own = self.more
        self._seen = [self.number]


@attrs.define
class Declared:
    number: int
    price: float = 1.0
    at: datetime = NOON
    more: Any = None


class Packed(msgspec.Struct):
    number: int
    price: float = 1.0
    at: datetime = NOON
    more: Any = None


class Model(pydantic.BaseModel):
    number: int
    price: float = 1.0
    at: datetime = NOON
    more: Any = None


class Private(Model):
    _visits: int = 0


@dataclasses.dataclass
class Refund:
    number: int
    at: datetime = NOON


class Label(str):
    __slots__ = ()


class LoadedEntity:
    """Stands for an entity in memory."""

    has_raw_keys = False

    def __init__(self, state: bytes) -> None:
        self.state = state


class Place(NamedTuple):
    """Where the items are: a field's annotation, its value for some items, and the reverse."""

    hint: Any
    value: Callable[[list[Any]], Any]
    items: Callable[[Any], list[Any]]


class History:
    """A kind and its turns. Each call of `outcomes` runs the same turns on a new entity."""

    def __init__(self, seed: int) -> None:
        self.seed, self.generator = seed, Generator(seed)
        self.draw = self.generator.random
        self.item = self._item_shape()
        self.place = self._place(self.item.hint)
        hints = {"items": self.place.hint, "total": float, "at": datetime, "extra": dict[str, Any]}
        body = {"items": self.place.value([]), "total": 0.0, "at": NOON, "extra": {}}
        cls = type(f"Kind{seed}", (parti.Entity,), {"__annotations__": hints, **body})
        self.codec = kind_for(cls).state

    def outcomes(self, turns: int) -> list[Any]:
        """Return what each turn saw, and its saved bytes or its error."""
        self.draw.seed(self.seed)
        loaded, found, held = LoadedEntity(self.codec.encode(self.codec.defaults())), [], None
        for turn in range(turns):
            values = held or self.codec.decode(loaded.state, loaded)
            seen = described(values)
            if turn == 0:
                count = self.draw.choice([12, 40, 150])
                values["items"] = self.place.value([self.item.value() for _ in range(count)])
            for _ in range(self.draw.choice([1, 1, 2]) if turn else 0):
                self._change(values)
            try:
                loaded.state = outcome = self.codec.encode(values, loaded)
                held = values if self.seed % 5 == 0 else None  # as an entity with `__init__` does
            except (TypeError, ValueError) as error:
                outcome, held = f"{type(error).__name__}: {error}", None
            found.append((seen, outcome))
        KEPT.drop(loaded)
        return found

    def _item_shape(self) -> Shape:
        draw = self.draw
        if self.seed % 4 == 0:
            return self.generator.shape(draw.randint(0, 2))
        if self.seed % 16 == 1:
            cls = draw.choice([generated_models.Item, *generated_models.TRAITS])
            return Shape(cls, lambda: cls(price=Decimal(draw.randint(0, 99))))
        cls = draw.choice(
            [Row, Row, Row, Slotted, Indexed, Declared, Packed, Model, Model, Private]
        )
        others = [Refund] if draw.random() < 0.2 else []
        rate = draw.choice([0, 0.02, 0.02, 0.5])

        def value() -> Any:
            item = draw.choice([cls, *others])(number=draw.randint(0, 200))
            self._set_all_fields(item)
            return self._made_odd(item) if draw.random() < rate else item

        return Shape(cls | Refund if others else cls, value)

    def _set_all_fields(self, item: Any) -> None:
        """A turn that only marks a field as set does not rewrite a large field of models."""
        if isinstance(item, Model) and self.place.hint is not Any:
            item.model_fields_set.update(Model.model_fields)

    def _made_odd(self, item: Any) -> Any:
        """Return an item that needs an exact form or a conversion, often with the same bytes."""
        draw = self.draw
        untyped = [(1, 2), [1, {"a": [2.5]}], deque([1], 3), PurePosixPath("/a"), {1}, UUID(int=1)]
        name, part = draw.choice(
            [
                *[("at", NOON.astimezone(draw.choice(ZONES[1:])))] * 3,
                ("more", draw.choice([*untyped, Label("a"), Model(number=1), None])),
                ("price", draw.choice([2, 2.5, -0.0])),
                ("number", draw.randint(0, 200)),
                ("_visits", draw.randint(0, 2)),
                ("", None),
            ]
        )
        if type(item) is Row and not name:
            return Subrow(item.number, path=draw.choice(untyped))
        if isinstance(item, Row | Slotted | Declared | Packed | Model) and hasattr(item, name):
            setattr(item, name, part)
        return item

    def _place(self, item: Any) -> Place:
        def by_key(hint: Any, cls: Any, key: Callable[[int], Any]) -> Place:
            return Place(hint, lambda xs: cls(zip(map(key, range(999)), xs, strict=False)), _values)

        box = dataclasses.make_dataclass(f"Box{self.seed}", [("rows", list[item]), ("size", int)])
        box.__module__, globals()[box.__name__] = __name__, box
        places = [
            *[Place(list[item], list, list)] * 3,
            Place(tuple[item, ...], tuple, list),
            Place(deque[item], deque, list),
            Place(deque[item], lambda xs: deque(xs, 150), list),
            by_key(dict[str, item], dict, str),
            by_key(dict[UUID, item], dict, lambda x: UUID(int=x)),
            by_key(OrderedDict[int, item], OrderedDict, int),
            Place(box, lambda xs: box(xs, len(xs)), lambda x: x.rows),
            Place(dict[str, list[item]], lambda xs: {"a": xs[:9], "b": xs[9:]}, _joined),
            Place(Any, list, list),
        ]
        if item is Model:
            places += [
                Place(Order, lambda xs: Order.model_construct(rows=xs), lambda x: x.rows)
            ] * 4
        return self.draw.choice(places)

    def _change(self, values: dict[str, Any]) -> None:  # noqa: C901 - one case per change
        draw, items = self.draw, [*self.place.items(values["items"])]
        at = draw.randrange(len(items) or 1)
        match draw.choice("aaadeeeimnrsttuxz" if items else "a"):
            case "a":
                items.append(self.item.value())
            case "d":
                del items[at : at + draw.choice([1, 1, 100])]
            case "e":
                items[at] = self._made_odd(items[at])
            case "i":
                items.insert(at, copy.deepcopy(items[at]))
            case "m":
                items.append(items[at])
            case "r":
                items.reverse()
            case "s":
                values["extra"]["shared"] = items[at]
            case "t":
                values["total"] = draw.choice([1, 2.5, values["total"]])
            case "u":
                items[at] = draw.choice([Opaque(), "text", {"number": 7}, Row(-1)])
            case "x":
                values["extra"] = draw.choice([{}, {"a": [1, {"b": None}]}, {"a": (1,)}])
            case "z":
                values["at"] = NOON.astimezone(draw.choice(ZONES[1:]))
        values["items"] = self.place.value(items)


class Order(pydantic.BaseModel):
    rows: list[Model] = []


def _values(mapping: Any) -> list[Any]:
    return [*mapping.values()]


def _joined(mapping: Any) -> list[Any]:
    return [*mapping["a"], *mapping["b"]]
