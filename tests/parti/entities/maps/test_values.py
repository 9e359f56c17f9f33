"""A map's values belong to their call: an edit is saved, or the call fails."""

import asyncio
import contextlib
import gc
import weakref
from typing import Annotated
from zoneinfo import ZoneInfo

import pydantic
import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities._runtime.python import references
from parti.entities.testing import Sandbox
from tests.parti.entities.maps.scripted import Box, Item, Script, Scripted, put

BERLIN = ZoneInfo("Europe/Berlin")
in_both_calls = pytest.mark.parametrize("call", [Script.turn, Script.shared])


async def tag(entity):
    (await entity.items.get("a")).tags.append("x")


async def test_a_value_is_saved_as_it_is_when_the_turn_ends(box, script):
    async def assign(entity):
        entity.items["a"] = item = Item()
        item.tags.append("late")
        assert await entity.items.get("a") is item is (await entity.items.page())["a"]

    await script.turn(assign)
    await script.turn(tag)
    await box.restart()
    assert await script.all("items") == {"a": Item(tags=["late", "x"])}


async def test_a_changed_time_zone_is_saved_although_the_plain_form_is_equal(script):
    async def rezone(entity):
        item = await entity.items.get("a")
        item.at = item.at.astimezone(BERLIN)

    await script.put("items", {"a": Item()})
    with pytest.raises(parti.HandlerFailed, match="is shared"):
        await script.shared(rezone)
    await script.turn(rezone)
    assert (await script.all("items"))["a"].at.tzinfo == BERLIN


@pytest.mark.parametrize("hint", [list[float], list[float | set[int]]])
async def test_the_changed_sign_of_a_zero_is_saved(hint):
    class Floats(Scripted):
        floats: parti.Map[str, hint]

    async def negate(entity):
        (await entity.floats.get("a"))[0] *= -1

    async with Sandbox(Floats, partitions=1) as box:
        await Script(box).put("floats", {"a": [0.0]})
        await Script(box).turn(negate)
        assert str(await Script(box).all("floats")) == "{'a': [-0.0]}"


async def test_values_that_are_only_read_or_assigned_again_are_not_written(script, store):
    await script.put("items", {"a": Item(), "b": Item(Item().at.astimezone(BERLIN))})
    store.calls.clear()
    await script.turn(lambda entity: entity.items.page())
    await script.put("items", {"a": Item()})
    await script.turn(lambda entity: entity.items.__delitem__("absent"))
    assert [write.states for (writes,) in store.calls["commit"] for write in writes] == [{}] * 3


async def test_a_set_that_is_only_read_counts_as_unchanged():
    class Sets(Scripted):
        sets: parti.Map[str, set[int]]

    members = set(range(0, 4_000, 8))
    members -= set(range(64, 3_900, 8))  # its order now differs from that of a new set
    async with Sandbox(Sets, partitions=1) as box:
        await Script(box).put("sets", {"a": members})
        assert await Script(box).all("sets") == {"a": members}


@pytest.mark.parametrize(
    "change", [tag, lambda x: put(x.texts, {"a": ""}), lambda x: x.items.clear()]
)
async def test_a_shared_method_cannot_change_a_map(script, change):
    await script.put("items", {"a": Item()})
    with pytest.raises(parti.HandlerFailed, match="only a turn"):
        await script.shared(change)
    with pytest.raises(parti.HandlerFailed, match="only a turn"):
        async for _ in script.watch(lambda entity: _as_chunk(change(entity))):
            pass
    assert await script.all("items") == {"a": Item()}


async def _as_chunk(result):
    if result is not None:
        await result
    return 0


@in_both_calls
@pytest.mark.parametrize("fails", [False, True])
async def test_no_private_attribute_keeps_a_value(script, call, fails):
    async def keep(entity):
        entity._cache.append((await entity.items.get("a")).tags)
        if fails:
            raise KeyError("its own failure")

    await script.put("items", {"a": Item()})
    await script.turn(lambda entity: setattr(entity, "_cache", []))
    with pytest.raises(parti.HandlerFailed, match="own failure" if fails else "private attribute"):
        await call(script, keep)
    assert not await script.turn(lambda entity: hasattr(entity, "_cache"))


@in_both_calls
async def test_a_private_attribute_may_keep_what_cannot_change_and_is_not_searched(
    script, call, monkeypatch
):
    async def keep(entity):
        item = await entity.items.get("a")
        entity._cache.append((item.at, [*item.tags], await entity.texts.get("a")))

    await script.put("items", {"a": Item()})
    await script.put("texts", {"a": "text"})
    await script.turn(lambda entity: setattr(entity, "_cache", [[]] * 5_000))
    monkeypatch.setattr(references, "reachable", None)  # the full search
    await call(script, keep)
    assert await script.turn(lambda entity: len(entity._cache)) == 5_001


@in_both_calls
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
async def test_a_read_without_await_fails_its_call(script, call):
    """The coroutine is true, so code for a dict would take every key for a known one."""

    async def forget(entity):
        is_known = bool(entity.texts.get("absent"))
        await entity.texts.get("another")
        return is_known

    with pytest.raises(parti.HandlerFailed, match=r"Box.texts without `await`"):
        await call(script, forget)


@in_both_calls
@pytest.mark.parametrize("in_group", [False, True])
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
async def test_a_read_without_await_is_not_answered_as_a_duplicate(script, call, in_group):
    def reject(is_known):
        if is_known:
            raise ExceptionGroup("", [parti.EntityError()]) if in_group else parti.EntityError

    async def forget(entity):
        reject(entity.texts.get("absent"))

    async def remember(entity):
        reject(await entity.texts.get("absent") is None)

    with pytest.raises(parti.HandlerFailed, match=r"Box.texts without `await`"):
        await call(script, forget)
    with pytest.raises(parti.EntityError):
        await call(script, remember)


@in_both_calls
async def test_a_read_whose_task_is_cancelled_before_it_begins_is_no_mistake(script, call):
    async def cancel(entity):
        task = asyncio.create_task(entity.texts.get("a"))
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task

    await call(script, cancel)


@pytest.mark.parametrize(
    ("use", "words"),
    [
        *((use, "await its") for use in (bool, len, list, lambda x: "a" in x, lambda x: x["a"])),
        (lambda x: x.get(1), "must be a string, not int"),
        (lambda x: x.get(""), "1 to 512 bytes"),
        (lambda x: x.get("a\0"), "NUL"),
        (lambda x: x.get("\ud800"), "Unicode"),
        (lambda x: x.page(prefix="\0"), "NUL"),
        (lambda x: x.page(limit=0), "1 to 1000"),
        (lambda x: x.get_many("ab"), "several keys"),
        (lambda x: put(x, {"a": 1}), "Box.texts"),
    ],
)
async def test_a_wrong_use_names_its_cause(script, use, words):
    with pytest.raises(parti.HandlerFailed, match=words):
        await script.turn(lambda entity: use(entity.texts))


async def test_a_map_cannot_be_assigned_or_used_outside_its_entity(box, script):
    with pytest.raises(parti.HandlerFailed, match="is a map"):
        await script.turn(lambda entity: setattr(entity, "texts", {}))
    texts = await script.turn(lambda entity: entity.texts)
    with pytest.raises(RuntimeError, match="of its entity"):
        texts["a"] = ""
    with pytest.raises(parti.HandlerFailed, match="of its entity"):
        await Script(box, "other").turn(lambda _: texts.count())


@pytest.mark.parametrize(
    ("hint", "default", "words"),
    [(parti.Map[int, int], {}, "strings"), (parti.Map[str, int], {"a": 1}, "starts empty")],
)
def test_a_wrong_declaration_is_refused(hint, default, words):
    class Wrong(parti.Entity):
        entries: hint = default

    with pytest.raises(TypeError, match=words):
        kind_for(Wrong)


async def test_constraints_hold_for_new_and_edited_values():
    class Stock(Scripted):
        counts: parti.Map[str, list[Annotated[int, pydantic.Field(ge=0)]]]

    async def lower(entity):
        (await entity.counts.get("a"))[0] -= 1

    async with Sandbox(Stock, partitions=1) as box:
        await (script := Script(box)).put("counts", {"a": [0]})
        for change in (lower, lambda entity: put(entity.counts, {"b": [-1]})):
            with pytest.raises(parti.HandlerFailed, match="cannot have -1"):
                await script.turn(change)


async def test_what_a_task_changes_while_interceptors_end_is_saved():
    leaving, changed = asyncio.Event(), asyncio.Event()

    @contextlib.asynccontextmanager
    async def slow(_):
        yield
        leaving.set()
        await changed.wait()

    async def later(entity):
        await leaving.wait()
        entity.texts["late"] = ""
        changed.set()

    async with Sandbox(Box, partitions=1, interceptors=[slow]) as box:
        await Script(box).turn(lambda entity: asyncio.create_task(later(entity)))
        assert await Script(box).all("texts") == {"late": ""}


@in_both_calls
@pytest.mark.parametrize("ending", ["result", "error"])
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
async def test_a_call_leaves_no_cycle_that_keeps_its_values(script, call, ending, caplog):
    caplog.set_level("CRITICAL", "parti")  # pytest would keep the traceback of a logged error
    kept = []

    async def read(entity):
        kept.append(weakref.ref(await entity.items.get("a")))
        if ending == "error":
            entity.items.get("b")
            raise parti.EntityError

    await script.put("items", {"a": Item()})
    gc.disable()
    try:
        with contextlib.suppress(parti.HandlerFailed):
            await call(script, read)
        await script.turn(lambda _: None)
        assert kept[0]() is None
    finally:
        gc.enable()
