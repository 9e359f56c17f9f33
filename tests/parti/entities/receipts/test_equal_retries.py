"""A retry is compared by what its caller has set, in calls and in unnamed reminders."""

import dataclasses
import itertools
import re
import uuid
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import parti
from parti.entities._model import digests
from parti.entities._model.kinds import kind_for
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox

NUMBERS = itertools.count()
# Both have one slot in a small hash table, so a set keeps the order in which they were added.
UP, DOWN = (0, 8), (8, 0)


def computed():
    return next(NUMBERS)


class Line(pydantic.BaseModel, frozen=True):
    cents: int = 1
    serial: int = pydantic.Field(default_factory=computed)


class Order(pydantic.BaseModel, extra="allow"):
    cents: int = 1
    serial: int = pydantic.Field(default_factory=computed)
    roles: set[int] = set()
    groups: dict[int, frozenset[frozenset[int]]] = {}
    lines: list[Line] = pydantic.Field(default_factory=list[Line])
    first: Line = pydantic.Field(default_factory=Line)


class Roles(pydantic.RootModel[set[int]]):
    pass


class Search(pydantic.BaseModel):
    pattern: re.Pattern


@dataclasses.dataclass(frozen=True)
class Seat:
    rows: frozenset[int]


@attrs.define
class Bag:
    seats: set[Seat]


class Row(msgspec.Struct, array_like=True):
    roles: set[int]


@dataclasses.dataclass
class Ticket:
    cents: int
    serial: int = dataclasses.field(default_factory=computed)


@attrs.define
class Stamp:
    cents: int
    at: datetime = attrs.Factory(lambda: datetime.fromtimestamp(computed(), UTC))


class Event(msgspec.Struct):
    cents: int
    id: UUID = msgspec.field(default_factory=uuid4)


@dataclasses.dataclass
class Fee:
    amount: Decimal = dataclasses.field(default_factory=lambda: Decimal(1))
    cents: int = dataclasses.field(default_factory=lambda: 1)


def edited(cents):
    order = Order()
    order.lines.append(Line(cents=cents))
    return order


def groups(order):
    return {key: frozenset(frozenset([n, 16]) for n in order) for key in order}


ORDER = Order(cents=5, lines=[Line()])
# The annotation, the first argument, its retry, and another request.
CASES = {
    "computed default": (Order, Order(cents=5), Order(cents=5), Order(cents=6)),
    "default that is set": (Order, Order(serial=-1), Order(serial=-1), Order(serial=-2)),
    "default that is set once": (Order, Order(), Order(cents=1), Order(serial=-1)),
    "nested default": (list[Order], [edited(2)], [edited(2)], []),
    "edited default": (Order, edited(2), edited(2), edited(3)),
    "read from a file": (Order, ORDER, Order.model_validate_json(ORDER.model_dump_json()), Order()),
    "optional": (Order | None, None, None, Order()),
    "untyped": (Any, {"a": Order()}, {"a": Order()}, {"a": Order(cents=2)}),
    "extra": (Order, Order(a=1, b=2), Order(b=2, a=1), Order(a=1, b=3)),
    "set": (Order, Order(roles=set(UP)), Order(roles=set(DOWN)), Order(roles={0})),
    "nested sets": (Order, Order(groups=groups(UP)), Order(groups=groups(DOWN)), Order()),
    "root": (Roles, Roles(set(UP)), Roles(set(DOWN)), Roles({8})),
    "unsortable": (set[int | None], {*UP, None}, {*DOWN, None}, {*UP}),
    "attrs": (Bag, Bag({Seat(frozenset(UP))}), Bag({Seat(frozenset(DOWN))}), Bag(set())),
    "struct": (Row, Row(set(UP)), Row(set(DOWN)), Row({0})),
    "pattern": (Search, Search(pattern="a"), Search(pattern="a"), Search(pattern="b")),
    "list": (list[int], [*UP], [*UP], [*DOWN]),
    "list of records": (list[Line], *([Line(cents=n) for n in x] for x in (UP, UP, DOWN))),
    "field that is not sent": (Ticket, {"cents": 5}, {"cents": 5}, {"cents": 6}),
    "field that is sent": (Ticket, Ticket(5, 1), Ticket(5, 1), Ticket(6, 1)),
    "amount from a factory": (Fee, Fee(), Fee(), Fee(amount=Decimal(2))),
    "constant from a factory": (Fee, Fee(), Fee(), Fee(cents=2)),
}


def shop(hint):
    class Shop(parti.Entity):
        count: int = 0

        async def buy(self, order: hint) -> int:
            self.count += 1
            return self.count

        async def plan(self, case: str, which: int) -> None:
            self.remind(Shop.buy, CASES[case][which], after=60)

    return Shop


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", CASES)
async def test_only_another_request_is_a_conflict(case):
    hint, first, retry, other = CASES[case]
    async with Sandbox(kind := shop(hint)) as box:
        entity = box.entity(kind, "a", call_id="1")
        assert [await entity.buy(first), await entity.buy(order=retry)] == [1, 1]
        with pytest.raises(parti.NotExecuted) as refusal:
            await entity.buy(other)
        assert refusal.value.reason is parti.Reason.CONFLICT


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", CASES)
async def test_only_another_unnamed_reminder_is_refused(case):
    async with Sandbox(kind := shop(CASES[case][0])) as box:
        entity = box.entity(kind, "a")
        await entity.plan(case, 1)
        await box.move("a")
        await entity.plan(case, 2)
        with pytest.raises(parti.HandlerFailed, match="other arguments"):
            await entity.plan(case, 3)


@pytest.mark.parametrize("record", [Ticket, Stamp, Event])
async def test_a_computed_time_or_id_outside_pydantic_is_no_conflict(record):
    async with Sandbox(kind := shop(dict[str, list[record]])) as box:
        entity = box.entity(kind, "a", call_id="1")
        assert [await entity.buy({"a": [record(5)]}) for _ in range(2)] == [1, 1]
        with pytest.raises(parti.NotExecuted):
            await entity.buy({"a": [record(6)]})


def with_id(factory):
    field = dataclasses.field(default_factory=factory)
    return dataclasses.make_dataclass(
        "Payment", [("id", UUID | None if factory is uuid4 else str, field)]
    )


NAMED = [uuid.uuid5(uuid.NAMESPACE_URL, name) for name in "ab"]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("factory", "ids"),
    [
        (uuid4, NAMED),
        (lambda: str(uuid4()), ["order-1", "order-2"]),
        (lambda: uuid.uuid7().hex, [x.hex for x in NAMED]),
    ],
)
async def test_an_id_that_the_factory_cannot_return_is_compared(factory, ids):
    async with Sandbox(kind := shop(record := with_id(factory))) as box:
        entity, other = (box.entity(kind, key, call_id="1") for key in "ab")
        assert [await other.buy(record()) for _ in range(2)] == [1, 1]
        assert [await entity.buy(record(ids[0])) for _ in range(2)] == [1, 1]
        for different in (record(ids[1]), record()):
            with pytest.raises(parti.NotExecuted, match="other arguments"):
                await entity.buy(different)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "factory",
    [
        lambda: uuid4().hex[:8],
        lambda: f"order-{uuid4()}",
        lambda: str(id(uuid4())) + str(computed()),
        lambda: str(computed()),
        lambda: ascii(uuid4()),
    ],
)
async def test_any_text_may_come_from_another_factory(factory):
    async with Sandbox(kind := shop(record := with_id(factory))) as box:
        entity = box.entity(kind, "a", call_id="1")
        assert [await entity.buy(record()) for _ in range(2)] == [1, 1]


async def test_an_unnamed_reminder_never_replaces_one_with_another_id():
    class Desk(parti.Entity):
        async def expire(self, ticket: Ticket) -> None: ...

        async def hold(self, serial: int) -> None:
            self.remind(Desk.expire, Ticket(5, serial), after=60)

    async with Sandbox(Desk) as box:
        await box.entity(Desk, "a").hold(1)
        with pytest.raises(parti.HandlerFailed, match="other arguments"):
            await box.entity(Desk, "a").hold(2)


async def buy_as_json(box, order):
    call = msgspec.json.encode({"call": "Shop.buy", "args": [order], "id": "1"})
    answer = msgspec.json.decode((await box.client.send(key="a", payload=call)).payload)
    return answer.get("ok") or answer["code"]


async def test_a_json_caller_may_send_a_set_in_any_order():
    async with Sandbox(shop(Order)) as box:
        answers = [await buy_as_json(box, {"roles": x}) for x in (UP, DOWN, [0])]
        assert answers == [1, 1, "CONFLICT"]


@pytest.mark.parametrize("given", [{}, {"serial": -1}])
async def test_a_json_caller_has_set_what_it_sends(given):
    @dataclasses.dataclass
    class Pass(Ticket):
        roles: frozenset[int] = frozenset()

    orders = [{"roles": UP, **given}, {"roles": DOWN, **given}, {"roles": UP, "serial": -2}]
    async with Sandbox(shop(Pass)) as box:
        assert [await buy_as_json(box, {"cents": 5, **x}) for x in orders] == [1, 1, "CONFLICT"]


def test_the_two_orders_of_a_set_differ():
    assert [*set(UP)] != [*set(DOWN)]


async def test_a_release_may_add_a_field_with_a_computed_default():
    old = pydantic.create_model("Order", cents=(int, 1))
    async with Sandbox(older := shop(old)) as box:
        assert await box.entity(older, "a", call_id="1").buy(old(cents=5)) == 1
        await box.restart(newer := shop(Order))
        assert await box.entity(older, "a", call_id="1").buy(old(cents=5)) == 1
        assert await box.entity(newer, "a", call_id="1").buy(Order(cents=5)) == 1


def test_a_digest_of_another_form_proves_nothing():
    single, double = (kind_for(shop(x)).methods["buy"].digest(([1], {})) for x in (int, Any))
    assert not digests.differ(single, double)
    assert not digests.are_equal(single, double)


async def store_of_0_15():
    store = MemoryStore()
    await store.add_release(b'{"kinds":{},"retired":[]}')
    return store


@pytest.mark.slow_cases
@pytest.mark.parametrize("later_s", [0, 3600])
async def test_the_digest_for_0_15_does_not_replace_the_exact_one(later_s):
    """That of 0.15 cannot be compared with a request that has a computed default or a set."""
    first = Order(serial=-1, first=Line(serial=-1), lines=[])
    async with Sandbox(kind := shop(Order), store=await store_of_0_15()) as box:
        entity = box.entity(kind, "a", call_id="1")
        assert await entity.buy(first) == 1
        await box.advance(later_s)
        await box.move("a")
        assert await entity.buy(first) == 1
        with pytest.raises(parti.NotExecuted, match="other arguments"):
            await entity.buy(Order(cents=2))


async def test_a_repeated_answer_has_no_digest():
    async with Sandbox(shop(Order), store=await store_of_0_15()) as box:
        orders = ({"call": "Shop.buy", "args": [{"roles": x}], "id": "1"} for x in (UP, DOWN))
        sent = [await box.client.send(key="a", payload=msgspec.json.encode(x)) for x in orders]
        assert [x.payload for x in sent] == [b'{"ok":1}'] * 2
