"""A value within the limit of nesting works in every place. A deeper one works or names it."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator
from typing import Any

import pydantic
import pytest

import parti
from parti.entities.testing import Sandbox
from parti_common.formats import items
from parti_common.formats.nesting import NESTING_LEVELS_MAX

# No Python can process this many levels. From 3.14 on, only the size of the stack limits code in C.
ENDLESS = 100_000
NAMED = f"circular or nested too deeply, the limit is {NESTING_LEVELS_MAX} levels"
VALUE: list[Any] = [None]  # which a method uses, so that it need not be sent


@dataclasses.dataclass
class Link:
    next: Link | None = None
    weight: pydantic.PositiveInt = 1


class Node(pydantic.BaseModel):
    next: Node | None = None


WRAPPERS = {
    "list": lambda x: [x],
    "dict": lambda x: {"a": x},
    "tuple": lambda x: (x,),
    "dict with a tuple": lambda x: {"a": x} if x else (1,),
    "record": Link,
    "model": lambda x: Node.model_construct(next=x),
}


def nested(shape: str, levels: int) -> Any:
    value = None
    for _ in range(levels):
        value = WRAPPERS[shape](value)
    return value


def circular(shape: str) -> Any:
    value = nested(shape, 2)
    if isinstance(value, Link | Node):
        value.next = value
    else:
        value[0 if isinstance(value, list) else "a"] = value
    return value


def kind_for(hint: Any) -> Any:
    class Deep(parti.Entity):
        __annotations__ = {"field": hint, "entries": parti.Log[hint]}
        field = None

        async def take(self, value) -> None:
            pass

        take.__annotations__["value"] = hint

        async def result(self):
            return VALUE[0]

        result.__annotations__["return"] = hint

        async def chunks(self):
            yield VALUE[0]

        chunks.__annotations__["return"] = AsyncIterator[hint]

        async def run(self, place: str) -> None:
            if place == "state":
                self.field = VALUE[0]
            elif place == "entry":
                self.entries.append(VALUE[0])
            elif place == "tell":
                self.tell(type(self).take, "other", VALUE[0])
            elif place == "reminder":
                self.remind(type(self).take, VALUE[0], after=0)
            elif place == "error":
                raise parti.EntityError(VALUE[0])

    return Deep


async def refusals(shape: str, value: Any) -> dict[str, str]:
    """Return the error of each place that refuses a value."""
    kind, found = kind_for({"record": Link | None, "model": Node | None}.get(shape, Any)), {}
    VALUE[0] = value

    async def read_chunks() -> None:
        async for _ in entity.chunks():
            pass

    async with Sandbox(kind) as box:
        entity = box.entity(kind, "k")
        calls = {"argument": lambda: entity.take(value), "result": entity.result}
        calls["chunk"] = read_chunks
        for place in ("state", "entry", "tell", "reminder", "error"):
            calls[place] = lambda place=place: entity.run(place)
        for place, call in calls.items():
            try:
                await call()
            except (TypeError, parti.HandlerFailed) as error:
                found[place] = str(error)
            except parti.EntityError:
                assert place == "error"
        await box.advance(1)
        await box.move("k")
        await entity.run("load")
    return found


@pytest.mark.slow_cases
@pytest.mark.parametrize("shape", WRAPPERS)
async def test_a_value_at_the_limit_works_in_every_place(shape):
    assert await refusals(shape, nested(shape, NESTING_LEVELS_MAX)) == {}


async def test_a_deeper_value_that_python_can_process_still_works():
    assert await refusals("list", nested("list", NESTING_LEVELS_MAX + 50)) == {}


@pytest.mark.slow_cases
@pytest.mark.parametrize("levels", [300, 600, ENDLESS])
@pytest.mark.parametrize("shape", WRAPPERS)
async def test_a_deeper_value_is_refused_only_by_the_name_of_the_limit(shape, levels):
    found = await refusals(shape, nested(shape, levels))
    assert {place: text for place, text in found.items() if NAMED not in text} == {}
    assert len(found) == 8 or levels < ENDLESS


@pytest.mark.slow_cases
@pytest.mark.parametrize("shape", ["list", "dict", "record", "model"])
async def test_a_circular_value_is_refused_in_every_place(shape):
    found = await refusals(shape, circular(shape))
    assert [NAMED in text for text in found.values()] == [True] * 8, found


async def test_deep_json_is_refused_by_the_worker():
    kind = kind_for(Any)
    async with Sandbox(kind) as box:
        payload = b'{"call":"Deep.take","args":[%b%b]}' % (b"[" * ENDLESS, b"]" * ENDLESS)
        reply = await box.client.send(key="k", payload=payload)
        assert NAMED in json.loads(reply.payload)["refused"]


def test_the_data_of_an_item_has_the_same_limit():
    shapes = ("dict", "list")
    for data in (*(nested(x, NESTING_LEVELS_MAX) for x in shapes), ["[" * 300], [[]] * 300):
        item = items.ItemSpec("a", data=data)
        assert items.read_item(b"a", items.value_of(item)) == item
    deeper = (*(nested(x, NESTING_LEVELS_MAX + 1) for x in shapes), (1, nested("list", 200), 2))
    for data in (*deeper, nested("list", 200_000), circular("dict")):
        with pytest.raises(ValueError, match=f"the data of 'a' is {NAMED}"):
            items.value_of(items.ItemSpec("a", data=data))
