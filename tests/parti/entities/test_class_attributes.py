"""A worker refuses a mutable class attribute that all entities would share by mistake."""

import abc
import asyncio
import contextvars
import functools
import http
import logging
import operator
import re
import threading
from collections import Counter, deque
from dataclasses import dataclass, field
from datetime import UTC, timedelta
from decimal import Decimal
from pathlib import Path
from types import MappingProxyType, SimpleNamespace
from typing import ClassVar, Final, Literal, Protocol
from unittest import mock
from zoneinfo import ZoneInfo

import attrs
import msgspec
import numpy as np
import pydantic
import pytest

import parti
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox


@dataclass
class Totals:
    count: int = 0


@dataclass(frozen=True)
class Rates:
    cents: int = 0


@attrs.frozen
class Policy:
    attempts: int = 3


class Memory[T]:
    def __call__(self): ...


class Settings(pydantic.BaseModel, frozen=True):
    url: pydantic.HttpUrl = pydantic.HttpUrl("https://localhost")


class Cached(Settings, frozen=True):
    _last: str = ""


class Limits(msgspec.Struct, frozen=True):
    sizes: tuple[int, ...] = (1, 2)


def start(name, value, hint=None, *, in_base=False):
    body = {name: value, "__annotations__": {} if hint is None else {name: hint}}
    bases = (type("Mixin", (), body), parti.Entity) if in_base else (parti.Entity,)
    kind = type("Chat", bases, {} if in_base else body)
    parti.EntityWorker(kind, store=MemoryStore(), address="127.0.0.1:1")


@pytest.mark.parametrize("value", [[], {}, set(), deque(), Counter(), bytearray(), Totals()])
@pytest.mark.parametrize("in_base", [False, True])
def test_mutable_data_is_refused_with_both_remedies(value, in_base):
    with pytest.raises(TypeError, match=r"Chat\._recent.*__init__.*ClassVar"):
        start("_recent", value, type(value), in_base=in_base)
    with pytest.raises(TypeError, match=r"Chat\.recent.*field.*ClassVar"):
        start("recent", value, in_base=in_base)


@pytest.mark.parametrize(
    ("name", "value", "hint"),
    [
        ("recent", [], list[str]),
        ("recent", [], ClassVar[list[str]]),
        ("_recent", [], "typing.ClassVar[Missing]"),
        ("_prices", {}, Final),
        ("ROLES", ["user"], None),
        ("_ROLES", ["user"], None),
    ],
)
@pytest.mark.parametrize("in_base", [False, True])
def test_fields_class_variables_and_constants_are_accepted(name, value, hint, in_base):
    start(name, value, hint, in_base=in_base)


def test_immutable_values_loggers_and_code_are_accepted():
    values = [
        *(None, 1.5, "a", object(), Decimal(1), timedelta(1), UTC, ZoneInfo("UTC"), Path("a")),
        *(range(3), http.HTTPStatus.OK, np.int32(1), re.compile("a"), pydantic.SecretStr("a")),
        *(("a", frozenset({1})), MappingProxyType({"a": (1,)}), Rates(), Policy(), Settings()),
        *(Limits(), logging.getLogger(), logging.LoggerAdapter(logging.getLogger())),
        *(len, "a".join, lambda: 1, functools.cache(len), functools.partial(len), property(len)),
        *(operator.itemgetter(1), Memory, list[int], int | None, Literal[1], re, mock.AsyncMock()),
    ]
    for value in values:
        start("_value", value)


def test_abstract_and_generic_bases_are_accepted():
    class Named(Protocol):
        def title(self) -> str: ...

    class Base[T](parti.Entity, abc.ABC):
        pass

    class Chat(Base[int], Named):
        pass

    parti.EntityWorker(Chat, store=MemoryStore(), address="127.0.0.1:1")


@pytest.mark.parametrize(
    "make",
    [
        *(Memory, SimpleNamespace, Cached, asyncio.Lock, threading.Lock, asyncio.Queue),
        *(lambda: ([],), lambda: Rates([]), lambda: MappingProxyType({"a": []})),
        *(lambda: np.zeros(2), lambda: iter(range(3)), lambda: field(default_factory=list)),
        *(lambda: pydantic.TypeAdapter(int), lambda: contextvars.ContextVar("user")),
    ],
)
def test_any_other_object_is_refused_unless_it_is_declared_as_shared(make):
    with pytest.raises(TypeError, match=r"Chat\._tool.*self\._tool.*__init__.*ClassVar"):
        start("_tool", make())
    for name in ("_tool", "tool"):
        start(name, make(), ClassVar[object])


async def test_the_remedies_work_for_an_object_that_cannot_be_saved():
    with pytest.raises(TypeError, match=r"Chat\.lock.*self\._lock.*__init__"):
        start("lock", asyncio.Lock())

    class Library:
        _client = Memory()

    class Chat(parti.Entity, Library):
        _client: ClassVar[Memory]

        def __init__(self):
            self._lock = asyncio.Lock()

        async def ids(self) -> tuple[int, int]:
            return id(self._client), id(self._lock)

    async with Sandbox(Chat, partitions=1) as box:
        alice, bob = [await box.entity(Chat, key).ids() for key in ("alice", "bob")]
    assert (alice[0] == bob[0], alice[1] == bob[1]) == (True, False)


@pytest.mark.parametrize(
    ("decorator", "hint", "default", "named"),
    [
        (dataclass, list[str], {"items": field(default_factory=list)}, "@dataclass"),
        (dataclass, list[str], {}, "@dataclass.*needs a default"),
        (dataclass, parti.Log[str], {}, "@dataclass"),
        (dataclass(slots=True), int, {"items": 0}, "@dataclass"),
        (attrs.define, int, {"items": 0}, "attrs"),
    ],
)
def test_a_decorator_that_breaks_a_field_is_named(decorator, hint, default, named):
    kind = decorator(type("Cart", (parti.Entity,), {"__annotations__": {"items": hint}, **default}))
    with pytest.raises(TypeError, match=rf"Cart\.items.*{named}"):
        parti.EntityWorker(kind, store=MemoryStore(), address="127.0.0.1:1")


async def test_an_entity_with_constant_defaults_may_be_a_dataclass():
    @dataclass
    class Cart(parti.Entity):
        items: int = 0

        async def add(self) -> int:
            self.items += 1
            return self.items

    async with Sandbox(Cart, partitions=1) as box:
        await box.entity(Cart, "a").add()
        await box.restart()
        assert await box.entity(Cart, "a").add() == 2
