"""A worker refuses a mutable class attribute that all entities would share by mistake."""

from collections import Counter, deque
from dataclasses import dataclass
from typing import ClassVar, Final

import attrs
import pytest

import parti
from parti.entities.stores.sqlite import MemoryStore


@dataclass
class Totals:
    count: int = 0


@dataclass(frozen=True)
class Rates:
    cents: int = 0


@attrs.frozen
class Policy:
    attempts: int = 3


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
        ("_roles", ("user",), None),
        ("_rates", Rates(), None),
        ("_policy", Policy(), None),
        ("_client", object(), None),
    ],
)
@pytest.mark.parametrize("in_base", [False, True])
def test_fields_class_variables_and_constants_are_accepted(name, value, hint, in_base):
    start(name, value, hint, in_base=in_base)
