"""What turns and shared methods see of a map whose rows change, and what their reads cost."""

import asyncio
import contextlib

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.maps import LAST
from parti.entities.stores import Fence, Saved, Write
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both, on_postgres
from tests.parti.entities.maps.scripted import Box, Script, Scripted, put
from tests.parti.entities.tapped import Gate, execute, select
from tests.support.waiting import until

ROWS = "~Box.texts"
QUERIES = ("load", "stored_sizes", "keys_between", "keys", "commit")


def queries(store):
    return {name: len(store.calls[name]) for name in QUERIES if store.calls[name]}


async def everything(entity):
    texts = entity.texts
    return await texts.get_many(["a", "b", "c"]), await texts.page(), await texts.count()


@contextlib.asynccontextmanager
async def paused_reader(script, read=everything):
    """Yield a shared call that has its state when the block begins, and reads when it ends."""
    gate = Gate()

    async def later(entity):
        await gate.pass_through()
        return await read(entity)

    reading = asyncio.create_task(script.shared(later))
    await gate.reached.wait()
    try:
        yield reading
    finally:
        gate.open.set()
        await asyncio.wait([reading])


@on_both
async def test_a_turn_that_reads_20_entries_and_writes_two_takes_two_statements(script, store):
    keys = [*map(str, range(20))]

    async def touch(entity):
        found = await entity.texts.get_many(keys)
        put(entity.texts, {key: found[key] + "." for key in keys[:2]})
        return await entity.texts.count()

    await script.put("texts", dict.fromkeys(map(str, range(100)), ""))
    store.calls.clear()
    assert await script.turn(touch) == 100
    assert queries(store) == {"load": 1, "commit": 1}
    [[[write]]] = store.calls["commit"]
    assert len(write.states) == 3


async def test_a_turn_that_uses_no_map_only_commits(store):
    class Plain(Scripted):
        label: str = ""

    for kind in (Plain, Box):
        async with Sandbox(
            kind, store=store, partitions=1, retired=["Plain"][: kind is Box]
        ) as box:
            await Script(box).turn(lambda entity: setattr(entity, "label", "loaded"))
            store.calls.clear()
            await Script(box).turn(lambda entity: setattr(entity, "label", "changed"))
            assert queries(store) == {"commit": 1}


async def test_loading_an_entity_reads_none_of_its_entries(box, script, store):
    await script.put("texts", dict.fromkeys(map(str, range(100)), ""))
    store.calls.clear()
    await box.move("k")
    assert await script.shared(lambda entity: entity.texts.count()) == 100
    assert store.calls["load"] == [([("Box", "k")],)]
    assert not box.worker._common.map_changes._histories


async def test_a_turn_reads_unsaved_changes_without_waiting_for_their_commit(script, store):
    seen = []

    async def change(entity):
        del entity.texts["a"]
        entity.texts["c"] = "new"

    async def read(entity):
        seen.append(await everything(entity))

    await script.put("texts", {"a": "old", "b": "old"})
    commit = store.hold_call("commit")
    calls = asyncio.gather(script.turn(change), script.turn(read))
    await until(lambda: seen)
    commit.open.set()
    await calls
    assert seen == [({"b": "old", "c": "new"}, {"b": "old", "c": "new"}, 2)]


@pytest.mark.parametrize("query", ["load", "keys_between"])
async def test_a_turn_sees_a_commit_that_ends_during_its_query(script, store, query):
    await script.put("texts", {"a": "old"})
    commit = store.hold_call("commit")
    writing = asyncio.create_task(script.put("texts", {"b": "new"}))
    await commit.reached.wait()
    answer = store.hold_answer(query)
    reading = asyncio.create_task(script.turn(everything))
    await answer.reached.wait()
    commit.open.set()
    await writing
    answer.open.set()
    assert await reading == ({"a": "old", "b": "new"}, {"a": "old", "b": "new"}, 2)


@pytest.mark.parametrize("query", ["load", "keys_between"])
async def test_a_shared_method_undoes_a_turn_that_overtakes_its_query(script, store, query):
    async def change(entity):
        del entity.texts["a"]
        put(entity.texts, {"b": "new", "c": "new"})

    before = {"a": "old", "b": "old"}
    await script.put("texts", before)
    held = store.hold_call(query)
    reading = asyncio.create_task(script.shared(everything))
    await held.reached.wait()
    if query == "load":  # the turn's lookup would wait behind the held query
        await script.turn(lambda entity: entity.texts.clear())
    else:
        await script.turn(change)
    held.open.set()
    assert await reading == (before, before, 2)


async def test_a_shared_method_reads_a_cleared_map_until_its_rows_are_deleted(box, script):
    await script.put("texts", {"a": "old"})
    async with paused_reader(script) as late:
        async with paused_reader(script) as early:
            await script.put("texts", {"a": "changed"})
            await script.turn(lambda entity: entity.erase_entity())
            await script.put("texts", {"b": "new"})
            await box.run_for(59)
        await box.run_for(1)
    assert early.result() == ({"a": "old"}, {"a": "old"}, 1)
    with pytest.raises(parti.HandlerFailed, match=r"Box.texts was cleared.*repeat the call"):
        late.result()


async def test_a_shared_method_without_a_lease_returns_nothing_that_it_has_read(box, script, store):
    """The next owner may have changed the rows, and this worker cannot undo that."""
    runs = []

    async def read(entity):
        runs.append("begun")
        runs.append(await entity.texts.get("a"))

    await script.put("texts", {"a": "old"})
    answer = store.hold_answer("load")
    reading = asyncio.create_task(script.shared(read))
    await answer.reached.wait()
    box.sidecar.set_lease(-1)
    await until(lambda: not box.worker._has_lease())
    answer.open.set()
    await until(lambda: not box.worker._common.map_changes._histories)
    box.sidecar.set_lease(60_000)
    await reading
    assert runs == ["begun", "begun", "old"]


async def test_a_turn_that_read_the_rows_of_another_owner_runs_again(box, script, store):
    seen = []

    async def read(entity):
        seen.append((await entity.texts.page(), await entity.texts.count()))

    await script.put("texts", {"a": "old"})
    [fence] = await store.stored_fences([Fence(1, 0, 0, 0)])
    [key], saved = await store.keys(ROWS), await store.load([("Box", "k")])
    await script.put("texts", {"b": "lost"})
    await store.take(box.worker.cluster_id, [fence := fence._replace(token=7)])
    restored: dict[tuple[str, str], Saved | None] = {**saved, (ROWS, key[:-1] + "b"): None}
    assert await store.commit([Write(fence, restored)])
    await script.turn(read)
    assert seen[-1] == ({"a": "old"}, 1)


async def test_a_subscription_sees_each_change_and_holds_none_back(box, script):
    async def length(entity):
        return len(await entity.texts.get("a") or "")

    async with contextlib.aclosing(script.watch(length)) as lengths:
        assert await anext(lengths) == 0
        for text in ("x", "xx"):
            await script.put("texts", {"a": text})
            assert await anext(lengths) == len(text)
        assert box.worker._common.map_changes.saved_bytes == 0
    await until(lambda: not box.worker._common.map_changes._histories)


@pytest.mark.parametrize("query", ["load", "keys_between"])
@pytest.mark.parametrize("clears", [False, True])
async def test_a_page_is_complete_although_a_task_of_its_turn_changes_the_map(
    script, store, query, clears
):
    async def race(entity):
        answer = store.hold_answer(query)
        page = asyncio.create_task(entity.texts.page(limit=2))
        await answer.reached.wait()
        del entity.texts["a"]
        if clears:
            entity.texts.clear()
            put(entity.texts, {"b": "", "c": ""})
        answer.open.set()
        return [*await page]

    await script.put("texts", dict.fromkeys("abcd", ""))
    assert await script.turn(race) == ["b", "c"]


@pytest.mark.slow
async def test_a_page_continues_past_more_deletions_than_one_query_returns(script):
    keys = [f"{number:04}" for number in range(2_100)]

    async def read(entity):
        for key in keys[1:-2]:
            del entity.texts[key]
        return [*await entity.texts.page(limit=2)]

    await script.put("texts", dict.fromkeys(keys, ""))
    assert await script.turn(read) == [keys[0], keys[-2]]


async def test_a_call_starts_over_while_the_database_is_away(script, store, monkeypatch):
    monkeypatch.setattr(limits, "LOG_READ_S_MAX", 0)
    monkeypatch.setattr(limits, "GIVE_BACK_S", 0.001)

    async def fail(_):
        raise ConnectionError

    await script.put("texts", {"a": ""})
    store.once.update(load=fail, keys_between=fail)
    assert await script.turn(everything) == ({"a": ""}, {"a": ""}, 1)


@on_postgres
async def test_a_page_passes_no_deleted_rows_beyond_its_map(url, store):
    await store.identity("c")
    await execute(
        url,
        """ALTER TABLE parti_entity SET (autovacuum_enabled = off); INSERT INTO parti_entity
        SELECT 'K', 'b' || n, 1, repeat('x', 200)::bytea FROM generate_series(1, 20000) AS n""",
    )
    await execute(url, "DELETE FROM parti_entity")
    query = f"SELECT parti_keys_between(current_schema, 'K', 'a', 'a{LAST}', 100)"
    counted = "SELECT pg_stat_get_xact_blocks_fetched('parti_entity_pkey'::regclass)"
    [(blocks,)] = await select(url, f"SELECT ({counted}) FROM (SELECT count(*) FROM ({query}) x) y")
    assert 0 < blocks < 10
