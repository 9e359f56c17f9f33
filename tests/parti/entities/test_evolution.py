"""A change of an application's classes keeps every saved value with its own object and class."""

import contextlib
import dataclasses
import functools
import sys
import warnings
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from types import SimpleNamespace
from typing import Any, NamedTuple, TypedDict

import msgspec
import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._model.unknown_fields import UnknownFieldsError
from parti.entities.testing import Sandbox
from tests.parti.entities import evolution
from tests.parti.entities.evolution import WaitsError, impatient
from tests.parti.entities.round_trips import edited, kind_of, loaded, pack, saved, unpack
from tests.support.waiting import until

SEEDS = 100


@pytest.mark.slow
async def test_generated_releases_keep_the_rules():
    results = await evolution.run(0, SEEDS)
    broken = [(case.seed, case.broken) for case, _ in results if case.broken]
    assert not broken, "replay with: python -m tests.parti.entities.evolution SEED SEED+1"
    assert {verdict for _, verdict in results} == {"right", "waited", "refused"}


def record(name, *fields):
    """Return a dataclass with `cents`, and with these text fields; `note=` has a default."""
    declared = [(x[:-1], str, "") if x.endswith("=") else (x, str) for x in fields]
    return make_dataclass(name, [("cents", int), *declared])


def model(name, /, **fields):
    return pydantic.create_model(name, **fields)


In, Out, Back = record("In"), record("Out", "note"), record("Back", "why")
NotedIn = record("In", "note=")


def ledger(event):
    class Ledger(parti.Entity):
        seen: list[str] = []

        async def book(self, entry):
            self.seen.append(type(entry).__name__)
            return entry

        async def later(self, entry):
            self.remind(Ledger.book, entry, after=60)

        async def each(self, entry):
            yield entry
            yield entry

        async def booked(self) -> list[str]:
            return self.seen

        book.__annotations__ = {"entry": event, "return": event}
        later.__annotations__ = {"entry": event}
        each.__annotations__ = {"entry": event, "return": AsyncIterator[event]}

    return Ledger


async def test_a_member_keeps_its_class_in_arguments_reminders_results_and_chunks():
    old, new = ledger(In | Out), ledger(NotedIn | Out)
    async with Sandbox(old) as box:
        await box.entity(old, "k").later(Out(1, "rent"))
        assert await box.entity(new, "k").book(Out(1, "rent")) == Out(1, "rent")
        for _ in range(2):  # the repeat gets the remembered chunks
            chunks = box.entity(new, "k", call_id="1").each(Out(1, "rent"))
            assert [chunk async for chunk in chunks] == [Out(1, "rent")] * 2
        await box.restart(new)
        await box.advance(60)
        await box.entity(old, "k").book(Out(1, "rent"))
        assert await box.entity(new, "k").booked() == ["Out"] * 3


async def test_an_argument_of_a_member_that_the_worker_lacks_is_refused():
    async with Sandbox(ledger(In | Out)) as box:
        with pytest.raises(parti.NotExecuted, match="`Back`"):
            await box.entity(ledger(In | Out | Back), "k").book(Back(1, "broken"))


def test_a_member_is_not_taken_for_its_twin_after_it_gained_a_required_field():
    twin = record("Twin")
    with pytest.raises(TypeError, match="account"):
        loaded(record("In", "account") | twin, saved(In | twin, In(1)))


def test_a_member_that_omits_its_newer_default_is_read_after_a_rollback():
    tagged = record("In", "tag=")
    data = edited(list[Out | tagged], saved(list[Out | In], [In(1)]), lambda _: None)
    assert loaded(list[Out | In], data) == [In(1)]


def row(name, letters):
    return NamedTuple(name, [(letter, int) for letter in letters])


def moved(cls, module):
    cls.__module__ = module
    return cls


# An older member, what it becomes, and a value of another member that then fits it too.
INDISTINCT = {
    "enums": (Enum("Order", {"A": "a"}), Enum("Order", {"B": "b"}), Enum("Bill", {"B": "b"}).B),
    "tuples": (row("In", "x"), row("In", "xy"), row("Out", "xz")(1, 2)),
    "one name": (In, NotedIn, moved(record("In", "note"), "bank")(1, "rent")),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", INDISTINCT)
async def test_a_member_that_a_table_cannot_describe_keeps_its_class(name):
    old, new, value = INDISTINCT[name]
    old, new = old | type(value), new | type(value)
    assert type(loaded(new, saved(old, value))) is type(value)

    def echo(hint):
        class Echo(parti.Entity):
            async def echo(self, given: hint) -> hint:
                return given

        return Echo

    for caller, worker in ((old, new), (new, old)):
        async with Sandbox(echo(worker)) as box:
            assert type(await box.client.entity(echo(caller), "k").echo(value)) is type(value)


# How to define a class `In`, and how to get a value of it.
ONE_NAME = {
    "records": (lambda: record("In"), lambda cls: cls(1)),
    "enums": (lambda: Enum("In", {"A": "a"}), lambda cls: cls.A),
    "tuples": (lambda: row("In", "x"), lambda cls: cls(1)),
}


@pytest.mark.parametrize("name", ONE_NAME)
def test_a_moved_member_with_a_shared_name_is_refused_until_its_former_module_imports_it(
    name, monkeypatch
):
    define, value_of = ONE_NAME[name]
    other, old, new = (moved(define(), module) for module in ("shop", "bank", "payments"))
    stored = saved(other | old, value_of(old))
    with pytest.raises(TypeError, match=r"bank\.In.*payments and shop"):
        loaded(other | new, stored)
    monkeypatch.setitem(sys.modules, "bank", SimpleNamespace(In=new))
    assert type(loaded(other | new, stored)) is new


def test_the_only_annotated_class_can_move_although_a_subclass_has_its_name():
    old, new = (moved(make_dataclass("In", [("x", Any)]), name) for name in ("bank", "payments"))
    subclass = moved(type("In", (new,), {}), "shop")
    value = loaded(new, saved(old, old(Decimal(1))))
    assert value == new(Decimal(1))
    assert not isinstance(value, subclass)


@pytest.mark.slow_cases
@pytest.mark.parametrize("copies", [False, True])
async def test_unknown_fields_follow_an_object_into_a_log_and_a_copy_waits(copies):
    def desk(cls):
        class Desk(parti.Entity):
            waiting: list[cls | Out] = []
            done: parti.Log[Out | cls]

            async def add(self) -> None:
                self.waiting.append(cls(1, "rent"))

            async def finish(self) -> None:
                event = self.waiting.pop()
                self.done.append(dataclasses.replace(event) if copies else event)
                self.waiting += [] if copies else [cls(2)]

            async def read(self) -> list[cls | Out]:
                return await self.done.read(0)

        return Desk

    old, new = desk(In), desk(NotedIn)
    async with Sandbox(new) as box:
        await box.entity(new, "k").add()
        await box.restart(old)
        with pytest.raises(WaitsError, match="`note`") if copies else contextlib.nullcontext():
            await impatient(box, old).finish()
        assert box.worker.entity_counts.dropped_fields == copies
        assert await box.entity(old, "k").read() == ([] if copies else [In(1)])
        await box.restart(new)
        if copies:
            await box.entity(new, "k").finish()
        assert await box.entity(new, "k").read() == [NotedIn(1, "rent")]


def test_an_aliased_field_that_older_code_kept_is_not_reported_as_unread():
    old = model("Item", tags=(Any, None))
    new = model("Item", tags=(Any, None), paid_by=(str, pydantic.Field("", alias="paidBy")))
    data = edited(old, saved(new, new(paidBy="ann")), lambda value: setattr(value, "tags", {1}))
    assert loaded(new, data).paid_by == "ann"
    assert not kind_of(new).restored(1, data)[1]


def test_each_place_has_its_own_order_of_members():
    def pair(first):
        return make_dataclass("Pair", [("left", first | twin), ("right", twin | first)])

    twin = record("Twin")
    found = loaded(pair(NotedIn), saved(old := pair(In), old(In(1), twin(2))))
    assert (found.left, found.right) == (NotedIn(1), twin(2))


def test_a_renamed_member_is_read_and_a_removed_one_is_refused():
    data, renamed = saved(list[In | Out], [In(1), Out(2, "rent")]), record("Paid", "note")
    assert loaded(list[NotedIn | renamed], data) == [NotedIn(1), renamed(2, "rent")]
    with pytest.raises(TypeError, match="`Out`"):
        loaded(list[NotedIn], data)


@dataclass
class Exact:
    cents: Any


def test_a_class_that_exists_but_has_left_the_annotation_is_refused():
    with pytest.raises(TypeError, match="`Exact`"):
        loaded(In, saved(In | Exact, Exact(1)))


def test_a_table_is_ignored_after_an_older_release_has_changed_its_field():
    data = unpack(saved(In | Back, Back(1, "broken"))) | {"value": {"cents": 1, "why": "new"}}
    assert loaded(reader := record("In", "why="), pack(data)) == reader(1, "new")


def upgraded(hint, data, upgrade):
    body = {"__annotations__": {"value": hint}, "value": None, "version": 2}
    body["upgrade"] = classmethod(lambda _cls, raw, _version: upgrade(raw))
    kind = kind_for(type("Box", (parti.Entity,), body))
    return kind.state.decode(kind.restored(1, data)[0])["value"]


def test_upgrade_keeps_the_classes_and_bounds_of_what_it_edits():
    def doubled(raw):
        raw["value"][0]["cents"] *= 2
        return raw

    data = saved(list[In | Out], [Out(1, "rent")])
    assert upgraded(list[NotedIn | Out], data, doubled) == [Out(2, "rent")]
    found = upgraded(deque[In], saved(deque[In], deque([In(1)], 3)), doubled)
    assert (found, found.maxlen) == (deque([In(2)]), 3)


def test_upgrade_gets_a_class_that_is_gone_as_a_dict_and_has_to_convert_it():
    data = saved(In | (gone := record("Gone")), gone(1))
    assert upgraded(In | Out, data, lambda raw: {"value": Out(**raw["value"], note="")}).cents == 1
    with pytest.raises(TypeError, match="Gone"):
        upgraded(In | Out, data, lambda raw: raw)


@pytest.mark.slow
async def test_a_load_needs_no_write_and_a_list_keeps_its_classes_as_a_log(store):
    class Old(parti.Entity, name="Book"):
        events: list[In | Out] = []

        async def add(self, count: int) -> None:
            self.events += [Out(1, "rent") for _ in range(count)]

    class New(parti.Entity, name="Book"):
        events: parti.Log[NotedIn | Out]

        async def read(self) -> list[NotedIn | Out]:
            return await self.events.read(0)

    async with Sandbox(Old, store=store) as box:
        await box.entity(Old, "k").add(1)
        await box.restart()
        writes, commit = [], store.commit
        store.commit = lambda some: writes.extend(some) or commit(some)
        await box.entity(Old, "k").add(0)
        assert writes
        assert not any(write.states for write in writes)
        await box.restart(New)
        assert await box.entity(New, "k").read() == [Out(1, "rent")]


@pytest.mark.slow
async def test_a_replacing_tell_waits_for_newer_code_and_a_stream_fails():
    def desk(cls):
        class Desk(parti.Entity):
            order: cls | None = None

            async def put(self, cents: int) -> None:
                self.order = dataclasses.replace(self.order or cls(0, "rent"), cents=cents)

            async def later(self) -> None:
                self.tell(Desk.put, self.key, 2)

            async def each(self) -> AsyncIterator[int]:
                yield 3
                await self.put(3)

            async def read(self) -> str:
                return repr(self.order)

        return Desk

    old, new = desk(In), desk(NotedIn)
    async with Sandbox(new) as box:
        await box.entity(new, "k").put(1)
        await box.restart(old)
        with pytest.raises(parti.HandlerFailed, match="`note`"):
            _ = [chunk async for chunk in box.entity(old, "k").each()]
        await box.entity(old, "k").later()
        await until(lambda: box.worker.entity_counts.dropped_fields == 2)
        await box.restart(new)
        await box.advance(60)
        assert await box.entity(new, "k").read() == "In(cents=2, note='rent')"


def test_the_unknown_keys_of_a_typed_dict_follow_it_but_not_a_copy():
    old = TypedDict("Row", {"name": str})  # noqa: UP013 - two classes of one name
    rows = [{"name": "ann", "age": 1}, {"name": "bob", "age": 2}]
    data = edited(list[old], pack({"value": rows}), lambda x: x.insert(0, {"name": "ann"}))
    assert unpack(data)["value"] == [{"name": "ann"}, *rows]
    with pytest.raises(UnknownFieldsError, match="`age`"):
        edited(list[old], data, lambda x: x.append({**x.pop()}))


def test_unknown_fields_follow_their_objects_beneath_a_serializer_that_sorts():
    def shelf(item):
        class Shelf(pydantic.BaseModel):
            items: list[item]

            @pydantic.field_serializer("items")
            def by_name(self, items):
                return sorted(items, key=lambda one: one.name)

        return Shelf

    old, new = model("Item", name=str), model("Item", name=str, note=(str, ""))
    data = saved(cls := shelf(new), cls(items=[new(name=x, note=x.upper()) for x in "abc"]))
    data = edited(shelf(old), data, lambda value: setattr(value.items[0], "name", "z"))
    assert [x["note"] for x in unpack(data)["value"]["items"]] == ["B", "C", "A"]


def test_a_plain_unknown_field_in_an_exact_form_gets_its_type_without_validators(caplog):
    fee = pydantic.field_validator("fee")(lambda value: value + 1)
    old = model("Item", extra=(Any, None))
    new = model("Item", extra=(Any, None), fee=(Decimal, 0), at=datetime, __validators__={"": fee})
    item = new(fee=Decimal(1), at=datetime(2030, 1, 1, tzinfo=UTC))
    data = edited(old, saved(new, item), lambda value: setattr(value, "extra", {1}))
    with warnings.catch_warnings(action="error"):
        found = loaded(new, data)
    assert (found.extra, found.fee, found.at) == ({1}, Decimal(2), item.at)
    assert "converted" not in caplog.text


def test_a_union_within_an_unknown_field_keeps_its_table():
    old, new = record("Order"), make_dataclass("Order", [("cents", int), ("event", In | Out)])
    newer = make_dataclass("Order", [("cents", int), ("event", NotedIn | Out)])
    data = edited(old, saved(new, new(1, Out(2, "rent"))), lambda x: setattr(x, "cents", 3))
    assert loaded(newer, data) == newer(3, Out(2, "rent"))


def test_unknown_data_without_an_owner_stays_and_its_field_cannot_change():
    hint = list[msgspec.defstruct("Row", [("x", int)], array_like=True)]
    data = pack({"value": [[1, "newer"]]})
    assert edited(hint, data, lambda _: None) == data
    with pytest.raises(UnknownFieldsError, match=r"Box\.value"):
        edited(hint, data, lambda rows: setattr(rows[0], "x", 2))


def test_an_entry_has_field_names_only_for_its_own_members():
    members = [record(f"Event{at}", f"long_field_name_{at}") for at in range(20)]
    union = functools.reduce(lambda one, other: one | other, members)
    field = kind_of(parti.Log[union], []).cls.value
    assert len(field.encode(members[7](1, "a"))) < 200


def test_upgrade_keeps_an_undeclared_attribute_of_a_record_that_it_edits():
    meter = make_dataclass("Meter", [("unit", str)], namespace={"__post_init__": _start_counting})
    used = meter("kWh")
    used.count = 4
    found = upgraded(meter, saved(meter, used), lambda raw: {"value": raw["value"] | {"unit": "J"}})
    assert vars(found) == {"unit": "J", "count": 4}


def _start_counting(meter):
    meter.count = 0


def test_a_field_that_an_older_model_kept_as_an_extra_returns_from_an_exact_form():
    fields = {"tags": (Any, None), "__config__": {"extra": "allow"}}
    old, new = model("Item", **fields), model("Item", price=(Decimal, 0), **fields)
    data = edited(old, saved(new, new(price=3)), lambda value: setattr(value, "tags", {1}))
    assert loaded(new, data) == new(price=3, tags={1})
