"""Logs: appending, reading, dropping and deleting, with failures of turns and of the database."""

from __future__ import annotations

import asyncio
import random
from asyncio import ensure_future, gather
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

import parti
from parti.entities import Cancelled
from parti.entities import _limits as limits
from parti.entities.stores import Fence, Saved, Write
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.encrypting import Encrypting
from tests.parti.entities.kinds import GATES
from tests.parti.entities.ledger import Ledger, entry_rows
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until

both_databases = pytest.mark.parametrize(
    "url", ["sqlite", pytest.param("postgres", marks=pytest.mark.process)], indirect=True
)


class Texts(parti.Entity):
    lines: parti.Log[str]
    lists: parti.Log[list[int]]

    async def write(self, size: int, count: int) -> str:
        self.lines.append("kept")
        try:
            self.lines.extend(["x" * size] * count)
        except ValueError as error:
            return str(error)
        return ""

    async def copies(self) -> list[list[int]]:
        entry = [1]
        self.lists.append(entry)
        entry.append(2)
        (await self.lists.read(0))[0].append(3)
        return await self.lists.read(0)

    async def misuse(self, how: str) -> None:
        if how == "assign":
            self.lines = []
        elif how == "type":
            self.lists.append(["text"])
        elif how == "drop":
            self.lines.drop_before(1)
        self._log = self.lines
        ESCAPED.append(self.lines)

    async def use_escaped(self) -> None:
        ESCAPED[-1].append("foreign")

    @parti.shared
    async def count(self, limit: int | None = None) -> tuple[int, int]:
        return len(self.lines), len(await self.lines.read(0, limit))

    @parti.shared
    async def sneak(self) -> None:
        self.lines.append("x")


ESCAPED: list[parti.Log[str]] = []


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    GATES.clear()
    async with Sandbox(Ledger, Texts, store=store, drain_timeout=5) as sandbox:
        yield sandbox


@pytest.mark.slow
@both_databases
async def test_entries_keep_their_positions_across_drops_and_restarts(box: Sandbox) -> None:
    ledger = box.entity(Ledger, "a")
    assert await ledger.page() == await ledger.page(-5) == []
    assert await ledger.add(*range(600)) == 600
    await ledger.drop(10)
    await box.restart()
    assert await ledger.page(10) == [*range(10, 600)]
    assert await ledger.page(-2) == [598, 599]
    assert await ledger.page(-1000, 2) == [10, 11]
    assert await ledger.page(600) == await ledger.page(20, 0) == []
    assert await ledger.peek(598, 3, 600, 601) == [598, 599, 600]
    assert await ledger.peek(-1, None, 602, 603) == [603]
    for start in (9, 605):
        with pytest.raises(parti.HandlerFailed, match=rf"Ledger\.amounts from {start}"):
            await ledger.page(start)
    with pytest.raises(parti.HandlerFailed, match=r"-1 entries of Ledger\.amounts"):
        await ledger.page(10, -1)


@pytest.mark.slow
async def test_a_turn_reads_and_writes_only_the_entries_that_it_names(
    box: Sandbox, store: Tapped
) -> None:
    await box.entity(Ledger, "a").add(*range(5_000))
    await box.restart()
    store.calls.clear()
    await box.entity(Ledger, "a").peek(-22, None, 1, 2)
    assert [len(ids) for (ids,) in store.calls["load"]] == [1, 20]
    assert [len(write.states) for (writes,) in store.calls["commit"] for write in writes] == [3]


@pytest.mark.slow
async def test_failed_cancelled_and_timed_out_turns_leave_no_entry(store: Tapped) -> None:
    GATES.clear()
    async with Sandbox(Ledger, store=store) as box:
        ledger = box.entity(Ledger, "a")
        await ledger.add(1)
        with pytest.raises(parti.EntityError):
            await ledger.add_then(2, "error")
        with pytest.raises(parti.HandlerFailed):
            await ledger.add_then(3, "bug")
        running = ensure_future(box.entity(Ledger, "a", call_id="c").add_then(4, "gate"))
        await GATES["gate"].reached.wait()
        assert await box.client.cancel(Ledger.add_then, "a", "c")
        with pytest.raises(Cancelled):
            await running
    async with Sandbox(Ledger, store=MemoryStore(), turn_timeout=0.05) as other:
        with pytest.raises(parti.HandlerFailed, match="ran longer"):
            await other.entity(Ledger, "a").add_then(5, "never")
        assert await other.entity(Ledger, "a").add(6) == 1
    assert await entry_rows(store) == 1


@pytest.mark.slow
@both_databases
async def test_a_commit_whose_reply_is_lost_appends_once(box: Sandbox, store: Tapped) -> None:
    gate = store.hold_answer("commit", lose=True)
    gate.open.set()
    assert await box.entity(Ledger, "a").add(1, 2) == 2
    assert len(store.calls["commit"]) == 2
    await box.restart()
    assert await box.entity(Ledger, "a").audit() == (3, 0, [1, 2])
    assert await entry_rows(store) == 2


@pytest.mark.slow_cases
@pytest.mark.parametrize("outage", [False, True])
async def test_concurrent_turns_read_the_unsaved_entries_of_their_predecessors(
    box: Sandbox, store: Tapped, outage
) -> None:
    ledger, gate = box.entity(Ledger, "a"), store.hold_call("commit")
    calls = gather(*(ledger.add_next() for _ in range(20)), return_exceptions=True)
    await gate.reached.wait()
    if outage:
        store.once["commit"] = store.once["load"] = _fail
        store.away = True
    gate.open.set()
    if outage:
        await until(lambda: box.worker.entity_counts.store_failures >= 2)
        store.away = False
    assert [x for x in await calls if isinstance(x, Exception)] == []
    assert await ledger.page() == [*range(1, 21)]


async def _fail(_real: object) -> None:
    raise ConnectionError("the database is away")


async def test_a_call_whose_read_finds_no_database_starts_over(
    box: Sandbox, store: Tapped, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_READ_S_MAX", 0)
    ledger = box.entity(Ledger, "a")
    await ledger.add(1)
    store.once["load"] = _fail
    assert await ledger.peek(0, None, 2) == [1, 2]
    store.once["load"] = _fail
    assert await ledger.audit() == (3, 0, [1, 2])


async def test_a_shared_call_sees_the_log_of_its_state_during_any_change(box: Sandbox) -> None:
    ledger = box.entity(Ledger, "a")
    await ledger.add(1, 2, 3)
    reading = ensure_future(ledger.audit("gate"))
    await GATES["gate"].reached.wait()
    await ledger.drop(2, 4)
    await ledger.erase(9)
    GATES["gate"].open.set()
    assert await reading == (6, 0, [1, 2, 3])
    assert await ledger.audit() == (9, 0, [9])


@pytest.mark.slow
async def test_a_shared_call_that_waits_for_a_commit_sees_one_state(
    box: Sandbox, store: Tapped
) -> None:
    ledger, rng = box.entity(Ledger, "a"), random.Random(7)

    async def change() -> None:
        for _ in range(60):
            await gather(ledger.add(rng.randrange(1, 9)), ledger.erase(), ledger.note())

    async def read() -> None:
        while not changing.done():
            total, _, amounts = await ledger.audit()
            assert total == sum(amounts)

    changing = ensure_future(change())
    await gather(changing, read(), read())


async def test_a_reader_that_outlasts_a_drop_gets_an_error_and_no_gap(box: Sandbox) -> None:
    ledger = box.entity(Ledger, "a")
    await ledger.add(1, 2, 3)
    reading = ensure_future(ledger.audit("gate"))
    await GATES["gate"].reached.wait()
    await ledger.drop(1)
    await box.advance(60)
    GATES["gate"].open.set()
    with pytest.raises(parti.HandlerFailed, match=r"entry 0 of Ledger\.amounts was deleted"):
        await reading


@pytest.mark.slow
@both_databases
async def test_deleting_and_appending_starts_a_new_log_and_old_rows_disappear(
    box: Sandbox, store: Tapped
) -> None:
    ledger = box.entity(Ledger, "a")
    await ledger.add(*range(2_500))
    assert await ledger.erase(7, 8) == [7, 8]
    await box.restart(after=59)
    await box.advance()
    assert await entry_rows(store) == 2_502
    store.calls.clear()
    await box.restart(after=1)
    await box.advance()
    assert await entry_rows(store) == 2
    sizes = [len(write.states) for (writes,) in store.calls["commit"] for write in writes]
    assert [size for size in sizes if size] == [1_000, 1_000, 500]
    assert await ledger.audit() == (15, 0, [7, 8])
    await ledger.erase()
    await box.advance(60)
    assert await store.kinds() == await store.pending("Ledger", after=("", ""), limit=9) == []


@pytest.mark.slow
async def test_an_entity_with_only_entries_keeps_them_and_its_defaults(box: Sandbox) -> None:
    ledger = box.entity(Ledger, "a")
    await ledger.add(5)
    await ledger.erase(0)
    await box.restart()
    assert await ledger.note() == 1
    await box.restart()
    assert await ledger.audit() == (0, 0, [0, 0])


@pytest.mark.slow
async def test_a_sliding_window_keeps_few_reminders_and_no_old_rows(
    box: Sandbox, store: Tapped
) -> None:
    ledger = box.entity(Ledger, "a")
    for position in range(200):
        await ledger.drop(position - 9, position)
    assert len(await store.pending("Ledger", after=("", ""), limit=999)) == 3
    await ledger.drop(205, *range(200, 210))  # drops entries of its own turn, too
    await box.advance(60)
    assert await entry_rows(store) == 5
    assert await ledger.audit() == (sum(range(205, 210)), 205, [*range(205, 210)])


@pytest.mark.slow
async def test_an_append_alone_wakes_subscriptions(box: Sandbox) -> None:
    ledger = box.entity(Ledger, "a")
    await ledger.note()
    async with aclosing(ledger.ends()) as ends:
        assert await anext(ends) == 1
        await ledger.note()
        assert await asyncio.wait_for(anext(ends), 30) == 2


@pytest.mark.slow
async def test_entries_are_copied_when_they_are_appended_and_read(box: Sandbox) -> None:
    assert await box.entity(Texts, "a").copies() == [[1]]


@pytest.mark.slow
async def test_a_refused_append_or_read_names_the_log_and_loses_nothing(box: Sandbox) -> None:
    texts = box.entity(Texts, "a")
    assert "an entry of Texts.lines has more than 1048576" in await texts.write(1 << 20, 1)
    assert "cannot append to Texts.lines" in await texts.write(1_000_000, 17)
    assert await texts.count() == (2, 2)
    assert await texts.write(1_000_000, 9) == await texts.write(1_000_000, 9) == ""
    with pytest.raises(parti.HandlerFailed, match=r"read of Texts\.lines exceeds 16777216"):
        await texts.count()
    assert await texts.count(12) == (22, 12)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("how", "error"),
    [("assign", "lines is a log"), ("type", r"Texts\.lists"), ("drop", r"Texts\.lines ends at 0")],
)
async def test_a_wrong_use_of_a_log_fails_the_turn(box: Sandbox, how: str, error: str) -> None:
    with pytest.raises(parti.HandlerFailed, match=error):
        await box.entity(Texts, "a").misuse(how)


async def test_only_a_turn_of_its_own_entity_changes_a_log(box: Sandbox) -> None:
    await box.entity(Texts, "a").misuse("")
    with pytest.raises(RuntimeError, match=r"Texts\.lines"):
        ESCAPED[-1].append("outside")
    with pytest.raises(parti.HandlerFailed, match="of its entity"):
        await box.entity(Texts, "b").use_escaped()
    with pytest.raises(parti.HandlerFailed, match="only a turn can change"):
        await box.entity(Texts, "a").sneak()


async def test_a_frozen_owner_cannot_append_over_the_entries_of_its_successor(
    box: Sandbox, store: Tapped
) -> None:
    await box.entity(Ledger, "a").add(1)
    (key,) = await store.keys("~entry")
    successor = Fence(4, parti.partition_of("a", 4), 2, 7)
    await store.real.take("fake", [successor])
    theirs = {("~entry", key[:-1] + "1"): Saved(1, b"theirs")}
    await store.real.commit([Write(successor, theirs)])
    with pytest.raises(parti.NotExecuted):
        await box.entity(Ledger, "a", timeout=1).add(2)
    assert await store.load([*theirs]) == theirs


@pytest.mark.slow
async def test_moves_and_splits_lose_and_repeat_no_entry(box: Sandbox) -> None:
    keys = "abcdef"

    async def write(key: str) -> None:
        for _ in range(30):
            await box.entity(Ledger, key, timeout=100).add_next()

    writing = gather(*map(write, keys))
    for key in keys:
        await box.move(key)
    await box.sidecar.split(8)
    await writing
    await box.restart()
    for key in keys:
        assert await box.entity(Ledger, key).page() == [*range(1, 31)]


async def test_a_store_that_encrypts_keeps_logs() -> None:
    store = Encrypting(MemoryStore())
    async with Sandbox(Ledger, store=store) as box:
        await box.entity(Ledger, "a").drop(1, 1, 2, 3)
        await box.entity(Ledger, "a").drop(2)
        await box.restart(after=60)
        await box.advance()
        assert await box.entity(Ledger, "a").audit() == (3, 2, [3])
    assert await entry_rows(store) == 1
