"""The items of a model's `Iterable` field arrive, although pydantic holds them in an iterator."""

import itertools
import json
from collections.abc import Generator, Iterable
from typing import Any

import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
from parti.entities._model.values import iterators
from parti.entities._model.values.plain import pack
from parti.entities.testing import Sandbox

pytestmark = pytest.mark.slow
REMEDY = "read only once: use a list"


class Lazy(pydantic.BaseModel):
    numbers: Iterable[int] | None = None


class Other(pydantic.BaseModel):
    text: str


class Loose(pydantic.BaseModel):
    numbers: Any


@pydantic.dataclasses.dataclass
class Data:
    numbers: Iterable[int]


class Nested(pydantic.BaseModel, frozen=True):
    rows: Iterable[Iterable[int]]
    named: dict[str, tuple[Generator[Lazy], int]]


class Summed(Lazy):
    total: int = 0

    @pydantic.model_validator(mode="after")
    def add(self):
        self.total += sum(self.numbers)
        return self


MAKE = {
    "model": lambda count: Lazy(numbers=range(count)),
    "dict": lambda count: {"numbers": [*range(count)]},
    "loose": lambda count: Loose(numbers=iter(range(count))),
    "data": lambda count: Data(range(count)),
    "unset": lambda _: Lazy(),
}


class Keeper(parti.Entity):
    field: Lazy | None = None
    log: parti.Log[Lazy]
    map: parti.Map[str, Lazy]
    summed: Summed | None = None
    copies: list[Lazy] = []

    async def take(self, value: Lazy) -> None:
        self.field = value

    async def take_data(self, value: Data) -> list[int]:
        return [*value.numbers]

    async def echo(self, value: Nested) -> Nested:
        return value

    async def copy(self) -> None:
        self.copies = [first := MAKE["model"](3), first.model_copy()]
        self.field = first.model_copy()

    async def read(self, place: str) -> list[int]:
        match place:
            case "log":
                return [*(await self.log.read(0))[0].numbers]
            case "map":
                return [*(await self.map.get("k")).numbers]
            case "copies":
                return [n for one in self.copies for n in one.numbers]
        return [*self.field.numbers]

    async def keep(self, place: str, form: str, count: int) -> None:
        value = MAKE[form](count)
        match place:
            case "field":
                self.field = value
            case "log":
                self.log.append(value)
            case "map":
                self.map["k"] = value
            case "tell":
                self.tell(Keeper.take, "k", value)
            case "reminder":
                self.remind(Keeper.take, value, after=1)

    async def model(self, count: int) -> Lazy:
        return MAKE["model"](count)

    async def union(self, count: int) -> Lazy | Other:
        return MAKE["model"](count)

    async def anything(self, form: str, count: int) -> Any:
        return MAKE[form](count)

    async def loose(self, form: str, count: int) -> Loose:
        return MAKE[form](count)

    async def data(self, form: str, count: int) -> Data:
        return MAKE[form](count)


@pytest.fixture
async def box():
    async with Sandbox(Keeper, partitions=1) as box:
        yield box


async def as_json(box, method, *args):
    call = {"call": f"Keeper.{method}", "args": args}
    return (await box.client.send(key="k", payload=json.dumps(call))).payload.decode()


@pytest.mark.parametrize("count", [3, 5_000])
async def test_an_annotated_result_arrives_whole(box, count):
    for method in ("model", "union"):
        result = await getattr(box.entity(Keeper, "k"), method)(count)
        assert [*result.numbers] == [*range(count)], method
        assert json.loads(await as_json(box, method, count))["ok"] == MAKE["dict"](count), method


@pytest.mark.parametrize("count", [3, 5_000])
async def test_any_other_result_is_refused(box, count):
    cases = [("anything", "model"), ("anything", "loose"), ("loose", "loose")]
    for method, form in cases:
        with pytest.raises(parti.HandlerFailed, match=REMEDY):
            await getattr(box.entity(Keeper, "k"), method)(form, count)


async def test_an_argument_arrives_whole_and_its_caller_keeps_the_items(box):
    keeper, value = box.entity(Keeper, "k", call_id="1"), MAKE["model"](3)
    await keeper.take(value)
    assert await keeper.read("field") == [*value.numbers] == [0, 1, 2]
    with pytest.raises(parti.NotExecuted, match="other arguments"):
        await keeper.take(MAKE["model"](2))
    await as_json(box, "take", MAKE["dict"](4))
    assert await box.entity(Keeper, "k").read("field") == [0, 1, 2, 3]


async def test_a_pydantic_dataclass_keeps_its_items(box):
    keeper = box.entity(Keeper, "k")
    assert await keeper.take_data(await keeper.data("data", 3)) == [0, 1, 2]
    assert await keeper.take_data(MAKE["data"](3)) == [0, 1, 2]
    assert json.loads(await as_json(box, "take_data", MAKE["dict"](3)))["ok"] == [0, 1, 2]


async def test_iterators_keep_their_items_at_every_depth(box):
    sent = Nested(rows=[[1], [2, 3]], named={"a": (iter([MAKE["model"](2)]), 0)})
    back = await box.entity(Keeper, "k").echo(sent)
    assert back.rows == [[1], [2, 3]]
    assert back.named["a"][0][0].numbers == [0, 1]


@pytest.mark.parametrize("place", ["field", "log", "map", "tell", "reminder"])
@pytest.mark.parametrize(("form", "count"), [("model", 3), ("model", 5_000), ("dict", 3)])
async def test_a_turn_saves_the_items(box, place, form, count):
    keeper = box.entity(Keeper, "k")
    await keeper.keep(place, form, count)
    await box.advance(2)
    for _ in range(2):
        assert [await keeper.read(place) for _ in range(2)] == [[*range(count)]] * 2
        await box.move("k")


async def test_copies_of_a_model_both_keep_the_items(box):
    await box.entity(Keeper, "k").copy()
    assert await box.entity(Keeper, "k").read("copies") == [0, 1, 2] * 2
    assert await box.entity(Keeper, "k").read("field") == [0, 1, 2]


async def test_wrong_and_endless_items_are_refused(box, monkeypatch):
    monkeypatch.setattr(iterators, "ITEMS_MAX", 3)
    for items, text in [(["x"], "valid integer"), (itertools.count(), "more than 3 items")]:
        with pytest.raises(TypeError, match=f"(?s)argument value.*{text}"):
            await box.entity(Keeper, "k").take(Lazy(numbers=items))
    assert "valid integer" in await as_json(box, "take", {"numbers": ["x"]})
    await box.entity(Keeper, "k").take(MAKE["model"](3))


def test_what_0_15_saved_opens_whole():
    kind, saved = kind_for(Keeper), MAKE["dict"](3)
    state, _ = kind.restored(1, pack({"field": saved, "summed": saved | {"total": 3}}))
    values = kind.state.decode(state)
    assert values["field"].numbers == values["summed"].numbers == [0, 1, 2]
    assert kind.entries_of("log").decode(Entry(1, pack({"log": saved}))).numbers == [0, 1, 2]


async def test_a_default_keeps_its_items():
    class Before(parti.Entity, name="Box"):
        count: int = 0

        async def bump(self) -> None:
            self.count += 1

    class After(Before, name="Box"):
        field: Lazy = parti.field(lambda: Lazy(numbers=[1, 2]))

        async def read(self) -> list[int]:
            return [*self.field.numbers]

    async with Sandbox(Before, partitions=1) as box:
        await box.entity(Before, "saved").bump()
        await box.restart(After)
        for key in ("saved", "new") * 2:
            assert await box.entity(After, key).read() == [1, 2], key
