"""The values of a map are searched for edits in one pass, with the verdicts of single encodings."""

import copy
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.logs import Entry
from parti.entities._model.map_field import MapField, _Fetched

AT, BERLIN = datetime(2027, 1, 1, tzinfo=UTC), ZoneInfo("Europe/Berlin")


@dataclass
class Plain:
    price: float = 1.0
    at: datetime = AT
    tags: list[str] = field(default_factory=lambda: ["a"])
    notes: list[str] = field(default_factory=lambda: ["a"])
    extra: Any = None


class Struct(msgspec.Struct):
    price: float = 1.0
    at: datetime = AT
    tags: list[str] = msgspec.field(default_factory=lambda: ["a"])
    notes: list[str] = msgspec.field(default_factory=lambda: ["a"])
    extra: Any = None


class Model(pydantic.BaseModel):
    price: float = 1.0
    at: datetime = AT
    tags: list[str] = ["a"]
    notes: list[str] = ["a"]
    extra: Any = None


def map_of(hint):
    class Holder(parti.Entity):
        values: parti.Map[str, hint]

    return kind_for(Holder).entries_of("values")


def fetched(own, values):
    loaded = (own.load(Entry(1, own.encode(value))) for value in values)
    return {str(number): _Fetched(value, state) for number, (value, state, _) in enumerate(loaded)}


@pytest.mark.parametrize("cls", [Plain, Struct, Model])
@pytest.mark.parametrize(
    ("name", "before", "after", "is_edited"),
    [
        ("price", 1.0, 1.0, False),
        ("price", 1.0, 2.0, True),
        ("price", float("nan"), float("nan"), False),
        ("at", AT, AT.astimezone(BERLIN), True),
        ("at", AT.astimezone(BERLIN), AT, True),
        ("at", AT.astimezone(BERLIN), AT.astimezone(BERLIN), False),
        ("extra", [1], (1,), True),
        ("extra", (1,), [1], True),
        ("extra", 1, True, True),
        ("tags", ["a"], ["a" * 1_000] * 500, True),
    ],
)
def test_only_the_edited_value_is_found(cls, name, before, after, is_edited):
    own = map_of(cls)
    values = fetched(own, [cls(), cls(**{name: before}), cls(price=3.0)])
    setattr(values["1"].value, name, copy.copy(after))
    assert own.edited(values) == ({"1"} if is_edited else set())


@pytest.mark.parametrize("cls", [Plain, Struct, Model])
def test_values_that_are_only_read_are_not_encoded_singly(cls, monkeypatch):
    own = map_of(cls)
    values = fetched(own, [cls(price=float(number)) for number in range(20)])
    monkeypatch.delattr(MapField, "state_of")
    assert not own.edited(values)


def test_an_edited_ordinary_value_is_not_encoded_singly(monkeypatch):
    own = map_of(Plain)
    values = fetched(own, [Plain(), Plain()])
    values["1"].value.price += 1
    monkeypatch.delattr(MapField, "state_of")
    assert own.edited(values) == {"1"}


def test_a_value_that_converts_to_the_saved_one_is_not_edited():
    own = map_of(Plain)
    values = fetched(own, [Plain(), Plain()])
    values["0"].value.price = 1
    assert not own.edited(values)


def test_assigning_the_default_of_a_newer_attribute_is_no_edit():
    own = map_of(Plain)
    saved = {"at": AT, "tags": [], "notes": [], "extra": None}
    value, state, _ = own.load(Entry(1, msgspec.msgpack.encode({"values": saved})))
    value.price = 1.0
    assert not own.edited({"0": _Fetched(value, state)})


def test_a_set_in_another_order_is_not_edited():
    own = map_of(set[int])
    values = fetched(own, [{0, 8}])
    order = [*values["0"].value]
    values["0"].value = {order[1], order[0]}
    assert [*values["0"].value] != order
    assert not own.edited(values)


def test_an_edit_that_cannot_be_saved_raises_its_own_error():
    own = map_of(Plain)
    values = fetched(own, [Plain(), Plain()])
    values["1"].value.tags.append(object())
    with pytest.raises(TypeError, match=r"Holder\.values"):
        own.edited(values)


def test_an_object_in_two_places_of_a_value_is_reported(caplog):
    class Aliasing(parti.Entity):
        values: parti.Map[str, Plain]

    own = kind_for(Aliasing).entries_of("values")
    values = fetched(own, [Plain()])
    values["0"].value.notes = values["0"].value.tags
    assert not own.edited(values)
    assert "Aliasing hold one object in two places" in caplog.text


class Lazy(pydantic.BaseModel):
    numbers: Iterable[int]


def test_the_search_consumes_no_iterator_of_a_model():
    own = map_of(list[Lazy])
    values = fetched(own, [[]])
    values["0"].value.append(Lazy(numbers=[1, 2]))
    assert own.edited(values) == {"0"}
    assert [*values["0"].value[0].numbers] == [1, 2]


def test_a_model_that_has_become_huge_is_not_dumped(monkeypatch):
    own, lengths = map_of(Model), []
    values = fetched(own, [Model()])
    values["0"].value.tags = ["a" * 100] * 200_000

    def dump(model, **options):
        lengths.append(len(model.tags))
        return pydantic.BaseModel.model_dump(model, **options)

    monkeypatch.setattr(Model, "model_dump", dump)
    with pytest.raises(ValueError, match="the limit is"):
        own.edited(values)
    assert max(lengths) < 100_000
