"""A call waits for newer code if the worker would drop an attribute that its caller has set."""

from dataclasses import field, make_dataclass
from typing import TypedDict
from uuid import uuid4

import attrs
import msgspec
import pydantic
import pytest
from msgspec import Raw

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.wire import Call, NewerArgumentsError


def method(hint):
    class Shop(parti.Entity):
        async def place(self, order: hint) -> None: ...

    return kind_for(Shop).methods["place"]


def received(old, new, value):
    args, kwargs, exact, members = method(new).write([value], {})
    call = Call("Shop.place", args, kwargs, exact=exact, members=members)
    return method(old).read(call, msgpack=True)[0][0]


def from_json(hint, text):
    return method(hint).read(Call("Shop.place", [Raw(text)]), msgpack=False)[0][0]


def model(**fields):
    return pydantic.create_model("Order", count=(int, 0), **fields)


Order = make_dataclass("Order", [("count", int, 0)])
NEWER = {
    "dataclass": make_dataclass("Order", [("count", int, 0), ("notify", bool, True)]),
    "pydantic": model(notify=(bool, True)),
    "attrs": attrs.make_class(
        "Order", {"count": attrs.field(default=0), "notify": attrs.field(default=True)}
    ),
    "msgspec": msgspec.defstruct("Order", [("count", int, 0), ("notify", bool, True)]),
}


@pytest.mark.parametrize("style", NEWER)
@pytest.mark.parametrize("old", [Order, model()])
def test_only_an_attribute_at_its_default_is_dropped(old, style):
    new = NEWER[style]
    assert received(list[old], list[new], [new(count=2)]) == [old(count=2)]
    with pytest.raises(NewerArgumentsError, match=r"order of Shop\.place has `notify`"):
        received(list[old], list[new], [new(), new(notify=False)])


def test_an_empty_container_is_a_default_and_a_computed_value_is_none():
    tagged = make_dataclass("Order", [("tags", list, field(default_factory=list))])
    assert received(Order, tagged, tagged()) == Order()
    numbered = make_dataclass("Order", [("id", str, field(default_factory=lambda: uuid4().hex))])
    with pytest.raises(NewerArgumentsError, match="`id`"):
        received(Order, numbered, numbered())


def test_a_subclass_that_the_worker_lacks_is_refused():
    refund = type("Refund", (Order,), {})(1)
    assert type(received(Order, Order, refund)) is type(refund)
    args, _, exact, members = method(Order).write([refund], {})
    exact = {at: form.replace(b"Refund", b"Rebate") for at, form in exact.items()}
    with pytest.raises(TypeError, match="Rebate"):
        method(Order).read(Call("Shop.place", args, exact=exact, members=members), msgpack=True)


def test_a_further_position_of_a_struct_is_not_dropped():
    old, new = (msgspec.defstruct("Row", [*x], array_like=True) for x in ("a", "ab"))
    assert received(old, old, old(1)) == old(1)
    with pytest.raises(NewerArgumentsError):
        received(old, new, new(1, 2))


class Row(TypedDict):
    count: int


@pytest.mark.parametrize("hint", [Order, model(), Row])
def test_json_has_no_defaults(hint):
    assert from_json(hint, b'{"count": 1}')
    with pytest.raises(NewerArgumentsError, match="`notify`"):
        from_json(hint, b'{"count": 1, "notify": false}')


@pytest.mark.parametrize(
    "hint",
    [
        model(__config__={"extra": "ignore"}),
        model(__config__={"extra": "allow"}),
        model(on=(bool, pydantic.Field(validation_alias=pydantic.AliasChoices("x", "notify")))),
        model(__validators__={"": pydantic.model_validator(mode="before")(lambda data: data)}),
    ],
)
def test_a_model_may_read_or_ignore_other_keys_on_purpose(hint):
    assert from_json(hint, b'{"count": 1, "notify": false}').count == 1
