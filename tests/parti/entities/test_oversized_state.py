"""A value of any size above the limit is refused with little work, and no smaller one is."""

from __future__ import annotations

import asyncio
import dataclasses
import re
import tracemalloc
from collections import deque
from collections.abc import Iterable
from datetime import datetime
from typing import Any

import pydantic
import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.kinds import kind_for
from parti.entities._model.values import conform, sent_sizes, sizes
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.plain import pack
from parti.entities.testing import Sandbox
from tests.parti.entities.generated import ZONES
from tests.parti.entities.histories import NOON
from tests.parti.entities.round_trips import kind_of

LIMIT = limits.VALUE_BYTES_MAX
TEXT = "x" * 2_000
LONG_TIME = NOON.isoformat(timespec="microseconds")
MANY = 100_000  # of such texts, which are 200 MB


@dataclasses.dataclass
class Line:
    text: str = TEXT
    price: float = 1.0
    at: datetime = NOON


class Item(pydantic.BaseModel):
    text: str = TEXT


class Order(pydantic.BaseModel):
    items: list[Item] = []
    by_day: dict[str, list[Item]] = {}


def doubled(times: int) -> list[Any]:
    return [doubled(times - 1)] * 2 if times else [TEXT]


HUGE = {
    "records": (list[Line], lambda: [Line()] * MANY),
    "zones": (list[Line], lambda: [Line(at=NOON.astimezone(ZONES[3]))] * MANY),
    "conversions": (list[Line], lambda: [Line(price=1)] * MANY),
    "another container": (list[Line], lambda: ({"text": TEXT},) * MANY),
    "deque": (deque[Line], lambda: deque([Line()] * MANY)),
    "dict": (dict[int, Line], lambda: dict.fromkeys(range(MANY), Line())),
    "models": (list[Item], lambda: [Item()] * MANY),
    "one model": (Order, lambda: Order.model_construct(items=[Item()] * MANY)),
    "within a model": (Order, lambda: Order.model_construct(by_day={"a": [Item()] * MANY})),
    "a model in Any": (Any, lambda: Order.model_construct(items=[Item()] * MANY)),
    "a model deep in Any": (
        dict[str, Any],
        lambda: {"a": [1, Order.model_construct(items=[Item()] * MANY)], "b": 2},
    ),
    "few texts": (list[str], lambda: ["x" * 10 * LIMIT] * 20),
    "uneven": (list[list[str]], lambda: [[TEXT] * MANY, *([] for _ in range(20))]),
    "a terabyte": (Any, lambda: doubled(30)),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", HUGE)
def test_the_work_of_a_refusal_does_not_grow_with_the_state(name, monkeypatch):
    hint, value = HUGE[name]
    codec, values = kind_of(hint).state, {"value": value()}
    monkeypatch.setattr(conform.Conformer, "conform", lambda *_: pytest.fail("it is converted"))
    tracemalloc.start()
    try:
        with pytest.raises(ValueError, match=rf"at least \d+ bytes, the limit is {LIMIT}.*'value'"):
            codec.encode(values)
        assert tracemalloc.get_traced_memory()[1] < 16 * LIMIT
    finally:
        tracemalloc.stop()


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "item", [Line, Item, lambda text: Line(text, at=NOON.astimezone(ZONES[3]))]
)
def test_a_state_at_the_limit_is_saved_and_one_more_byte_is_refused_with_its_size(item):
    items = [item(text=TEXT) for _ in range(500)]
    codec = kind_of(list[type(items[0])]).state
    items[0].text += "x" * (LIMIT - len(pack({"value": items})))
    assert codec.decode(codec.encode({"value": items}))["value"] == items
    items[0].text += "x"
    with pytest.raises(ValueError, match=rf"has {LIMIT + 1} bytes.*is 'value'.* map.* log"):
        codec.encode({"value": items})


class Hoard(parti.Entity):
    title: str = "small"
    ids: list[str] = []

    async def grow(self, count: int) -> None:
        self.ids += [TEXT] * count


@pytest.mark.slow
async def test_the_warning_and_the_error_name_the_field_and_suggest_a_map_or_a_log(caplog):
    async with Sandbox(Hoard) as sandbox:
        hoard = sandbox.entity(Hoard, "a")
        await hoard.grow(30)
        assert not caplog.messages
        for _ in range(2):
            await hoard.grow(5)
        (warning,) = caplog.messages
        assert re.search(r"Hoard 'a'.*'ids'.* map.* log", warning)
        with pytest.raises(parti.HandlerFailed, match=r"'ids'.* map.* log"):
            await hoard.grow(5_000)


class Summed(pydantic.BaseModel):
    texts: list[str] = pydantic.Field([], exclude=True)


@dataclasses.dataclass
class Tagged:
    tags: set[str]
    texts: list[str]

    def __post_init__(self):
        if len(self.texts) % 100:
            raise ValueError("incomplete")


@dataclasses.dataclass(frozen=True)
class Constant:
    texts: list[str]

    def __copy__(self):
        return self


SHRINKING = {
    "uneven duplicates": (set[str], lambda: [TEXT] * 4_000 + [""], {TEXT, ""}),
    "valid only as a whole": (
        Tagged,
        lambda: Tagged([TEXT] * 2_000, [TEXT] * 100),
        Tagged({TEXT}, [TEXT] * 100),
    ),
    "duplicates": (set[str], lambda: [TEXT] * 2_000, {TEXT}),
    "nested duplicates": (dict[str, set[str]], lambda: {"a": [TEXT] * 2_000}, {"a": {TEXT}}),
    "times": (list[datetime], lambda: [LONG_TIME] * 34_000, [NOON] * 34_000),
    "excluded": (Summed, lambda: Summed(texts=[TEXT] * 1_500), Summed(texts=[TEXT] * 1_500)),
    "uneven": (list[str], lambda: [""] * 99 + ["x" * 10**6], [""] * 99 + ["x" * 10**6]),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", SHRINKING)
def test_a_state_that_only_looks_too_large_is_saved(name):
    hint, value, expected = SHRINKING[name]
    codec = kind_of(hint).state
    assert sizes.least_bytes(value(), codec.codecs["value"], LIMIT) <= LIMIT
    assert codec.decode(codec.encode({"value": value()}))["value"] == expected


class Page(pydantic.BaseModel):
    texts: list[str]


def test_a_model_in_any_that_only_looks_too_large_is_saved():
    page = Page(texts=[""] * 99 + ["x" * 10**5])
    assert sizes.estimated_bytes(page) > 2 * LIMIT
    codec = kind_of(Any).state
    assert codec.decode(codec.encode({"value": page}))["value"] == page


def test_measuring_does_not_shorten_a_record_that_is_its_own_copy():
    value = Constant([""] * 999 + [TEXT])
    assert sizes.least_bytes(value, kind_of(Constant).state.codecs["value"], LIMIT) < LIMIT
    assert len(value.texts) == 1_000


def test_packing_stops_at_its_limit_and_is_complete_below_it():
    value = [TEXT] * 100
    assert sizes.pack_within(value, 0, 300_000) == pack(value)
    assert sizes.pack_within(value, 0, 100_000) is None


class Ledger(parti.Entity):
    note: str = ""
    lines: list[Line] = []

    async def add(self, count: int) -> int:
        self.lines += [Line()] * count
        return len(self.lines)


async def test_a_refused_turn_changes_nothing_and_other_calls_continue():
    async with Sandbox(Ledger) as box:
        one, other = box.entity(Ledger, "a"), box.entity(Ledger, "b")
        refused, *counts = await asyncio.gather(
            one.add(MANY), one.add(1), other.add(1), return_exceptions=True
        )
        assert isinstance(refused, parti.HandlerFailed)
        assert "'lines'" in str(refused)
        assert counts == [1, 1]


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", HUGE)
def test_the_work_of_a_refusal_does_not_grow_with_an_argument_or_a_result(name):
    hint, value = HUGE[name]
    codec, huge = Codec(hint, "the result"), value()
    tracemalloc.start()
    try:
        with pytest.raises(sent_sizes.TooLargeError, match="the result"):
            codec.send(huge, checked=True)
        assert tracemalloc.get_traced_memory()[1] < 48 * LIMIT
    finally:
        tracemalloc.stop()


@pytest.mark.slow_cases
@pytest.mark.parametrize("hint", [Page, Any])
def test_a_model_that_only_looks_too_large_is_sent(hint):
    page = Page(texts=[""] * 99 + ["x" * 10**5])
    assert sizes.estimated_bytes(page) > 2 * sent_sizes.BYTES_MAX
    assert Codec(hint, "the result").send(page, checked=True)[0] == pack(page)


class Lazy(pydantic.BaseModel):
    numbers: Iterable[int]


def test_a_result_that_can_be_read_only_once_is_sent_whole():
    data, _ = Codec(Lazy, "the result").send(Lazy(numbers=range(1_000)), checked=True)
    assert data == pack({"numbers": [*range(1_000)]})


class Courier(parti.Entity):
    async def take(self, lines: list[str] | str) -> None: ...

    async def tell_list(self) -> None:
        self.tell(Courier.take, "b", [TEXT] * MANY)

    async def tell_text(self) -> None:
        self.tell(Courier.take, "b", TEXT * 3_000)

    async def remind_list(self) -> None:
        self.remind(Courier.take, [TEXT] * MANY, after=1)

    async def answer_list(self) -> list[str]:
        return [TEXT] * MANY

    async def answer_text(self) -> str:
        return TEXT * 3_000


@pytest.mark.slow
async def test_a_huge_tell_reminder_result_or_argument_is_refused_early():
    async with Sandbox(Courier) as box:
        courier = box.entity(Courier, "a")
        for name in ("tell_list", "tell_text", "remind_list", "answer_list", "answer_text"):
            with pytest.raises(parti.HandlerFailed, match="has more than"):
                await getattr(courier, name)()
        with pytest.raises(parti.NotExecuted, match="lines of Courier") as refused:
            await courier.take([TEXT] * MANY)
        assert refused.value.reason is parti.Reason.PAYLOAD_TOO_LARGE


def test_a_result_that_fits_only_as_json_is_answered():
    class Series(parti.Entity):
        async def read(self) -> list[float]: ...

    assert len(kind_for(Series).methods["read"].answer([1.0] * 260_000, msgpack=False)) <= LIMIT
