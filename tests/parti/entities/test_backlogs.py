"""A slow entity keeps the order of its tells and does not hold up its neighbors."""

from __future__ import annotations

from asyncio import gather

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities.stores import Page
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import DATABASES
from tests.parti.entities.kinds import GATES, Log
from tests.support.waiting import until

LINES = [str(number) for number in range(600)]


class Sender(Log):
    async def flood(self, key: str) -> None:
        self.tell(Log.add_slowly, key, "g")
        for line in LINES:
            self.tell(Log.add, key, line)

    @parti.shared
    async def wait(self) -> None:
        await GATES["g"].pass_through()


@pytest.fixture
async def box(store):
    GATES.clear()
    async with Sandbox(Log, Sender, store=store, partitions=1, drain_timeout=5) as sandbox:
        yield sandbox


async def flood_and_check_neighbor(box):
    await box.entity(Sender, "s").flood("slöw")
    await GATES["g"].reached.wait()
    await box.entity(Log, "s").pass_on("neighbor")
    await until(lambda: box.worker.entity_counts.turns == 3)
    assert await box.entity(Log, "neighbor").read() == ["x"]
    assert box.sidecar.running_count <= 2, "one message carries all tells of an entity"
    GATES["g"].open.set()
    await box.worker.settle(90)
    assert await box.entity(Log, "slöw").read() == ["g", *LINES]


@pytest.mark.slow
@pytest.mark.parametrize("url", DATABASES, indirect=True)
async def test_a_backlog_keeps_its_order_and_hides_no_tell_of_a_neighbor(box, store):
    await flood_and_check_neighbor(box)
    # The search for failing rows has its own limit, and also reads rows that are not due yet.
    polls = [windows for windows, until_ms in store.calls["due"] if until_ms <= box._now_s * 1000]
    sizes = [window.rows_max for windows in polls for window in windows]
    assert max(sizes) <= limits.DUE_PER_ENTITY_MAX, "the store did not filter"


@pytest.mark.slow
async def test_tells_keep_their_order_when_their_messages_time_out(box, monkeypatch):
    monkeypatch.setattr(limits, "DUE_MESSAGE_TIMEOUT_S", 0.2)
    await box.entity(Sender, "s").flood("a")
    entities = box.worker._calls.partitions.of(0).entities
    await until(lambda: ("Log", "a") in entities and entities["Log", "a"].users > 1)
    monkeypatch.undo()
    GATES["g"].open.set()
    await box.worker.settle(90)
    assert await box.entity(Log, "a").read() == ["g", *LINES]


def test_a_poll_overlaps_the_last_one_to_find_tells_that_were_committed_late():
    agenda, room = Agenda(), Room(10, 10)
    (poll,) = agenda.begin_polls(50_000, room)
    agenda.claim(poll, Page([], None), room)
    agenda.expect(50_005)
    (poll,) = agenda.begin_polls(50_010, room)
    assert 0 < poll.from_ms < 50_000


async def test_a_burst_of_calls_to_a_quick_entity_keeps_its_order(box):
    await gather(*map(box.entity(Log, "a").add, LINES[:200]))
    assert await box.entity(Log, "a").read() == LINES[:200]


async def test_slow_shared_calls_of_one_entity_are_limited(box, monkeypatch):
    monkeypatch.setattr(limits, "SHARED_PER_ENTITY_MAX", 2)
    calls = gather(*(box.entity(Sender, "a").wait() for _ in range(3)))
    await until(lambda: box.worker.entity_counts.busy)
    assert await box.entity(Sender, "b").read() == []
    GATES["g"].open.set()
    await calls
