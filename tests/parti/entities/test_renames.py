"""A release that drops one name and adds another does not start. All other releases do."""

import itertools
import json
from dataclasses import make_dataclass
from typing import TypedDict

import pydantic
import pytest

import parti
from parti.entities._runtime.releases import RenamedError, _renamed
from parti.entities.testing import Sandbox
from tests.parti.entities.round_trips import kind_of


def kind(name, *fields, version=1):
    async def touch(self) -> None:
        setattr(self, fields[0], 1)

    body = {"__annotations__": dict.fromkeys(fields, int), **dict.fromkeys(fields, 0)}
    return type(name, (parti.Entity,), body | {"touch": touch, "version": version})


async def starts(store, *kinds, touch=True, **options):
    try:
        async with Sandbox(*kinds, store=store, partitions=1, **options) as box:
            for one in kinds if touch else ():
                await box.entity(one, "k").touch()
    except RenamedError:
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize(
    "url", ["sqlite", pytest.param("postgres", marks=pytest.mark.external)], indirect=True
)
async def test_a_renamed_field_needs_a_new_version(store):
    async with Sandbox(first := kind("Account", "balance"), store=store, partitions=1) as box:
        await box.entity(first, "k").touch()
        with pytest.raises(TypeError, match=r"drops the field `balance` of Account.*`cents`"):
            await box.restart(kind("Account", "cents"))
        await box.restart(kind("Account", "balance", "note"))
        await box.restart(first)
        await box.restart(kind("Account", "cents", version=2))
    record = {"kinds": {"Account": {"fields": {"": ["balance"]}, "version": 1}}, "retired": []}
    recorded = [*map(json.loads, await store.releases())]
    assert (len(recorded), record in recorded) == (3, True)


@pytest.mark.slow
async def test_a_renamed_kind_needs_to_be_retired_or_served_together(store):
    old, new, other, last = (kind(name, "n") for name in ("Old", "New", "Other", "Last"))
    assert await starts(store, old)
    assert not await starts(store, new)
    assert await starts(store, new, retired=["Old"])
    assert await starts(store, old)  # the rollback
    assert await starts(store, new, other)  # a kind stays retired
    assert await starts(store, other)
    assert not await starts(store, other, last)
    with pytest.raises(ValueError, match="Old is both"):
        await starts(store, old, retired=["Old"])


@pytest.mark.slow
async def test_a_rename_without_saved_entities_is_settled(store):
    assert await starts(store, kind("Draft", "a"), touch=False)
    assert await starts(store, kind("Cart", "a"), touch=False)
    assert await starts(store, kind("Cart", "b"))
    assert await starts(store, kind("Cart", "b", "c"))
    assert not await starts(store, kind("Cart", "d", "c"))


@pytest.mark.slow
async def test_an_unreadable_record_delays_the_start_and_does_not_skip_the_check(store):
    async def away(_real):
        raise ConnectionError("the database is away")

    assert await starts(store, kind("Cart", "a"))
    store.once["releases"] = away
    assert not await starts(store, kind("Cart", "b"))


def test_accepted_releases_are_exactly_those_that_contain_each_other():
    subsets = [{*x} for size in range(4) for x in itertools.combinations("abc", size)]
    for series in itertools.product(subsets, repeat=4):
        recorded = []
        for own in series:
            is_accepted = _renamed(own, recorded) is None
            assert is_accepted == all(own <= x or x <= own for x in recorded), series
            recorded += [own] * is_accepted


def record(name, *fields):
    return make_dataclass(name, [(x, int) for x in fields])


def aliased(name, alias):
    return pydantic.create_model("Card", **{name: (int, pydantic.Field(0, alias=alias))})


@pytest.mark.parametrize(
    ("old", "new", "is_rename"),
    [
        (list[record("Card", "a")], list[record("Pass", "b")], True),
        (dict[str, TypedDict("Row", {"a": int})], dict[str, TypedDict("Row", {"b": int})], True),
        (record("In", "a") | record("Out", "a"), record("In", "b") | record("Out", "a"), True),
        (parti.Log[record("Card", "a")], parti.Log[record("Card", "b")], True),
        (aliased("a", "x"), aliased("a", "y"), True),
        (aliased("a", "x"), aliased("b", "x"), False),
        (record("Card", "a"), record("Pass", "a", "b"), False),
        (record("In", "a"), record("In", "a") | record("Out", "b"), False),
        (list[record("Card", "a")], parti.Log[record("Card", "a")], False),
    ],
)
def test_the_names_within_a_field(old, new, is_rename):
    old, new = (kind_of(hint, []).field_names() for hint in (old, new))
    assert any(_renamed(new[x], [old[x]]) for x in old.keys() & new.keys()) == is_rename
