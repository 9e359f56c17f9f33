"""A repeat whose answer only the database has gets that answer or fails, and never runs again."""

import asyncio
import json

import pytest

import parti
from parti.entities import Cancelled
from parti.entities import _limits as limits
from parti.entities._runtime.receipts import ROWS
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import (
    on_both,
    on_postgres,
    with_servers,
)
from tests.parti.entities.receipts.till import METHODS, Till, sale
from tests.parti.entities.tapped import execute
from tests.support.waiting import until


@pytest.fixture
async def box(store, monkeypatch):
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 0)
    async with Sandbox(Till, store=store, partitions=1) as sandbox:
        yield sandbox


async def attempt(box, name, method="sell"):
    """Send a call once, and return the worker's answer or failure."""
    call = json.dumps({"call": f"Till.{method}", "args": [name], "id": name})
    try:
        return json.loads((await box.client.send(key="a", payload=call, timeout=30)).payload)
    except parti.HandlerFailed as error:
        return {"failed": error}


async def sold(box):
    return [name for name, _ in await box.entity(Till, "a").read()]


async def test_only_a_repeat_beyond_the_cache_makes_a_query(box, store, monkeypatch):
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 25_000)
    tills = [box.entity(Till, "a", call_id=str(number)) for number in range(10)]
    answers = [await one.sell("x", 10_000) for one in tills]
    assert box.worker.entity_counts.receipt_bytes <= 25_000 + 10 * 64
    assert await tills[-1].sell("x", 10_000) == answers[-1]
    assert not store.calls["read"]
    assert await tills[0].sell("x", 10_000) == answers[0]
    assert len(store.calls["read"]) == 1


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("change", ["move", "split", "restart"])
async def test_a_new_owner_answers_a_repeat_during_an_outage(store, change, method):
    async with Sandbox(Till, store=store, partitions=1) as box:
        first = await attempt(box, "1", method)
        if change == "split":
            await box.sidecar.split(2)
        await (box.restart() if change == "restart" else box.move("a"))
        await sold(box)
        store.away = True
        again = await attempt(box, "1", method)
        store.away = False
        assert again == first


async def test_a_take_displaces_no_cached_answer(box, store, monkeypatch):
    earlier = box.entity(Till, "a", call_id="earlier")
    await earlier.sell("x", 10_000)
    await box.sidecar.split(2)
    other = next(x for x in "bcdef" if box.sidecar.partition_of(x) != box.sidecar.partition_of("a"))
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 15_000)
    recent = box.entity(Till, other, call_id="recent")
    answer = await recent.sell("x", 10_000)
    await box.move("a")
    assert await recent.sell("x", 10_000) == answer
    assert not store.calls["read"]
    await earlier.sell("x", 10_000)
    assert len(store.calls["read"]) == 1


@pytest.mark.parametrize("method", METHODS)
async def test_a_failed_read_is_an_unknown_outcome(box, store, method):
    first = await attempt(box, "1", method)
    store.away = True
    assert "the database is away" in (await attempt(box, "1", method)).get("unknown", "")
    store.away = False
    assert await attempt(box, "1", method) == first


async def test_an_id_does_not_expire_while_its_repeat_waits_for_the_database(box, store):
    name = "~random-1"
    first = await attempt(box, name)
    await box.advance(325)
    store.hold_answer("read", lose=True).open.set()
    assert "unknown" in await attempt(box, name)
    await box.advance(25)
    assert await attempt(box, name) == first
    await box.advance(60)
    await attempt(box, name)
    assert await sold(box) == [name, name]


@on_both
async def test_a_call_whose_row_was_deleted_does_not_run_again(box, url):
    await attempt(box, "1")
    await execute(url, "DELETE FROM parti_receipt")
    assert "parti_receipt" in (await attempt(box, "1")).get("unknown", "")
    await attempt(box, "2")  # SQLite gives its row the same number
    assert "parti_receipt" in (await attempt(box, "1")).get("unknown", "")
    assert await sold(box) == ["1", "2"]


@on_both
async def test_rows_are_found_after_a_vacuum(box, url):
    await sale(box.client, "1")
    await box.advance(200)
    first = await attempt(box, "2")
    await box.advance(200)
    await execute(url, "VACUUM" if url.startswith("sqlite") else "VACUUM FULL parti_receipt")
    assert await attempt(box, "2") == first


async def test_a_row_that_was_cached_before_a_restore_is_not_used_after_it(monkeypatch):
    # One row fills this cache, so the second take cannot replace it.
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 600)
    store = MemoryStore()
    async with Sandbox(Till, store=store, partitions=1) as box:
        first = await sale(box.client, "1")
        await box.sidecar.revoke(0)
        for table in ("parti_receipt", "parti_call", "parti_entity"):
            store._database.executescript(f"DELETE FROM {table}")
        async with Sandbox(Till, store=store, partitions=1) as other:
            second = await sale(other.client, "1")
        await box.sidecar.assign(0)
        assert await sale(box.client, "1") == second != first


@pytest.mark.parametrize("method", METHODS)
async def test_later_turns_and_reads_keep_their_order_while_a_repeat_waits(box, store, method):
    first, gate = await sale(box.client, "1", method), store.hold_call("read")
    repeats = asyncio.gather(*(sale(box.client, "1", method) for _ in range(5)))
    await gate.reached.wait()
    _, seen, _ = await asyncio.gather(sale(box.client, "2"), sold(box), sale(box.client, "3"))
    assert seen == ["1", "2"]
    gate.open.set()
    assert await repeats == [first] * 5
    assert len(store.calls["read"]) <= 2


async def test_a_repeat_of_an_unsaved_turn_waits_for_its_commit(box, store):
    gate = store.hold_call("commit")
    calls = [asyncio.create_task(sale(box.client, "1")) for _ in range(2)]
    await gate.reached.wait()
    await box.entity(Till, "b").read()
    assert not any(call.done() for call in calls)
    gate.open.set()
    assert await calls[0] == await calls[1]


async def test_a_cancellation_reports_the_saved_answer(box):
    await sale(box.client, "done", "resume")
    for _ in range(2):
        assert not await box.client.cancel(Till.resume, "a", "done")
        assert await box.client.cancel(Till.resume, "a", "early")


async def test_a_call_that_is_cancelled_while_its_entity_loads_does_not_run(box, store):
    gate = store.hold_call("load")
    call = asyncio.create_task(sale(box.client, "1", "resume"))
    await gate.reached.wait()
    assert await box.client.cancel(Till.resume, "a", "1")
    gate.open.set()
    with pytest.raises(Cancelled):
        await call
    assert await sold(box) == []


@pytest.mark.slow
async def test_one_query_reads_few_large_rows(box, store):
    tills = [box.entity(Till, "a", call_id=str(number)) for number in range(12)]
    answers = [await one.sell("x", 1_000_000) for one in tills]
    gate = store.hold_call("read")
    repeats = asyncio.gather(*(one.sell("x", 1_000_000) for one in tills))
    await gate.reached.wait()
    await sold(box)
    gate.open.set()
    assert await repeats == answers
    assert max(len(ids) for (ids,) in store.calls["read"]) == 4


async def one_commit(box, store, count):
    """Make calls whose answers share a row, and return a function that repeats one of them."""

    def call(number):
        return box.entity(Till, "a", call_id=str(number)).sell("x", 1_000)

    gate, turns = store.hold_call("commit"), box.worker._committer._queue
    earlier = asyncio.create_task(sale(box.client, "earlier"))
    await gate.reached.wait()
    calls = asyncio.gather(*map(call, range(count)))
    await until(lambda: len(turns) == count)
    gate.open.set()
    await earlier
    return call, await calls


@pytest.fixture
def decoded(monkeypatch):
    """The size of each row that a repeat has decoded."""
    sizes, unpack = [], ROWS.unpack
    monkeypatch.setattr(ROWS, "unpack", lambda data: sizes.append(len(data)) or unpack(data))
    return sizes


@pytest.mark.parametrize("is_cached", [False, True])
async def test_the_repeats_of_one_commit_decode_its_row_once(
    box, store, monkeypatch, decoded, is_cached
):
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 100_000 * is_cached)
    call, answers = await one_commit(box, store, 40)
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 100_000)
    assert [await call(number) for number in range(40)] == answers
    assert (len(decoded), len(store.calls["read"])) == (1, int(not is_cached))
    assert decoded[0] + 40 * 160 < box.worker.entity_counts.receipt_bytes < 100_000
    await box.advance(400)
    assert box.worker.entity_counts.receipt_bytes == 0


@pytest.mark.parametrize(("cache_bytes", "reads"), [(0, 2), (100_000, 1)])
async def test_waiting_repeats_share_the_read_of_their_row(
    box, store, monkeypatch, decoded, cache_bytes, reads
):
    call, answers = await one_commit(box, store, 40)
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", cache_bytes)
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 4)  # the row fills a batch
    gate = store.hold_call("read")
    first = asyncio.create_task(call(0))
    await gate.reached.wait()
    others = asyncio.gather(*map(call, range(1, 40)))
    await asyncio.sleep(0)
    await sold(box)
    first.cancel()
    gate.open.set()
    assert await others == answers[1:]
    assert len(decoded) == len(store.calls["read"]) == reads


async def test_a_take_reads_all_pages_while_other_partitions_serve(box, store, monkeypatch):
    monkeypatch.setattr(limits, "RECEIPT_PAGE_ROWS_MAX", 2)
    answers = [await sale(box.client, name) for name in "12345"]
    size_bytes = box.worker.entity_counts.receipt_bytes
    await box.sidecar.split(2)
    assert box.worker.entity_counts.receipt_bytes == size_bytes
    other = next(x for x in "bcdef" if box.sidecar.partition_of(x) != box.sidecar.partition_of("a"))
    monkeypatch.setattr(limits, "RECEIPT_PAGE_BYTES", 1)
    gate = store.hold_call("page")
    move = asyncio.create_task(box.move("a"))
    await gate.reached.wait()
    await box.move(other)
    await box.entity(Till, other).read()
    store.hold_answer("page", lose=True).open.set()  # the take fails halfway, and starts over
    gate.open.set()
    await move
    assert [await sale(box.client, name) for name in "12345"] == answers
    assert box.worker.entity_counts.receipt_bytes == size_bytes


async def test_a_commit_that_ends_after_its_partition_has_left_keeps_no_memory(box, store):
    gate, counts = store.hold_answer("commit"), box.worker.entity_counts
    call = asyncio.create_task(sale(box.client, "1"))
    await gate.reached.wait()
    box.sidecar.cut_off(0)
    await until(lambda: not box.worker._calls.partitions.held)
    gate.open.set()
    await until(lambda: counts.commits)
    assert counts.receipt_bytes == 0
    await box.sidecar.assign(0)
    await call


@with_servers
@on_postgres
async def test_a_role_that_may_not_replace_routines_leaves_answers_in_the_database(
    store, url, monkeypatch
):
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 0)
    role = url.rpartition("=")[2]
    await store.keys("Till")
    await execute(
        url,
        f"""CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {role} TO {role};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {role} TO {role}""",
    )
    async with Sandbox(Till, store=url.replace("parti@", f"{role}@")) as box:
        first = await sale(box.client, "1")
        await box.restart()
        assert await sale(box.client, "1") == first
        assert box.worker.entity_counts.receipt_bytes <= 64
