"""A few values that need an exact form or a conversion do not slow the rest of a large state."""

from __future__ import annotations

import dataclasses
import enum
import functools
import math
from collections import OrderedDict, deque, namedtuple
from typing import Annotated, Any
from uuid import UUID

import msgspec
import numpy as np
import pydantic
import pytest
from pydantic_core import core_schema

import parti
from parti.entities._model import state
from parti.entities._model.kinds import kind_for
from parti.entities._model.values import (
    compare,
    conform,
    copies,
    decoding,
    exact,
    ordinary,
    records,
)
from parti.entities._model.values.kept import KEPT
from tests.parti.entities import generated_models
from tests.parti.entities.generated import ZONES, described
from tests.parti.entities.histories import (
    NOON,
    Declared,
    History,
    LoadedEntity,
    Model,
    Order,
    Packed,
    Private,
    Refund,
    Row,
    Slotted,
    Subrow,
)
from tests.support.seeds import chosen_seeds

HISTORIES = 8
TURNS = 12
COUNT = 600
ZONED = NOON.astimezone(ZONES[3])


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
@pytest.mark.parametrize("seed", chosen_seeds(3, new=20))
def test_turns_save_the_same_bytes_without_kept_copies_and_bulk_checks(seed, monkeypatch):
    histories = [History(seed * HISTORIES + at) for at in range(HISTORIES)]
    monkeypatch.setattr(copies, "ORDINARY_BYTES_MIN", copies.STATE_BYTES_MIN)
    quick = [history.outcomes(TURNS) for history in histories]
    for name in ("STATE_BYTES_MIN", "MODEL_BYTES_MIN"):
        monkeypatch.setattr(copies, name, 1 << 30)
    monkeypatch.setattr(compare, "COLUMN_ITEMS_MIN", 1 << 30)
    monkeypatch.setattr(ordinary, "_UNTYPED_DEPTH_MAX", 1)
    for history, found in zip(histories, quick, strict=True):
        for turn, plain in enumerate(history.outcomes(TURNS)):
            assert found[turn] == plain, f"PARTI_SEED={seed}: history {history.seed}, turn {turn}"
    assert {type(outcome) for found in quick for _, outcome in found} == {bytes, str}


@dataclasses.dataclass
class Shelf:
    rows: list[Row]


def rows(cls: Any = Row, **odd: Any) -> list[Any]:
    return [cls(number=0, **odd), *(cls(number=at) for at in range(1, COUNT))]


def by_key(key: Any) -> dict[Any, Row]:
    return {key(row.number): row for row in rows(at=ZONED)}


def private_rows() -> list[Private]:
    found = rows(Private)
    found[0]._visits = 1
    return found


def last(items: Any) -> Any:
    items = getattr(items, "rows", items)
    return last(items[next(reversed(items))]) if isinstance(items, dict) else _last_row(items)


def _last_row(items: Any) -> Any:
    return items[-1] if isinstance(items, list | tuple | deque) else items


ODD_STATES = {
    "zone": (list[Row], lambda: rows(at=ZONED)),
    "subclass": (list[Row], lambda: [Subrow(0), *rows()]),
    "tuple in Any": (list[Row], lambda: rows(more=(1, 2))),
    "records in Any": (Any, rows),
    "deque": (deque[Row], lambda: deque(rows(), 2 * COUNT)),
    "tuple": (tuple[Row, ...], lambda: tuple(rows(at=ZONED))),
    "dict": (dict[str, Row], lambda: by_key(str)),
    "other keys": (dict[UUID, Row], lambda: by_key(lambda x: UUID(int=x))),
    "ordered": (OrderedDict[int, Row], lambda: OrderedDict(by_key(int))),
    "in a dict": (dict[str, list[Row]], lambda: {"a": [], "b": rows(at=ZONED)}),
    "in a record": (Shelf, lambda: Shelf(rows(at=ZONED))),
    "in a model": (Order, lambda: Order(rows=rows(Model, at=ZONED))),
    "private": (list[Private], private_rows),
    **{
        cls.__name__: (list[cls], lambda cls=cls: rows(cls, at=ZONED))
        for cls in (Slotted, Declared, Packed, Model)
    },
}
CHANGES = {
    "another field": lambda values: values.update(total=values["total"] + 1),
    "a conversion": lambda values: values.update(total=int(values["total"]) + 1),
    "an item": lambda values: setattr(last(values["items"]), "number", -1),
    "only a zone": lambda values: setattr(last(values["items"]), "at", ZONED),
}


def counted(monkeypatch, owner: Any, name: str, calls: list[str]) -> None:
    function = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *x: calls.append(name) or function(*x))


def codec_of(hint: Any) -> Any:
    body = {"__annotations__": {"items": hint, "total": float}, "items": None, "total": 0.0}
    return kind_for(type("Ledger", (parti.Entity,), body)).state


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", ODD_STATES)
def test_a_turn_interprets_only_the_items_near_its_change(name, monkeypatch):
    hint, items = ODD_STATES[name]
    codec, calls = codec_of(hint), []
    loaded = LoadedEntity(codec.encode({"items": items(), "total": 0.0}))
    codec.decode(loaded.state, loaded)
    counted(monkeypatch, exact.Writer, "_record", calls)
    counted(monkeypatch, exact, "_read_record", calls)
    counted(monkeypatch, conform.Conformer, "_record", calls)
    for title, change in CHANGES.items():
        change(values := codec.decode(loaded.state, loaded))
        loaded.state = codec.encode(values, loaded)
        assert described(codec.decode(loaded.state, loaded)) == described(values), title
        assert len(calls) < 20, title
    assert loaded.state == codec.encode(values)
    KEPT.drop(loaded)


def test_a_turn_builds_only_the_changed_members_of_a_union_with_an_exact_form(monkeypatch):
    codec, calls = codec_of(list[Row | Refund]), []
    loaded = LoadedEntity(codec.encode({"items": rows(at=ZONED), "total": 0.0}))
    counted(monkeypatch, decoding.Builder, "_record", calls)
    for number in range(2):
        calls.clear()
        values = codec.decode(loaded.state, loaded)
        values["items"].append(Refund(number))
        loaded.state = codec.encode(values, loaded)
    assert len(calls) == 1
    KEPT.drop(loaded)


def test_a_field_loses_its_exact_form_with_its_last_odd_value():
    codec = codec_of(list[Row])
    loaded = LoadedEntity(codec.encode({"items": rows(at=ZONED), "total": 0.0}))
    values = codec.decode(loaded.state, loaded)
    del values["items"][0]
    assert b"_parti" in loaded.state
    assert b"_parti" not in codec.encode(values, loaded)
    KEPT.drop(loaded)


class Later(pydantic.BaseModel):
    at: pydantic.FutureDatetime | None = None


class Outer(pydantic.BaseModel):
    metadata: generated_models.Stripped | None = None


class Initialized(pydantic.BaseModel):
    def __init__(self, **fields):
        super().__init__(**fields)


class Stamped(pydantic.BaseModel):
    stamp: int = pydantic.Field(default_factory=lambda: 1)


def test_a_small_state_is_copied_only_if_its_models_have_no_code_that_could_notice():
    hooked = ["Stripped", "Limited", "Private", "Overriding", "Decorated"]
    for cls in (
        *(getattr(generated_models, x) for x in hooked),
        Later,
        Outer,
        Initialized,
        Stamped,
    ):
        assert not records.is_decoded_alike(cls), cls
    assert all(map(records.is_decoded_alike, (Model, Order, generated_models.Item, Row)))


@pytest.mark.parametrize(("cls", "validations"), [("Item", 1), ("Stripped", 40)])
def test_a_turn_on_a_cart_validates_only_the_changed_model(cls, validations, monkeypatch):
    cls, calls = getattr(generated_models, cls), []
    codec = codec_of(list[cls])
    loaded = LoadedEntity(
        codec.encode({"items": [cls(name=f"{at}" * 20) for at in range(20)], "total": 0.0})
    )
    codec.decode(loaded.state, loaded)
    counted(monkeypatch, cls, "model_validate_json", calls)
    values = codec.decode(loaded.state, loaded)
    values["items"][7].count += 1
    codec.encode(values, loaded)
    assert len(calls) == validations
    KEPT.drop(loaded)


def name_and_email(*_):
    """Stand in for pydantic's own schema of `NameEmail`, which needs another package."""
    return core_schema.no_info_plain_validator_function(
        lambda text: pydantic.NameEmail(*str(text).removesuffix(">").split(" <")),
        serialization=core_schema.to_string_ser_schema(),
    )


class Contact(pydantic.BaseModel):
    address: Annotated[pydantic.NameEmail, pydantic.GetPydanticSchema(name_and_email)]


def test_a_failed_turn_cannot_change_a_library_s_mutable_value_in_the_kept_copy():
    codec = codec_of(list[Contact])
    contacts = [Contact(address="Ann <ann@example.com>") for _ in range(COUNT)]
    loaded = LoadedEntity(codec.encode({"items": contacts, "total": 0.0}))
    codec.decode(loaded.state, loaded)["items"][0].address.name = "unsaved"
    assert codec.decode(loaded.state, loaded)["items"][0].address.name == "Ann"
    KEPT.drop(loaded)


class Word(str):
    __slots__ = ("letters",)

    def __init__(self, text):
        self.letters = len(text)


class Score(pydantic.BaseModel):
    value: Annotated[float, pydantic.AfterValidator(np.float64)]


class Term(pydantic.BaseModel):
    value: Annotated[str, pydantic.AfterValidator(Word)]


@pytest.mark.parametrize(("cls", "value", "name"), [(Score, 0.5, "size"), (Term, "abc", "letters")])
def test_a_scalar_that_only_its_own_class_can_create_is_decoded_for_each_turn(cls, value, name):
    codec, items = codec_of(list[cls]), [cls(value=value) for _ in range(COUNT)]
    expected = getattr(items[0].value, name)
    loaded = LoadedEntity(codec.encode({"items": items, "total": 0.0}))
    for _ in range(3):
        values = codec.decode(loaded.state, loaded)
        assert getattr(values["items"][0].value, name) == expected
        values["items"].append(cls(value=value))
        loaded.state = codec.encode(values, loaded)
    KEPT.drop(loaded)


def turn(codec: Any, items: Any, change: Any) -> tuple[Any, Any]:
    """Save items and run one turn. Return what the next turn sees, and what a new worker loads."""
    loaded = LoadedEntity(codec.encode({"items": items, "total": 0.0}))
    try:
        change((values := codec.decode(loaded.state, loaded))["items"])
        loaded.state = codec.encode(values, loaded)
        return codec.decode(loaded.state, loaded)["items"], codec.decode(loaded.state)["items"]
    finally:
        KEPT.drop(loaded)


RATES = {"now": 1}


@dataclasses.dataclass
class Priced:
    number: int

    def __post_init__(self):
        self._rate = RATES["now"]


@dataclasses.dataclass(slots=True)
class SlottedRate:
    number: int

    def __post_init__(self):
        RATES["reads"] = RATES["now"]


class PackedRate(msgspec.Struct):
    number: int

    def __post_init__(self):
        RATES["reads"] = RATES["now"]


@pytest.mark.parametrize("cls", [SlottedRate, PackedRate])
def test_the_hooks_of_records_with_slots_run_for_each_call(cls, monkeypatch):
    codec = codec_of(list[cls])
    loaded = LoadedEntity(codec.encode({"items": rows(cls), "total": 0.0}))
    for now in range(3):
        monkeypatch.setitem(RATES, "now", now)
        codec.decode(loaded.state, loaded)
        assert RATES["reads"] == now
    KEPT.drop(loaded)


def test_a_hook_in_a_large_deque_gives_each_call_its_current_result(monkeypatch):
    codec = codec_of(deque[Priced])
    loaded = LoadedEntity(codec.encode({"items": deque(rows(Priced)), "total": 0.0}))
    for now in range(3):
        monkeypatch.setitem(RATES, "now", now)
        assert codec.decode(loaded.state, loaded)["items"][0]._rate == now
    KEPT.drop(loaded)


@pytest.mark.parametrize("hint", [deque[Priced], list[Priced]])
def test_an_attribute_is_saved_once_its_hook_would_give_another_result(hint, monkeypatch):
    codec = codec_of(hint)
    loaded = LoadedEntity(codec.encode({"items": hint(rows(Priced)), "total": 0.0}))
    values = codec.decode(loaded.state, loaded)
    monkeypatch.setitem(RATES, "now", 2)
    if hint == deque[Priced]:
        values["items"].append(Priced(0))
    else:
        values["total"] = 1
    assert codec.decode(codec.encode(values, loaded))["items"][0]._rate == 1
    KEPT.drop(loaded)


def test_the_sign_of_a_private_zero_is_saved_beside_another_change():
    def change(items):
        items[5]._visits, items[9].number = -0.0, -1

    items = private_rows()
    items[5]._visits = 0.0
    for found in turn(codec_of(list[Private]), items, change):
        assert math.copysign(1, found[5]._visits) == -1


class Doubled(Model):
    @functools.cached_property
    def twice(self):
        return 2 * self.number

    @pydantic.field_serializer("price")
    def _price(self, price):
        return price + 0 * self.twice


def test_a_serializer_leaves_no_cached_property_for_the_next_turn():
    items = rows(Doubled, at=ZONED)
    seen, _ = turn(codec_of(list[Doubled]), items, lambda x: x.pop())
    seen[1].number = 21
    assert seen[1].twice == 42


class Node(pydantic.BaseModel):
    children: list[Node] = []
    parent: Any = pydantic.Field(None, exclude=True)

    @pydantic.model_validator(mode="after")
    def _link(self):
        for child in self.children:
            child.parent = self
        return self


@pytest.mark.parametrize("without_hooks", [False, True])
def test_copying_stops_at_a_cycle_that_a_validator_has_made(without_hooks):
    with pytest.raises(copies.CannotCopyError):
        copies.copied(Node(children=[Node()]), without_hooks=without_hooks)


class FrozenNode(pydantic.BaseModel, frozen=True):
    parent: Any = pydantic.Field(None, exclude=True)


def test_the_search_for_conversions_stops_at_a_cycle_of_frozen_records():
    records.assign(node := FrozenNode(), "parent", node)
    assert not conform.Conformer().needs_no_conversion([node], FrozenNode)


class Batch(namedtuple("Batch", "rows")):  # noqa: PYI024 - a `NamedTuple` cannot have `__new__`
    __slots__ = ()

    def __new__(cls, rows):
        if len(rows) > COUNT:
            raise ValueError("too many rows")
        return super().__new__(cls, rows)


def test_a_named_tuple_that_could_not_be_loaded_again_is_refused():
    codec = codec_of(Any)
    loaded = LoadedEntity(codec.encode({"items": Batch(rows()), "total": 0.0}))
    values = codec.decode(loaded.state, loaded)
    values["items"].rows.append(Row(0))
    with pytest.raises(TypeError, match="too many rows"):
        codec.encode(values, loaded)
    KEPT.drop(loaded)


class Level(enum.IntEnum):
    LOW = 1


class Tone(enum.StrEnum):
    SOFT = "soft"


def test_enums_of_a_union_are_named_beside_an_untyped_container():
    codec = codec_of(dict[Level | Tone, Any])
    assert b"Level" in codec.encode({"items": {Level.LOW: [1]}, "total": 0.0})


def test_an_alias_is_reported_by_the_turn_that_removes_the_last_odd_value(monkeypatch):
    def change(items):
        items[0] = items[1]

    monkeypatch.setattr(state, "warn_once", (warnings := []).append)
    turn(codec_of(list[Row]), rows(at=ZONED), change)
    assert ["two places" in text for text in warnings] == [True]


class Labelled(pydantic.BaseModel):
    labels: set[int] = set()


def test_a_small_state_with_sets_is_decoded_for_each_call():
    codec = codec_of(list[Labelled])
    loaded = LoadedEntity(
        codec.encode({"items": [Labelled(labels={1}) for _ in range(99)], "total": 0.0})
    )
    codec.decode(loaded.state, loaded)
    assert copies.MODEL_BYTES_MIN < len(loaded.state) < copies.STATE_BYTES_MIN
    assert KEPT.drop(loaded) is None


@pytest.mark.parametrize("count", [3, COUNT])
@pytest.mark.parametrize("odd", [{}, {"at": ZONED}])
@pytest.mark.parametrize("hint", [OrderedDict[int, Row], Any])
def test_an_ordered_dict_keeps_the_order_that_a_turn_gave_it(hint, odd, count):
    items = OrderedDict(enumerate(rows(**odd)[:count]))
    expected = [(x, items[x]) for x in (0, *range(2, count), 1)]
    for found in turn(codec_of(hint), items, lambda x: x.move_to_end(1)):
        assert [*found.items()] == expected
