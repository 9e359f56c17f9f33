"""The items of a model's `Iterable` field arrive, or the value is refused with the remedy."""

import json
from collections.abc import Iterable
from typing import Any

import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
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

    async def take(self, value: Lazy) -> bool:
        return value.numbers is None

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
                self.tell(Keeper.take, "other", value)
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
    cases = [("anything", "model"), ("anything", "loose"), ("loose", "loose"), ("data", "data")]
    for method, form in cases:
        with pytest.raises(parti.HandlerFailed, match=REMEDY):
            await getattr(box.entity(Keeper, "k"), method)(form, count)


async def test_an_argument_is_refused_by_its_sender_or_its_receiver(box):
    with pytest.raises(TypeError, match=f"argument value.*{REMEDY}"):
        await box.entity(Keeper, "k").take(MAKE["model"](3))
    assert REMEDY in await as_json(box, "take", MAKE["dict"](3))
    assert await box.entity(Keeper, "k").take(Lazy())


@pytest.mark.parametrize("place", ["field", "log", "map", "tell", "reminder"])
async def test_a_turn_cannot_save_an_iterator(box, place):
    for form, count in [("model", 3), ("model", 5_000), ("dict", 3)]:
        with pytest.raises(parti.HandlerFailed, match=REMEDY):
            await box.entity(Keeper, "k").keep(place, form, count)
    await box.entity(Keeper, "k").keep(place, "unset", 0)


def test_saved_items_are_not_read_as_none():
    with pytest.raises(TypeError, match=f"Keeper.field.*{REMEDY}"):
        kind_for(Keeper).restored(1, pack({"field": MAKE["dict"](3)}))
    with pytest.raises(TypeError, match=f"Keeper.log.*{REMEDY}"):
        kind_for(Keeper).entries_of("log").decode(Entry(1, pack({"log": MAKE["dict"](3)})))
