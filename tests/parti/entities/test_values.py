"""Values that need more than their plain form, and data that other versions of the code saved."""

from __future__ import annotations

import dataclasses
import itertools
import json
import threading
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, tzinfo
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti.entities.round_trips import edited, kind_of, loaded, pack, saved, unpack
from tests.support.waiting import until


@dataclass
class Line:
    name: str
    count: int = 0


@dataclass
class NotedLine(Line):
    note: Any = ""


@dataclass
class Refund:
    cents: int


@dataclass
class Fee:
    cents: int

    def __post_init__(self) -> None:
        self.cents += 30


@dataclass
class Indexed:
    lines: list[Line] = field(default_factory=list)
    extra: Any = None

    def __post_init__(self) -> None:
        self.by_name = {line.name: line for line in self.lines}
        self.lock = threading.Lock()


class Login(pydantic.BaseModel):
    token: pydantic.SecretStr
    home: Path = pydantic.Field(Path("/srv"), serialization_alias="homeFolder")


class Price(pydantic.BaseModel):
    cents: int = 0
    rate: float = 0

    @pydantic.field_validator("cents")
    @classmethod
    def add_fee(cls, cents: int) -> int:
        return cents + 30


class Till(parti.Entity):
    async def book(self, entry: Line | Refund, words: Counter[str]) -> str:
        return f"{entry!r} {words.most_common(1)}"

    async def patch(self, price: Price) -> dict[str, Any]:
        return price.model_dump(exclude_unset=True)

    async def total(self) -> dict[str, Any]:
        return {"total": Decimal("1.50")}


def test_ordinary_values_have_the_bytes_of_release_0_2():
    value = {date(2027, 3, 1): [(Line("a", 1), Decimal("1.50"), datetime.now(UTC), {3})]}
    hint = dict[date, list[tuple[Line, Decimal, datetime, set[int]]]]
    assert saved(hint, value) == pack({"value": value})


def test_an_exact_form_is_ignored_after_release_0_2_has_changed_its_field(caplog):
    data = unpack(saved(dict, {"price": Decimal("1.50")}))
    assert data["value"] == {"price": "1.50"}
    assert loaded(dict, pack(data)) == {"price": Decimal("1.50")}
    assert loaded(dict, pack(data | {"value": {"price": "2"}})) == {"price": "2"}
    assert "Box.value" in caplog.text


def test_validators_do_not_change_what_release_0_2_saved():
    data = pack({"value": {"a": [{"cents": 130}]}})
    assert loaded(dict[str, list[Fee]], data)["a"][0].cents == 130
    assert loaded(dict[str, list[Price]], data)["a"][0].cents == 130
    login = loaded(Login, pack({"value": {"token": "x", "homeFolder": "/home"}}))
    assert (login.token.get_secret_value(), login.home) == ("x", Path("/home"))


@pytest.mark.parametrize("extra", [None, Decimal(1)])
def test_post_init_recreates_locks_and_indexes(extra):
    value = loaded(Indexed, saved(Indexed, Indexed([Line("a")], extra)))
    assert value.by_name["a"] is value.lines[0]
    assert (value.extra, value.lock.locked()) == (extra, False)


def test_a_field_that_only_has_its_class_default_is_saved():
    late = dataclasses.make_dataclass("Late", [("count", int, field(init=False, default=3))])
    assert loaded(late, saved(late, late())).count == 3


def test_constraints_and_literals_are_checked_before_saving():
    for hint in (list[Annotated[int, msgspec.Meta(gt=5)]], list[Literal[7]]):
        with pytest.raises(TypeError, match=r"Box\.value"):
            saved(hint, [1])


def test_a_value_is_converted_to_its_annotation_with_a_warning(caplog):
    assert saved(list[float], [1]) == pack({"value": [1.0]})
    assert not caplog.text
    assert loaded(list[Line], saved(list[Line], (NotedLine("a"),))) == [NotedLine("a")]
    assert "tuple to list" in caplog.text
    assert loaded(set[int], saved(set[int], [1, 1])) == {1}


def _with_lock():
    line = Line("a")
    line.lock = threading.Lock()
    return line


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Line, {"name": "a", "note": "no such field"}),
        (Line, _with_lock()),
        (dict[str, int], defaultdict(itertools.count().__next__)),
        (Any, dataclasses.make_dataclass("NotImportable", ["one"])(1)),
        (Line | Refund, "text"),
    ],
)
def test_a_value_that_cannot_be_kept_is_refused_with_the_name_of_its_field(hint, value):
    with pytest.raises(TypeError, match=r"Box\.value"):
        saved(hint, value)


def test_a_nested_class_may_be_renamed_and_gain_fields():
    old = dataclasses.make_dataclass("Old", [("name", str), ("note", Any)])
    data = saved(list[old], [old("a", Decimal(1))])
    assert loaded(list[NotedLine], data) == [NotedLine("a", 0, Decimal(1))]


def test_upgrade_keeps_secrets():
    def upgrade(_cls, raw, _version):
        return {"value": [raw["value"] | {"home": "/new"}]}

    body = {"__annotations__": {"value": list[Login]}, "value": [], "version": 2}
    kind = kind_for(type("Box", (parti.Entity,), body | {"upgrade": classmethod(upgrade)}))
    state, _ = kind.restored(1, saved(Login, Login(token="made-up")))
    assert kind.state.decode(state)["value"] == [Login(token="made-up", home="/new")]


class OpenLogin(pydantic.BaseModel):
    token: str


@pytest.mark.parametrize(
    ("value", "new", "convert"),
    [
        (pydantic.SecretStr("made-up"), str, lambda secret: secret),
        (Login(token="made-up"), OpenLogin, lambda login: {"token": login["token"]}),
    ],
)
def test_upgrade_never_replaces_a_secret_by_its_mask(value, new, convert):
    upgrade = classmethod(lambda _cls, raw, _version: {"value": convert(raw["value"])})
    with pytest.raises(TypeError, match=r"Box\.value.*mask a SecretStr"):
        kind_of(new, version=2, upgrade=upgrade).restored(1, saved(type(value), value))


@pytest.mark.parametrize("note", ["plain", Decimal(1)])
@pytest.mark.parametrize(
    "change",
    [
        lambda lines: None,
        lambda lines: setattr(lines[1], "count", 5),
        lambda lines: [setattr(line, "count", 5) for line in lines],
        lambda lines: lines.pop(0),
        lambda lines: lines.reverse(),
        lambda lines: lines.insert(0, Line("new")),
    ],
)
def test_older_code_keeps_unknown_fields_of_nested_records(change, note, caplog):
    lines = [NotedLine(name, 0, [name, note]) for name in "abc"]
    data = saved(dict[str, list[NotedLine]], {"k": lines})
    data = edited(dict[str, list[Line]], data.replace(b"NotedLine", b"OtherLine"), _at("k", change))
    change(lines)
    expected = [NotedLine(**vars(line)) for line in lines]
    assert loaded(dict[str, list[NotedLine]], _renamed(data)) == {"k": expected}
    assert "`note` in Box.value" in caplog.text


def _at(key, change):
    return lambda value: change(value[key])


def _renamed(data):
    """Undo the class name that older code wrote: in reality both versions have the same name."""
    top = unpack(data)
    if "_parti" in top:
        digest, exact = top["_parti"]["value"]
        top["_parti"]["value"] = [digest, exact.replace(pack("Line"), pack("NotedLine"))]
    return pack(top)


@pytest.mark.parametrize("order", [(1, 0), (1,)])
def test_a_turn_that_rebuilds_objects_with_unknown_data_is_not_saved(order):
    def edit_and_move(lines):
        lines[:] = [Line(lines[at].name, 5) for at in order]

    data = saved(list[NotedLine], [NotedLine("a", 0, "1"), NotedLine("b", 0, "2")])
    with pytest.raises(TypeError, match="replaces a Line of Box"):
        edited(list[Line], data, edit_and_move)


@pytest.mark.slow
@pytest.mark.parametrize(
    "url", ["sqlite", pytest.param("postgres", marks=pytest.mark.external)], indirect=True
)
async def test_a_removed_class_or_field_is_logged(box, caplog):
    await box.restart(Log, Till)
    await box.entity(Log, "a").add()
    await box.restart(Till)
    await until(lambda: "kind 'Log'" in caplog.text)

    async def touch(_entity) -> None: ...

    renamed = type("Log", (parti.Entity,), {"touch": touch})
    await box.restart(renamed)
    await box.entity(renamed, "a").touch()
    assert "Log.lines" in caplog.text
    assert caplog.text.count("which this worker does not serve") == 1


async def test_calls_keep_unions_counters_and_unset_fields_also_from_json():
    async with Sandbox(Till) as box:
        till = box.entity(Till, "a", call_id="1")
        assert await till.patch(Price(cents=100)) == {"cents": 130}
        assert await till.total() == {"total": Decimal("1.50")}
        for call, answer in [
            ({"call": "Till.total", "id": "1"}, {"total": "1.50"}),
            ({"call": "Till.book", "args": [{"cents": 1}, {"a": 2}]}, "Refund(cents=1) [('a', 2)]"),
        ]:
            reply = await box.client.send(key="a", payload=json.dumps(call))
            assert json.loads(reply.payload) == {"ok": answer}


@dataclass(frozen=True)
class Seat:
    row: int


@dataclass(frozen=True)
class Table:
    guests: tuple[int, ...]


@pytest.mark.parametrize(
    ("hint", "items", "new"),
    [
        (set[tuple[int, ...]], [(1,), (2, 3), (4, 5, 6)], (9,)),
        (set[Seat | Table], [Seat(1), Table((2,))], Seat(9)),
        (set[Table], [Table(()), Table((1, 2))], Table((9,))),
    ],
)
def test_the_order_in_which_a_set_was_saved_is_not_unknown_data(hint, items, new):
    for order in itertools.permutations(items):
        data = edited(hint, pack({"value": order}), lambda value: value.add(new))
        assert loaded(hint, data) == {*items, new}


@pytest.mark.parametrize("key", [(1, 2), (2, 1)])
def test_the_order_within_a_frozenset_key_is_not_unknown_data(key):
    hint, changed = dict[frozenset[int], int], {frozenset(key): 5}
    data = edited(hint, pack({"value": {key: 1}}), lambda value: value.update(changed))
    assert loaded(hint, data) == changed


@pytest.mark.parametrize("order", [[1, 2], [2, 1]])
def test_a_dict_with_dataclass_keys_loads_whatever_the_order_of_its_sets(order):
    data = pack({"value": {Seat(1): order}})
    assert loaded(dict[Seat, set[int]], data) == {Seat(1): {1, 2}}


def test_preserving_unknown_data_in_a_set_never_changes_its_known_items():
    hint, items = set[Table], [{"guests": [], "note": "a"}, {"guests": [1, 2], "note": "b"}]
    for order in itertools.permutations(items):
        data = edited(hint, pack({"value": order}), lambda value: value.add(Table((9,))))
        found = unpack(data)["value"]
        assert sorted(found, key=repr) == sorted([*items, {"guests": [9]}], key=repr)


def test_a_time_whose_zone_has_no_hash_can_be_sent():
    zone = type("Zone", (tzinfo,), {"__hash__": None, "utcoffset": lambda *_: timedelta(hours=2)})
    codec, moment = kind_of(datetime).state.codecs["value"], datetime(2030, 1, 1, tzinfo=zone())
    received = codec.receive(*codec.send(moment, checked=True), msgpack=True)
    assert received.isoformat() == "2030-01-01T00:00:00+02:00"
