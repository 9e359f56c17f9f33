"""A backlog of tells drains in order, within its budget, and leaves room for calls."""

from __future__ import annotations

import asyncio
import random

import pytest
from msgspec import Raw

import parti
from parti.entities import _limits as limits
from parti.entities._model.wire import Plan, pack
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities._runtime.records import due_row
from parti.entities.stores import Page
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES
from tests.support.waiting import until

pytestmark = pytest.mark.slow
BEGUN: list[tuple[str, int]] = []
NOW_MS = 1_900_000_000_000


class Inbox(parti.Entity):
    async def take(self, number: int, body: str) -> None:
        BEGUN.append((self.key, number))
        if self.key.startswith("slow"):
            await GATES["slow"].pass_through()

    async def begun(self) -> int:
        return len(BEGUN)


@pytest.fixture
async def box(store):
    GATES.clear()
    BEGUN.clear()
    async with Sandbox(Inbox, store=store, partitions=1, clock=lambda: NOW_MS / 1000) as sandbox:
        yield sandbox
        GATES["slow"].open.set()


def plant(box, store, tells, *, late=True, per_ms=10**9):
    """Store a tell for each key and size. Late ones are from before the worker's start."""
    rows = []
    for number, (key, size) in enumerate(tells):
        at_ms = NOW_MS - 60_000 * late + number // per_ms
        plan = Plan("take", at_ms, [Raw(pack(number)), Raw(pack("x" * size))])
        rows.append(due_row(("Inbox", key, f"~{number:06}"), at_ms, pack(plan), 1))
    store.real._database.executemany(f"INSERT INTO parti_due VALUES ({','.join('?' * 8)})", rows)
    box.worker._calls.scheduler.rescan()


async def check_drained(box, tells):
    GATES["slow"].open.set()
    await until(lambda: box.worker.entity_counts.turns >= len(tells))
    expected = sorted((key, number) for number, (key, _) in enumerate(tells))
    assert sorted(BEGUN, key=lambda pair: pair[0]) == expected


@pytest.fixture(autouse=True)
def _no_rescans(monkeypatch):
    """A rescan would hide that a poll has missed rows."""
    monkeypatch.setattr(limits, "TIDY_EVERY_S", 600)


@pytest.mark.parametrize("seed", range(8))
async def test_a_backlog_stays_within_its_budget(box, store, monkeypatch, seed):
    """Slow entities fill the budget, and yet every other entity runs all its tells."""
    rng, budget, largest = random.Random(seed), 200_000, 10_000
    monkeypatch.setattr(limits, "DUE_BYTES_MAX", budget)
    monkeypatch.setattr(limits, "COMMIT_BYTES_TARGET", budget // 16)
    keys = [f"{speed}{n}" for speed in ("slow", "quick") for n in range(rng.randint(3, 8))]
    tells = [
        (key, 1 if n < seed * 2 else rng.randrange(largest)) for key in keys for n in range(60)
    ]
    if seed % 2:
        rng.shuffle(tells)
    queues, sizes = box.worker._calls.partitions.of(0).agenda.queues, []

    async def due(windows, now_ms):
        pages = await store.real.due(windows, now_ms)
        rows = {row[:3]: row for queue in queues.values() for row in queue.rows.values()}
        rows |= {row[:3]: row for page in pages for row in page.rows}
        sizes.append(sum(len(row.call) for row in rows.values()))
        return pages

    store.due = due
    plant(box, store, tells, per_ms=(1, 10**9)[seed // 2 % 2])
    await until(lambda: len(BEGUN) == sum(60 if "quick" in key else 1 for key in keys))
    await check_drained(box, tells)
    assert max(sizes) <= budget + len(keys) * largest


async def test_slow_tells_all_run_at_once_even_above_the_budget(box, store, monkeypatch):
    monkeypatch.setattr(limits, "DUE_BYTES_MAX", 10_000)
    monkeypatch.setattr(limits, "COMMIT_BYTES_TARGET", 2_000)
    plant(box, store, tells := [(f"slow{n}", 1_000) for n in range(90)] * 2)
    await until(lambda: len(BEGUN) == 90)
    await check_drained(box, tells)


async def test_few_tells_start_in_one_iteration_of_the_loop(box, store):
    keys = [str(n) for n in range(60)]
    await asyncio.gather(*(box.entity(Inbox, key).begun() for key in keys))
    plant(box, store, [(key, 1) for key in keys for _ in range(20)], late=False)
    while (before := len(BEGUN)) < 1_200:
        await asyncio.sleep(0)
        assert len(BEGUN) - before <= limits.DUE_STARTS_MAX


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize(("limit", "value"), [("ROWS", 10), ("BYTES", 10_000)])
async def test_tells_wait_for_a_slow_commit_but_calls_do_not(
    box, store, monkeypatch, limit, value, late
):
    monkeypatch.setattr(limits, f"DUE_UNSAVED_{limit}_MAX", value)
    monkeypatch.setattr(limits, "DUE_PACING_S_MAX", 600)
    keys = [str(n) for n in range(60)]
    await asyncio.gather(*(box.entity(Inbox, key).begun() for key in keys))
    commit = store.hold_call("commit")
    plant(box, store, [(key, 1_000) for key in keys], late=late)
    await until(lambda: box.sidecar.running_count == len(keys))
    call = asyncio.ensure_future(box.entity(Inbox, "live").take(0, ""))
    await until(lambda: ("live", 0) in BEGUN)
    unsaved = sum(bool(x.unsaved) for x in box.worker._calls.partitions.of(0).entities.values())
    commit.open.set()
    await call
    assert unsaved <= 11 + limits.DUE_STARTS_MAX
    await until(lambda: len(BEGUN) == len(keys) + 1)


async def test_tells_stop_waiting_for_a_commit_that_hangs(box, store, monkeypatch):
    monkeypatch.setattr(limits, "DUE_UNSAVED_ROWS_MAX", 1)
    monkeypatch.setattr(limits, "DUE_PACING_S_MAX", 0.01)
    commit = store.hold_call("commit")
    plant(box, store, [("a", 1)] * 5, late=False)
    await until(lambda: len(BEGUN) == 5)
    commit.open.set()
    assert not box.worker.entity_counts.store_failures


def test_backlogs_take_turns_in_polls_of_limited_size():
    agenda, room = Agenda(), Room(100, 256, backlog_polls=2)
    rows = [due_row(("K", key, str(n)), 1, b"", 1) for key in "abc" for n in range(8)]
    agenda.claim(*agenda.begin_polls(10, room), Page(rows, 2), room)
    for now_ms, expected in ((11, "ab"), (12, "ca")):
        polls = [poll for poll in agenda.begin_polls(now_ms, room) if poll.filter.only]
        assert [poll.filter.only[1] for poll in polls] == [*expected]
        for poll in polls:
            agenda.claim(poll, Page([], 2), room)


def test_a_queue_that_is_full_of_bytes_is_polled_again_when_half_is_free():
    agenda, room = Agenda(), Room(100, 256, bytes_per_queue=150)
    rows = [due_row(("K", "a", str(n)), 1, bytes(100), 1) for n in range(6)]
    (queue,) = agenda.claim(*agenda.begin_polls(10, room), Page(rows, None), room)
    assert [*queue.rows] == ["0", "1"]
    assert [poll.filter for poll in agenda.begin_polls(11, room)] == [(None, {("K", "a")})]
    agenda.changing(row[:3] for row in rows[:2])
    queue.recount()
    (poll,) = agenda.begin_polls(12, room)
    assert poll.bytes_max == 150
    agenda.claim(poll, Page(rows[2:], None), room)
    assert queue.size == 4, "a store that ignores the limit would have to read the rows again"


async def test_nothing_more_is_loaded_while_tells_wait_for_a_commit(box, store, monkeypatch):
    monkeypatch.setattr(limits, "DUE_UNSAVED_ROWS_MAX", 1)
    monkeypatch.setattr(limits, "DUE_PACING_S_MAX", 600)
    monkeypatch.setattr(limits, "COMMIT_BYTES_TARGET", 1)
    monkeypatch.setattr(limits, "POLL_PAUSE_S", 0)
    commit = store.hold_call("commit")
    plant(box, store, [("a", 1)])
    await commit.reached.wait()
    plant(box, store, [(str(n), 1) for n in range(50)])
    for _ in range(200):
        await asyncio.sleep(0)
    loaded = len(box.worker._calls.partitions.of(0).agenda.queues)
    commit.open.set()
    assert loaded < 10
    await until(lambda: len(BEGUN) == 51)
