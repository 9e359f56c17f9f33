"""Maps across deployments: a dict becomes a map, entries are converted, and a map is removed."""

import contextlib
import dataclasses
import uuid
from collections import OrderedDict, defaultdict
from dataclasses import dataclass, make_dataclass
from datetime import datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.kinds import kind_for
from parti.entities._runtime.logs import Row
from parti.entities._runtime.releases import RenamedError
from parti.entities.stores import Fence, Saved, Write
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.evolution import WaitsError, impatient
from tests.parti.entities.maps.scripted import Item, Script, Scripted
from tests.parti_host.inspection_helpers import run
from tests.support.waiting import until

pytestmark = pytest.mark.slow

MOMENT = datetime(2026, 7, 1, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Marked(Item):
    level: int = 0


@dataclass
class Credit:
    cents: int


@dataclass
class Debit:
    cents: int
    fee: int = 0


def release(hint=None, version=1, previous=None, **members):
    """Return a class of the kind `Shop`, whose field `rows` has this annotation."""
    if hint is not None:
        members["__annotations__"] = {"rows": hint}
        if getattr(hint, "__origin__", None) not in (parti.Map, parti.Log):
            members["rows"] = {}
    options = {"previous": previous} if previous else {}
    return type("Shop", (Scripted,), {"version": version, **members}, name="Shop", **options)


@contextlib.asynccontextmanager
async def saved_as_dict(store, hint, items):
    async with Sandbox(release(hint), store=store, partitions=1) as box:
        await Script(box).turn(lambda entity: setattr(entity, "rows", items))
        yield box


@pytest.mark.parametrize(
    ("hint", "items"),
    [
        (dict[str, int], {"b": 1, "a": 2}),
        (dict[str, int] | None, {"a": 1}),
        (dict[str, Item], {"v": Item(), "t": Item(MOMENT), "c": Marked(level=3)}),
        (dict[str, Any], {"a": (1, Decimal("1.50")), "b": [1], "c": {"t": "tuple", "v": []}}),
        (dict[str, Credit | Debit], {"a": Debit(1), "b": Credit(2)}),
        (dict[str, Credit], {"a": Credit(1)}),
        (dict[str, dict[str, int] | Credit], {"a": {"cents": 1}, "b": {}}),
        (dict[str, dict[str, int] | Credit], {"a": {"cents": 1}, "b": Credit(1)}),
        (OrderedDict[str, Item], OrderedDict(b=Item(MOMENT), a=Item())),
        (defaultdict[str, list[int]], defaultdict(list, a=[1])),
    ],
)
async def test_a_dict_becomes_a_map_with_its_exact_values(store, hint, items):
    value = (hint.__args__[0] if type(None) in hint.__args__ else hint).__args__[1]
    async with saved_as_dict(store, hint, items) as box:
        for _ in range(2):
            await box.restart(release(parti.Map[str, value]))
            assert repr(await Script(box).all("rows")) == repr(dict(sorted(items.items())))
            assert await Script(box).turn(lambda entity: entity.rows.count()) == len(items)
        assert len(await store.keys("~Shop.rows")) == len(items)


async def test_the_table_of_a_union_moves_with_the_items(store):
    """Without it, the reordered union would read a `Credit` as the `Debit` that fits first."""
    async with saved_as_dict(store, dict[str, Credit | Debit], {"a": Credit(1)}) as box:
        await box.restart(release(parti.Map[str, Debit | Credit]))
        assert await Script(box).all("rows") == {"a": Credit(1)}


async def test_a_dict_that_another_language_saved_becomes_a_map(store):
    async with Sandbox(release(parti.Map[str, bytes]), store=store, partitions=1) as box:
        [fence] = await store.stored_fences([Fence(1, 0, 0, 0)])
        state = Saved(1, b'{"rows":{"\\u00e9":"/w==","b":""}}')
        await store.commit([Write(fence, {("Shop", "k"): state})])
        await box.restart()
        assert await Script(box).all("rows") == {"b": b"", "é": b"\xff"}


async def test_the_first_turn_sees_the_items_before_they_are_saved(store):
    async with saved_as_dict(store, dict[str, int], {"a": 1}) as box:
        await box.restart(release(parti.Map[str, int]))
        commit = store.hold_call("commit")

        async def read(entity):
            found = await entity.rows.page()
            commit.open.set()
            return found

        assert await Script(box).turn(read) == {"a": 1}


@pytest.mark.parametrize(
    ("hint", "items", "words"),
    [
        (dict[int, int], {1: 1}, "does not fit one"),
        (dict[str, int], {"": 1}, "1 to 512 bytes"),
        (dict[str, int], dict.fromkeys("abcd", 1), "4 items, too many"),
    ],
)
async def test_a_dict_that_does_not_fit_stays_saved(store, hint, items, words, monkeypatch):
    monkeypatch.setattr(limits, "TURN_BYTES_MAX", 4 * limits.ROW_BYTES)
    async with saved_as_dict(store, hint, items) as box:
        await box.restart(release(parti.Map[str, int]))
        with pytest.raises(parti.HandlerFailed, match=f"{words}.*as a dict again"):
            await Script(box).all("rows")
        await box.restart(release(hint))
        assert await Script(box).shared(lambda entity: entity.rows) == items


async def test_a_repair_can_correct_a_dict_that_does_not_fit(store, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with saved_as_dict(store, dict[str, int], {"": 1}) as box:
        await box.restart(release(parti.Map[str, int]))
        revision = Row.of((await store.load([("Shop", "k")]))["Shop", "k"]).revision()
        result = await run(box, "set", "Shop", "k", "rows", '{"a": 1}', "--revision", revision)
        assert result.exit_code == 0, result.output
        assert await Script(box).all("rows") == {"a": 1}
        await until(lambda: not box.worker._common.map_changes._histories)


@pytest.mark.parametrize("first", [dict[str, int], parti.Map[str, int]])
@pytest.mark.parametrize("is_typed", [False, True])
async def test_entries_are_converted_when_read_and_rewritten_when_edited(store, first, is_typed):
    old = release(first)
    if is_typed:
        new = release(parti.Map[str, list[int]], 2, old)

        @parti.converts(new, "rows")
        def in_cents(value: int) -> list[int]:
            return [value * 100]
    else:
        hook = classmethod(lambda _cls, _field, raw, _version: [raw * 100])
        new = release(parti.Map[str, list[int]], 2, upgrade_entry=hook)

    async def edit(entity):
        (await entity.rows.page())["b"].append(7)

    async with Sandbox(old, store=store, partitions=1) as box:
        await Script(box).put("rows", {"a": 1, "b": 2})
        await box.restart(new)
        await Script(box).turn(edit)
        await box.restart()
        assert await Script(box).all("rows") == {"a": [100], "b": [200, 7]}
        rows = await store.load([("~Shop.rows", key) for key in await store.keys("~Shop.rows")])
        assert [row.version for _, row in sorted(rows.items())] == [1, 2]
        await box.restart(old)
        with pytest.raises(WaitsError):
            await impatient(box, old).turn(0)


@pytest.mark.parametrize(
    ("first", "words"),
    [
        (parti.Map[str, int], "needs `parti.converts`.*Shop.rows was"),
        (dict[str, list[int]], "would not get"),
    ],
)
def test_the_function_for_the_fields_does_not_count_for_the_entries(first, words):
    old = release(first)
    new = release(parti.Map[str, list[int]], 2, old)

    def fields(_old, _new): ...

    fields.__annotations__ = {"_old": old, "_new": new, "return": None}
    parti.converts(new)(fields)
    with pytest.raises(TypeError, match=words):
        kind_for(new)


def test_shapes_accept_a_dict_as_a_map_and_cover_the_values(tmp_path):
    file = tmp_path / "shapes.json"
    check_shapes(file, release(dict[str, Credit]), record=True)
    check_shapes(file, release(parti.Map[str, Credit]), record=True)
    renamed = make_dataclass("Credit", [("euros", int, 0)])
    for hint in (dict[str, Credit], parti.Log[Credit], parti.Map[str, renamed]):
        with pytest.raises(TypeError, match=r"Shop.rows was|cents is gone"):
            check_shapes(file, release(hint), record=True)


async def test_code_without_the_map_waits_and_a_later_version_can_delete_it(store):
    async with Sandbox(release(parti.Map[str, int]), store=store, partitions=1) as box:
        await Script(box).put("rows", {"a": 1})
        for other in (release(), release(dict[str, int])):
            await box.restart(other)
            with pytest.raises(WaitsError):
                await impatient(box, other).turn(0)
        await box.restart(release(parti.Log[int]))
        with pytest.raises(parti.HandlerFailed, match="saved as a map"):
            await Script(box).turn(lambda _: None)
        await box.restart(release(version=2))
        await Script(box).turn(lambda entity: entity.delete_state())
        await box.run_for(60)
        assert await store.kinds() == []


async def test_a_dict_does_not_replace_a_saved_map_of_its_name(store):
    async with Sandbox(release(parti.Map[str, int]), store=store, partitions=1) as box:
        await Script(box).put("rows", {"a": 1})
        await box.restart(release(dict[str, int], 2))
        await Script(box).put("rows", {"b": 2})
        await box.restart(release(parti.Map[str, int], 3))
        with pytest.raises(parti.HandlerFailed, match="both as a dict and as a map"):
            await Script(box).all("rows")


@pytest.mark.parametrize("cents", [0, 5])
async def test_a_renamed_field_of_the_values_stops_a_worker_if_it_is_set(store, cents, monkeypatch):
    monkeypatch.setattr(limits, "SEARCHED_PAGE_ROWS", 2)
    old, new = (make_dataclass("Row", [(name, int, 0)]) for name in ("cents", "amount"))
    async with Sandbox(release(parti.Map[str, old]), store=store, partitions=1) as box:
        await Script(box).put("rows", {"a": old(), "b": old(), "c": old(cents)})
        with pytest.raises(RenamedError, match="`cents`") if cents else contextlib.nullcontext():
            await box.restart(release(parti.Map[str, new]))


Old = make_dataclass("Row", [("n", int, 0)])
New = make_dataclass("Row", [("n", int, 0), ("note", str, "")])


def with_rows(row):
    class Shop(Scripted):
        current: row | None = None
        rows: parti.Map[str, row]
        others: parti.Map[str, list[row]]
        history: parti.Log[row]

    return Shop


async def edit(x):
    (await x.rows.get("a")).n = 5


async def rename(x):
    x.rows["c"] = await x.rows.get("a")
    del x.rows["a"]


async def swap_equal(x):
    found = await x.rows.page()
    x.rows["a"], x.rows["b"] = found["b"], found["a"]


async def to_field(x):
    x.current = await x.rows.get("a")
    del x.rows["a"]


async def from_field(x):
    x.rows["c"], x.current = x.current, None


async def to_other_map(x):
    (await x.others.get("list"))[0] = await x.rows.get("a")
    del x.rows["a"]


async def to_log(x):
    x.history.append(await x.rows.get("a"))
    del x.rows["a"]


async def delete(x):
    await x.rows.page()
    del x.rows["a"]


async def add(x):
    await x.rows.page()
    x.rows["c"] = Old()


async def replace_unset(x):
    x.rows["b"] = dataclasses.replace(await x.rows.get("b"), n=5)


async def replace(x):
    x.rows["a"] = dataclasses.replace(await x.rows.get("a"), n=5)


async def replace_unread(x):
    x.rows["a"] = Old(5)


async def copy_to_field(x):
    x.current = dataclasses.replace(await x.rows.get("a"))
    del x.rows["a"]


async def notes(x):
    rows = await x.rows.page() | {"list": (await x.others.get("list"))[0], "field": x.current}
    rows |= dict(zip(["log"], await x.history.read(0), strict=False))
    return {place: row.note for place, row in rows.items() if row and row.note}


# What old code does, and where the notes are then. Without any, its turn must wait.
MOVES = {
    edit: {"a": "A"},
    rename: {"c": "A"},
    swap_equal: {"b": "A"},
    to_field: {"field": "A"},
    from_field: {"a": "A", "c": "F"},
    to_other_map: {"list": "A"},
    to_log: {"log": "A"},
    delete: {},
    add: {"a": "A"},
    replace_unset: {"a": "A"},
    replace: None,
    replace_unread: None,
    copy_to_field: None,
}


@pytest.mark.parametrize("work", MOVES)
async def test_unknown_fields_follow_their_objects_between_entries_and_fields(store, work):
    new, old = with_rows(New), with_rows(Old)
    async with Sandbox(new, store=store, partitions=1) as box:
        await (script := Script(box)).put("rows", {"a": New(note="A"), "b": New()})
        await script.put("others", {"list": [New()]})
        if work is from_field:
            await script.turn(lambda entity: setattr(entity, "current", New(note="F")))
        await box.restart(old)
        with pytest.raises(WaitsError) if MOVES[work] is None else contextlib.nullcontext():
            await Script(box, proxy=lambda: impatient(box, old)).turn(work)
        await box.restart(new)
        assert await script.shared(notes) == ({"a": "A"} if MOVES[work] is None else MOVES[work])


async def test_an_entry_that_cannot_be_read_can_be_replaced_or_deleted(store):
    async with Sandbox(release(parti.Map[str, str]), store=store, partitions=1) as box:
        await (script := Script(box)).put("rows", {"a": "text", "b": "text"})
        await box.restart(release(parti.Map[str, int]))
        with pytest.raises(parti.HandlerFailed, match=r"does not fit Shop.rows"):
            await script.all("rows")
        await script.put("rows", {"a": 1})
        await script.turn(lambda entity: entity.rows.__delitem__("b"))
        assert await script.all("rows") == {"a": 1}


@pytest.mark.parametrize(("factory", "writes"), [(lambda: uuid.uuid4().hex, 1), (str, 0)])
async def test_a_computed_default_is_saved_by_the_first_turn_that_reads_it(store, factory, writes):
    """Otherwise each call would get another id for the same entry."""
    token = ("token", str, dataclasses.field(default_factory=factory))
    row = make_dataclass("Row", [("n", int, 0), token])
    async with Sandbox(release(parti.Map[str, list[Old]]), store=store, partitions=1) as box:
        await (script := Script(box)).put("rows", {"a": [Old()]})
        await box.restart(release(parti.Map[str, list[row]]))
        store.calls.clear()
        first, second = [await script.turn(lambda x: x.rows.get("a")) for _ in range(2)]
        assert first == second == (await script.all("rows"))["a"]
        saved = [kind for (batch,) in store.calls["commit"] for x in batch for kind, _ in x.states]
        assert saved.count("~Shop.rows") == writes
