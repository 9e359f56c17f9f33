"""A constraint is enforced on arguments and changed fields, or the worker does not start."""

import dataclasses
import sys
from collections import deque
from datetime import date
from decimal import Decimal
from types import ModuleType
from typing import Annotated, Generic, NamedTuple, NewType, TypedDict, TypeVar

import msgspec
import pydantic
import pytest
from pydantic import Field, PositiveInt

import parti
from parti.entities._model.constraints import Constraints
from parti.entities._model.kinds import kind_for
from parti.entities._model.values.annotations import spelled
from parti.entities._model.values.decoding import Reader
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox

T = TypeVar("T")


class Model(pydantic.BaseModel):
    n: PositiveInt


@dataclasses.dataclass
class Tree:
    n: PositiveInt
    children: list["Tree"] = dataclasses.field(default_factory=list)


@pydantic.dataclasses.dataclass
class Validated:
    n: int = Field(gt=0)


class Row(TypedDict):
    n: PositiveInt


class Pair(NamedTuple):
    n: PositiveInt


@dataclasses.dataclass
class Page(Generic[T]):
    rows: list[T]


@dataclasses.dataclass
class Base:
    pass


@dataclasses.dataclass
class Derived(Base):
    n: PositiveInt


def validated(n):
    record = Validated(1)
    record.n = n
    return record


@pytest.mark.parametrize(
    ("hint", "right", "wrong"),
    [
        (PositiveInt, 1, 0),
        (PositiveInt | None, None, 0),
        (PositiveInt | pydantic.NegativeInt | str, -1, 0),
        (pydantic.PositiveFloat | None, 1, 0),
        (Annotated[int | None, Field(ge=0)], None, -1),
        (dict[str, list[PositiveInt]], {"a": [1]}, {"a": [1, 0]}),
        (dict[PositiveInt, int], {1: 0}, {0: 1}),
        (tuple[int, PositiveInt], (0, 1), (1, 0)),
        (NewType("Count", PositiveInt), 1, 0),
        (pydantic.conint(ge=1, le=5, multiple_of=2), 4, 3),
        (pydantic.constr(pattern=r"^\p{L}"), "ä", "1"),
        (Annotated[list[Model], Field(min_length=1)], [Model(n=1)], []),
        (Annotated[int, Field(gt=0, lt=9), msgspec.Meta(gt=0)], 8, 9),
        (Tree, Tree(1, [Tree(1)]), Tree(1, [Tree(0)])),
        (Row, {"n": 1}, {"n": 0}),
        (Validated, validated(1), validated(0)),
        (Pair, Pair(1), Pair(0)),
        (Page[PositiveInt], Page([1]), Page([0])),
        (Base, Derived(1), Derived(0)),
        (Annotated[Decimal, Field(gt=0)], Decimal("0.1"), Decimal(0)),
        (Annotated[date, Field(gt=date(2030, 1, 1))], date(2031, 1, 1), date(2020, 1, 1)),
        (pydantic.condecimal(decimal_places=0), Decimal(1), Decimal("0.5")),
        (pydantic.FiniteFloat, 1.5, float("inf")),
        (pydantic.FutureDate, date(9000, 1, 1), date(2020, 1, 1)),
        (Annotated[str, pydantic.AfterValidator(str.lower)], "x", "X"),
        (Annotated[deque[int], msgspec.Meta(max_length=1)], deque([1]), deque([1, 2])),
    ],
)
def test_only_a_new_violation_is_refused(hint, right, wrong):
    constraints = Constraints("it", spelled(hint).plain, None)
    assert not constraints.problems
    constraints.check(right)
    constraints.check(wrong, lambda: wrong)
    with pytest.raises(TypeError, match="it cannot have"):
        constraints.check(wrong, lambda: right)


@pytest.mark.parametrize(
    "hint", [Annotated[int, Field(description="a count"), msgspec.Meta(gt=0)], list[Model], int]
)
def test_what_decoding_enforces_is_not_checked_again(hint):
    assert not Constraints("it", hint, None)


def test_a_worker_does_not_start_with_a_conversion():
    class Box(parti.Entity):
        async def put(self, names: list[pydantic.constr(to_lower=True)]) -> None: ...

    with pytest.raises(TypeError, match=r"argument names of Box\.put.*to_lower"):
        parti.EntityWorker(Box, store=MemoryStore(), address="127.0.0.1:1")


def box_of(number):
    class Box(parti.Entity):
        sizes: list[number] = []
        label: str = Field("a", max_length=2)
        history: parti.Log[number]

        async def take(self, size: number) -> None: ...

        async def put(self, place: str, size: int) -> list[int]:
            if place == "field":
                self.sizes.append(size)
            elif place == "default":
                self.label = "a" * (2 - size + 1)
            elif place == "log":
                self.history.append(size)
            else:
                self.tell(Box.take, self.key, size)
            return self.sizes

    return Box


@pytest.mark.slow
async def test_each_place_refuses_a_new_violation_and_a_saved_one_stays():
    lax, strict = box_of(int), box_of(PositiveInt)
    async with Sandbox(lax) as box:
        await box.entity(lax, "k").put("field", -1)
        await box.restart(strict)
        entity = box.entity(strict, "k")
        await entity.take(1)
        with pytest.raises(parti.NotExecuted, match=r"size of Box\.take cannot have -5"):
            await entity.take(-5)
        for place in ("field", "default", "log", "tell"):
            with pytest.raises(parti.HandlerFailed, match="cannot have"):
                await entity.put(place, -1)
            assert await entity.put(place, 1) == [-1, 1]


@pytest.mark.slow
async def test_a_default_that_violates_its_constraint_does_not_prevent_a_deletion():
    class User(parti.Entity):
        age: PositiveInt = 0

        async def put(self, age: int, *, replaces: bool = False) -> int:
            if replaces:
                self.erase_entity()
            self.age += age
            return self.age

    async with Sandbox(User) as box:
        user = box.entity(User, "k")
        assert await user.put(30) == 30
        for age, replaces in ((-30, False), (-1, True)):
            with pytest.raises(parti.HandlerFailed, match="cannot have"):
                await user.put(age, replaces=replaces)
        assert await user.put(0, replaces=True) == 0


Name = Annotated[str, pydantic.StringConstraints(strip_whitespace=True, min_length=1)]


class Badge(TypedDict):
    name: Name


@pydantic.dataclasses.dataclass
class Member:
    name: Name
    badges: list[Badge] = dataclasses.field(default_factory=list)
    roles: Annotated[list[str], pydantic.BeforeValidator(lambda x: x.split(","))] = Field(
        default_factory=list
    )
    cents: Annotated[PositiveInt, pydantic.AfterValidator(lambda x: 100 * x)] = 100


@dataclasses.dataclass
class Team:
    members: Annotated[list[Member], msgspec.Meta(max_length=1)]


@dataclasses.dataclass
class Guest:
    name: Name


@pydantic.dataclasses.dataclass(config={"strict": True})
class Photo:
    data: bytes = Field(alias="content")
    views: int = dataclasses.field(default=0, init=False)


class Portrait(Photo):
    pass


def test_a_validator_may_narrow_a_record_to_a_subclass():
    def narrowed(photo):
        return Portrait(content=photo.data.lower())

    constraints = Constraints("it", Annotated[Photo, pydantic.AfterValidator(narrowed)], None)
    constraints.check(Photo(content=b"a"))
    with pytest.raises(TypeError, match="may only check"):
        constraints.check(Photo(content=b"A"))


def test_a_pydantic_dataclass_converts_its_fields_and_keeps_its_checks():
    constraints = Constraints("it", Team, None)
    assert not constraints.problems
    member = Member(" bob ", [{"name": " b "}], "a,b", 2)
    constraints.check(Team([member]))
    with pytest.raises(TypeError, match=r"Team\.members.*at most 1"):
        constraints.check(Team([member, member]))
    member.name = ""
    with pytest.raises(TypeError, match=r"Member\.name"):
        constraints.check(Team([member]))


def test_a_pydantic_dataclass_validates_json():
    read = Reader(Team | None).read_json
    team = read(b'{"members": [{"name": " bob ", "roles": "a,b", "cents": 2}]}')
    assert team == Team([Member("bob", [], "a,b", 2)])
    with pytest.raises(msgspec.ValidationError, match="at least 1"):
        read(b'{"members": [{"name": " "}]}')
    photo = Reader(Photo).read_json(b'{"data": "YQ==", "views": 2}')
    assert (photo.data, photo.views) == (b"a", 2)


@pytest.mark.parametrize("hint", [tuple[Member, Name], tuple[Member, Badge], tuple[Member, Guest]])
def test_a_conversion_beside_a_pydantic_dataclass_is_still_refused(hint):
    [problem] = Constraints("it", hint, None).problems
    assert "strip_whitespace" in problem


def test_the_records_of_an_installed_package_are_checked(monkeypatch):
    module = ModuleType("shop_models")
    module.__file__ = "/usr/lib/python3/site-packages/shop_models.py"
    monkeypatch.setitem(sys.modules, module.__name__, module)
    record = dataclasses.make_dataclass("Debit", [("cents", PositiveInt)], module=module.__name__)

    class Account(parti.Entity):
        debits: list[record] = []

    parti.EntityWorker(Account, store=MemoryStore(), address="127.0.0.1:1")
    with pytest.raises(TypeError, match=r"-500 in Debit\.cents"):
        kind_for(Account).constraints["debits"].check([record(-500)])
