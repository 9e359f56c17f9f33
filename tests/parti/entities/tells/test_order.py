"""One sender's tells to one receiver run in order, and nothing else waits for a failing one."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, pack
from parti.entities.stores import Page
from parti.entities.stores._tell_sequences import PARKED_MS
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.tapped import execute
from tests.parti.entities.tells.post import FAULTS, Post, numbered, stored
from tests.support.waiting import until


class Plain(MemoryStore):
    """A store whose pages have no links."""

    async def due(self, windows, now_ms):
        return [Page(*page) for page in await super().due(windows, now_ms)]


@pytest.mark.slow_cases
@on_both
async def test_only_the_senders_later_tells_wait_for_a_failing_one(box, store):
    sender, receiver, FAULTS["0"] = box.entity(Post, "a"), box.entity(Post, "b"), OSError()
    await sender.send("b", *numbered(300))
    await box.advance()
    await sender.send("c", "elsewhere")
    await box.entity(Post, "other").send("b", "tell")
    await box.advance()
    await receiver.plan("reminder")
    await box.restart()
    await sender.send("b", "300")
    await box.advance(1)
    await receiver.receive("call")
    assert await receiver.read() == ["tell", "reminder", "call"]
    assert await box.entity(Post, "c").read() == ["elsewhere"]
    FAULTS.clear()
    await box.advance(10)
    assert ((await receiver.read())[3:], await stored(store)) == (numbered(301), [])


@pytest.mark.parametrize("kind", [MemoryStore, Plain])
@pytest.mark.parametrize("between", ["nothing", "a move", "forgetting"])
async def test_a_clock_that_goes_back_reorders_nothing(kind, between, monkeypatch):
    now = [1_000.0]
    async with Sandbox(Post, store=kind(), clock=lambda: now[0], partitions=1) as box:
        FAULTS["0"] = OSError()
        if between == "forgetting":
            monkeypatch.setattr(limits, "SEQUENCES_REMEMBERED_MAX", 1)
        for letter in numbered(3):
            await box.entity(Post, "a").send("b", letter)
            await box.entity(Post, "a").send("c", "other")
            await (box.move("a") if between == "a move" else box.advance())
            now[0] -= 5
        FAULTS.clear()
        now[0] += 20
        await box.advance()
        assert await box.entity(Post, "b").read() == numbered(3)


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_a_first_tell_that_only_its_saved_attempt_marks_wakes_the_next(
    box, store, url, monkeypatch
):
    FAULTS.update(reminder=OSError(), first=OSError())
    await box.entity(Post, "b").plan("reminder")
    await box.entity(Post, "a").send("b", "first", "second")
    await box.advance()
    await box.worker.stop()
    FAULTS.clear()
    # As if they had never run, and the sender's clock had gone back between the tells.
    for row, at_ms in zip(await stored(store), (10, 30, 20), strict=True):
        call = pack(replace(PLANS.unpack(row.call), failures=0, attempts=0, leads=False))
        change = f"at_ms = {at_ms}, call = x'{call.hex()}'"
        await execute(url, f"UPDATE parti_due SET {change} WHERE name = '{row.name}'")
    monkeypatch.setattr(limits, "BLOCKED_SEQUENCES_EVERY_MS", 1 << 62)  # the search would wake it
    await box.restart()
    await box.advance()
    assert await box.entity(Post, "b").read() == ["reminder", "first", "second"]


@pytest.mark.slow
async def test_a_retry_reads_and_writes_nothing_of_its_backlog(box, store):
    FAULTS["0"] = OSError()
    await box.entity(Post, "a").send("b", *numbered(1_000))
    await box.advance()
    store.calls.clear()
    await box.move("b")
    await box.advance(1)
    assert {name for (x,) in store.calls["commit"] for one in x for name in one.due} == {
        (await stored(store))[0][:3]
    }
    assert sum(x.rows_max for (spans,) in store.calls["spans"] for x in spans) <= 5


@on_both
async def test_a_sequence_whose_first_tell_was_deleted_by_hand_continues(box, store, url):
    FAULTS["0"] = OSError()
    await box.entity(Post, "a").send("b", *numbered(3))
    await box.entity(Post, "c").send("d", *numbered(2))
    await box.advance()
    await execute(url, f"DELETE FROM parti_due WHERE key = 'b' AND at_ms <> {PARKED_MS}")
    await box.advance(limits.BLOCKED_SEQUENCES_EVERY_MS / 1000)
    assert [await box.entity(Post, key).read() for key in "bd"] == [["1", "2"], []]


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize(("at_ms", "name"), [(0, "x"), (1, "x"), (1, "é")])
async def test_reminders_that_0_14_saved_for_the_earliest_times_run(box, url, at_ms, name):
    FAULTS["x"] = OSError()
    for key in "abc":
        await box.entity(Post, key).plan("x")
    await box.advance()
    await box.worker.stop()
    FAULTS.clear()
    await execute(url, f"UPDATE parti_due SET at_ms = {at_ms}, name = '{name}'")
    await box.restart()
    await box.advance()
    assert [await box.entity(Post, key).read() for key in "abc"] == [["x"]] * 3


@pytest.mark.parametrize("when", ["parked", "woken"])
async def test_a_tell_that_a_restore_has_undone_is_not_saved_again(box, store, when):
    FAULTS["0"] = OSError()
    await box.entity(Post, "a").send("b", "0", *(["1"] if when == "woken" else []))
    await box.advance()
    gate = store.hold_answer("spans")
    if when == "woken":
        FAULTS.clear()
    else:
        await box.entity(Post, "a").send("b", "1", "2")
    settling = asyncio.ensure_future(box.advance(1 if when == "woken" else 0))
    await gate.reached.wait()
    *kept, lost = await stored(store)
    store.real._database.execute("DELETE FROM parti_due WHERE name = ?", (lost.name,))
    gate.open.set()
    await settling
    assert box.worker.entity_counts.fenced
    FAULTS.clear()
    await box.entity(Post, "b").read()
    await box.advance(100)
    assert await box.entity(Post, "b").read() == numbered(len(kept))


async def test_an_unreadable_tell_does_not_make_the_one_before_it_run_unsaved(box, store):
    FAULTS["0"] = OSError()
    await box.entity(Post, "a").send("b", "0", "1")
    await box.advance()
    FAULTS.clear()
    _, second = await stored(store)
    damage = "UPDATE parti_due SET call = ? WHERE name = ?"
    store.real._database.execute(damage, (b"!", second.name))
    settling = asyncio.ensure_future(box.advance(1))
    await until(lambda: box.worker.entity_counts.call_failures)
    store.real._database.execute(damage, (second.call, second.name))
    await settling
    assert await box.entity(Post, "b").read() == ["0", "1"]


async def test_a_tell_that_erases_its_entity_wakes_none_behind_it(box, store):
    FAULTS["0"] = OSError()
    await box.entity(Post, "a").send("b", "0", "erase", "1", "2")
    await box.advance()
    FAULTS.clear()
    await box.advance(1)
    assert (await box.entity(Post, "b").read(), await stored(store)) == ([], [])
