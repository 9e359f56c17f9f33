"""A release that drops a name with saved values and adds another does not start. All others do."""

import itertools
import json
from random import Random
from typing import TypedDict

import msgspec
import pydantic
import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.releases import RenamedError
from parti.entities.testing import Sandbox
from tests.parti.entities.releasing import Database, entity, record
from tests.support.seeds import chosen_seeds


def kind(name, *fields, **more):
    async def touch(self) -> None:
        setattr(self, fields[0], 1)

    body = {"__annotations__": dict.fromkeys(fields, int), **dict.fromkeys(fields, 0)}
    return type(name, (parti.Entity,), body | {"touch": touch} | more)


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
async def test_a_renamed_field_needs_a_conversion(store):
    async with Sandbox(first := kind("Account", "balance"), store=store, partitions=1) as box:
        await box.entity(first, "k").touch()
        for version in (1, 2):
            with pytest.raises(TypeError, match=r"`balance` of Account.*`cents`.*'k'.*reset STORE"):
                await box.restart(kind("Account", "cents", version=version))
        await box.restart(kind("Account", "balance", "nmae"))
        await box.restart(kind("Account", "balance", "name"))
        await box.restart(first)
        upgrade = classmethod(lambda _, raw, _version: {"cents": raw["balance"]})
        await box.restart(kind("Account", "cents", version=2, upgrade=upgrade))
    recorded = [*map(json.loads, await store.releases())]
    assert [x["serial"] for x in recorded] == [1, 2, 0, 3]
    assert recorded[2]["kinds"] == {"Account": {"fields": {"": ["balance"]}, "version": 1}}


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


@pytest.fixture
async def database():
    yield (database := Database())
    await database.store.close()


def numbers(names, name="Box", **more):
    return entity(dict.fromkeys(names, (int, 0)), name, **more)


async def test_a_kind_that_was_rolled_back_is_not_renamed(database):
    cart, coupon, hotfix = (numbers("n", name) for name in ("Cart", "Coupon", "Hotfix"))
    assert not await database.refusal(cart)
    assert not await database.refusal(cart, coupon)
    await database.save(coupon)
    assert "drops the kind `Coupon`" in await database.refusal(cart, hotfix)
    assert not await database.refusal(cart)
    assert not await database.refusal(cart, hotfix)


@pytest.mark.parametrize(
    ("old", "value", "new", "is_refused"),
    [
        ((int, 5), 5, {"b": (str, "")}, False),
        ((float, 0), 0.0, {"b": (str, "")}, False),
        ((int | None, None), None, {"b": (list[int], [])}, False),
        ((bool, True), False, {"b": (bool, True), "c": (bool, False)}, True),
        ((bool | None, None), False, {"b": (bool | None, None)}, True),
        ((int | None, 30), None, {"b": (int | None, 30)}, True),
        ((int, 0), 7, {"b": (int, 7)}, False),  # it is read as it was saved
        ((int, parti.field(itertools.count().__next__)), -1, {"b": (int, 0)}, True),
    ],
)
async def test_a_field_at_its_default_holds_nothing(database, old, value, new, is_refused):
    first = entity({"a": old})
    assert not await database.refusal(first)
    await database.save(first, a=value)
    assert bool(await database.refusal(entity(new))) == is_refused


async def test_a_default_that_varies_is_unknown_and_adds_only_one_row(database):
    for default in range(4):
        last = entity({"a": (int, default)})
        assert not await database.refusal(last)
    assert len(await database.store.releases()) == 2
    await database.save(last, a=0)
    assert await database.refusal(entity({"b": (int, 3)}))


def aliased(name, alias=None, **options):
    return pydantic.create_model("Card", **{name: (int, pydantic.Field(0, alias=alias, **options))})


def positional(*names):
    return msgspec.defstruct("Card", [(x, int, 0) for x in names], array_like=True)


Card, In, Out = record("Card", "a"), record("In", "a"), record("Out", "a")
Holder, Aliased, Pair = record("Holder", "a", "age"), aliased("a", "x"), positional("a", "b")
Hidden = aliased("a", exclude=True)
Choosing = aliased("b", validation_alias=pydantic.AliasChoices("b", "x"))


@pytest.mark.parametrize(
    ("old", "value", "new", "is_refused"),
    [
        (list[Card], [Card(), Card(1)], list[record("Pass", "b")], True),
        (list[Card], [Card()], list[record("Pass", "b")], False),
        (list[Card], [], list[record("Pass", "b")], False),
        (
            dict[str, TypedDict("Row", {"a": int})],
            {"x": {"a": 0}},
            dict[str, TypedDict("Row", {"b": int})],
            True,
        ),
        (In | Out, In(1), record("In", "b") | Out, True),
        (tuple[Card, Holder], (Card(), Holder(1)), tuple[record("Card", "b"), Holder], False),
        (tuple[Card, Holder], (Card(1), Holder()), tuple[record("Card", "b"), Holder], True),
        (Aliased, Aliased(x=1), aliased("a", "y"), True),
        (Aliased, Aliased(x=1), aliased("b", "x"), False),
        (Aliased, Aliased(x=1), Choosing, False),
        (Hidden, Hidden(a=1), aliased("b", exclude=True), True),
        (Pair, Pair(1, 2), positional("b", "c"), True),
        (Card, Card(1), record("Pass", "a", "b"), False),
        (In, In(1), In | record("Out", "b"), False),
    ],
)
async def test_the_names_within_a_field(database, old, value, new, is_refused):
    first = entity({"value": (old | None, None)})
    assert not await database.refusal(first)
    await database.save(first, value=value)
    assert bool(await database.refusal(entity({"value": (new | None, None)}))) == is_refused


@pytest.mark.slow
@pytest.mark.parametrize("value", [0, 1])
async def test_the_entries_of_a_log_are_searched(store, value):
    async def add(self) -> None:
        self.cards.append(Card(value))

    def logging(name, cls):
        return entity({name: (parti.Log[cls], [])}, add=add)

    async with Sandbox(first := logging("cards", Card), store=store, partitions=1) as box:
        await box.entity(first, "k").add()
    assert not await starts(store, logging("passes", Card), touch=False)
    assert await starts(store, logging("cards", record("Card", "b")), touch=False) == (not value)


async def test_a_name_that_only_a_conversion_produces_counts(database):
    upgrade = classmethod(lambda _, raw, _version: {"b": raw["a"]})
    first = numbers("a")
    assert not await database.refusal(first)
    await database.save(first, a=1)
    assert not await database.refusal(numbers("b", version=2, upgrade=upgrade))
    assert "has a value in `b`" in await database.refusal(numbers("c", version=2, upgrade=upgrade))


async def test_a_conversion_settles_only_its_own_version(database):
    upgrade = classmethod(lambda _, _raw, _version: {})
    first = numbers("ab")
    assert not await database.refusal(first)
    await database.save(first, b=1)
    assert not await database.refusal(numbers("ac", version=2, upgrade=upgrade))
    assert await database.refusal(numbers("ad"))
    assert not await database.refusal(numbers("acd", version=3))


@pytest.mark.parametrize("has_saved", [False, True])
async def test_a_release_returns_only_if_it_has_saved_its_own_names(database, has_saved):
    first = numbers("a")
    assert not await database.refusal(first)
    if has_saved:
        await database.save(first)
    second = numbers("b")
    assert not await database.refusal(second)
    await database.save(second, b=1)
    assert bool(await database.refusal(first)) != has_saved


async def test_a_replaced_name_that_was_set_after_a_rollback_counts_again(database):
    first, second = numbers("a"), numbers("b")
    for one in (first, second, first):
        assert not await database.refusal(one)
        await database.save(one)
    await database.save(first, a=1)
    assert "has a value in `a`" in await database.refusal(second)


async def test_a_rolled_back_release_and_its_hotfix_return_without_a_search(database, monkeypatch):
    first, feature, hotfix = numbers("a"), numbers("ab"), numbers("ac")
    monkeypatch.setattr(database.store, "keys", None)
    for one in (first, feature, first, hotfix, feature, hotfix, feature):
        assert not await database.refusal(one)
        await database.save(one, **{max(one.__annotations__): 1})


@pytest.mark.parametrize("limit", ["SEARCHED_ROWS_MAX", "SEARCHED_BYTES_MAX"])
async def test_a_search_that_reaches_its_limit_refuses(database, monkeypatch, limit):
    monkeypatch.setattr(limits, "SEARCHED_PAGE_ROWS", 2)
    assert not await database.refusal(numbers("ab"))
    for key in "vwxyz":
        await database.put("Box", key, 1, b"\x80")
    monkeypatch.setattr(limits, limit, 4)
    assert "its entities exceed" in await database.refusal(numbers("ac"))
    monkeypatch.setattr(limits, limit, 5)
    assert not await database.refusal(numbers("ac"))
    monkeypatch.setattr(database.store, "keys", None)  # no ordinary start searches
    for one in (numbers("ac"), numbers("acd"), numbers("a", version=2)):
        assert not await database.refusal(one)


async def test_a_state_that_cannot_be_searched_refuses(database):
    assert not await database.refusal(numbers("a"))
    await database.put("Box", "k", 1, b"encrypted data")
    assert "'k' cannot be searched" in await database.refusal(numbers("b"))


def release_of(names, version):
    """Return a class with the names in lower case, and the others in a record."""
    part = record("Part", *sorted(x.lower() for x in names if x.isupper()))
    own = dict.fromkeys(sorted(x for x in names if x.islower()), (int, 0))
    return entity(own | {"part": (part, part())}, version=version)


def assign(values, name):
    if name.islower():
        values[name] = 1
    else:
        setattr(values["part"], name.lower(), 1)


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=100))
async def test_a_release_is_refused_exactly_if_it_would_hide_a_value(database, seed):
    random, count = Random(seed), itertools.count()
    first = frozenset({"a", "b", "C", "D"})
    lineage, assigned = [(first, 1)], set()  # the releases that are not rolled back
    assert not await database.refusal(release_of(first, 1))
    for _ in range(25):
        names, version = lineage[-1]
        fresh, old = f"{random.choice('nN')}{next(count)}", random.choice(sorted(names) or "-")
        step = random.choice(["add", "add", "save", "save", "back", "drop", "rename", "move"])
        if step == "save":
            sets = random.sample(sorted(names), min(len(names), random.randrange(2)))
            assigned.update(sets)
            await database.save(
                release_of(names, version),
                random.choice("xy"),
                lambda values, sets=sets: [assign(values, x) for x in sets],
            )
        elif step == "back" and lineage[1:] and lineage[-2][0] < names:
            if lineage[-2][1] == version:
                lineage.pop()
                assert not await database.refusal(release_of(*lineage[-1]))
        elif step in ("add", "rename") or (step in ("drop", "move") and old in first):
            added = {"drop": set(), "move": {old.swapcase()}}.get(step, {fresh})
            new = names - ({old} if step != "add" else set()) | added
            version += random.random() < 0.2
            hides = any((x - new) & assigned and new - x for x, _ in lineage)
            assert bool(await database.refusal(release_of(new, version))) == hides, (lineage, new)
            lineage += [(new, version)] * (not hides)
