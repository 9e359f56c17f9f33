"""Seeded pydantic models with their own code, and what saving their values results in."""

from __future__ import annotations

import functools
import random
import warnings
from decimal import Decimal
from typing import Any

import pydantic

from tests.parti.entities.generated import Generator, described
from tests.parti.entities.round_trips import kind_of


class Item(pydantic.BaseModel):
    name: str = ""
    price: Decimal = Decimal(0)
    count: int = 1


class Stripped(Item):
    @pydantic.field_validator("name")
    @classmethod
    def _stripped(cls, name: str) -> str:
        return name.strip()


class Limited(Item):
    @pydantic.model_validator(mode="after")
    def _limited(self):
        if self.count == 13:
            raise ValueError("too many")
        return self


class Rounded(Item):
    @pydantic.field_serializer("price")
    def _rounded(self, price: Decimal) -> str:
        return f"{price:.1f}"


class Wrapped(Item):
    @pydantic.model_serializer(mode="wrap")
    def _marked(self, handler):
        return handler(self) | {"mark": 1}


class Aliased(Item):
    count: int = pydantic.Field(1, alias="n")


class ReadAliased(Item):
    name: str = pydantic.Field("", validation_alias="title")


class Private(Item):
    _seen: int = 0


class Open(Item, extra="allow"):
    pass


class Strict(Item, strict=True):
    pass


class Deferred(Item, defer_build=True):
    pass


class Equal(Item):
    def __eq__(self, other) -> bool:
        return True

    __hash__ = None


class Cached(Item):
    @functools.cached_property
    def total(self):
        return object()


class Overriding(Item):
    @classmethod
    def model_validate_json(cls, data, **options):
        return super().model_validate_json(data.replace(b" a", b" b"), **options)


class Decorated(Item):
    @classmethod
    @functools.wraps(pydantic.BaseModel.model_validate_json.__func__)
    def model_validate_json(cls, data):
        return super().model_validate_json(data.replace(b"13", b"14"))


TRAITS = Item.__subclasses__()
CHANGES = [
    ("name", " a "),
    ("name", None),
    ("price", Decimal("1.250")),
    ("price", 1.5),
    ("count", 13),
    ("count", True),
    ("_seen", 1),
    ("other", (1, 2)),
]


def _published(name: str, *bases: type) -> type:
    globals()[name] = type(name, bases, {"__module__": __name__})
    return globals()[name]


def case(seed: int) -> tuple[Any, Any]:
    """Return an annotation and a value, which may not fit it. Every third is of any other shape."""
    if seed % 3 == 2:
        shape = Generator(seed).shape(2)
        return shape.hint, shape.value()
    draw = random.Random(seed)
    base = _published(f"Model{seed}", *draw.sample(TRAITS, draw.randint(1, 3)))
    child = _published(f"Child{seed}", base)

    def item():
        model = (child if draw.random() < 0.1 else base)()
        for name, value in draw.sample(CHANGES, draw.choice([0, 0, 0, 1, 1, 2])):
            if name != "other" or isinstance(model, Open):
                setattr(model, name, value)
        if draw.random() < 0.2:
            getattr(model, "total", None)
        return model

    return list[base], [item() for _ in range(draw.randint(1, 3))]


def outcome(hint: Any, value: Any) -> tuple[Any, ...]:
    """Return the saved bytes and their decoded value, or else the refusal; and the warnings."""
    codec = kind_of(hint if hint is Any else hint | None).state
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            state = codec.encode({"value": value})
            result = state, described(codec.decode(state)["value"])
        except TypeError as error:
            result = None, str(error)
    return *result, [(one.filename, str(one.message)) for one in caught]
