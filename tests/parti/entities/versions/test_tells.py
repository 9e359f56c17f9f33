"""Reminders and tells that need a higher version wait for it, and keep their order."""

from __future__ import annotations

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities._runtime.records import due_row
from parti.entities.stores import Page
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import DATABASES
from tests.parti.entities.kinds import Log
from tests.parti.entities.versions.two_sources import both
from tests.support.waiting import until

OLD, NEW = both("""
@dataclass
class Position:
    <mile~marker>: int = 0
@dataclass
class Stop:
    <~mile: int = -1>
    name: str = ""
class Account:
    seen: list[int] = []
    async def moved(self, to: Position) -> None:
        self.seen.append(to.<mile~marker>)
    async def stopped(self, at: Stop) -> None:
        self.seen.append(<-1~at.mile>)
    async def passed(self, mile: int) -> None:
        self.seen.append(mile)
    <~async def parked(self, mile: int): self.seen.append(mile)>
""")
FUNCTION = """
@parti.converts(Account)
def position(old: v1.Position, new: Position):
    new.marker = old.mile
"""
PLANNED = []


class Sender(parti.Entity):
    async def send(self) -> None:
        for tell in PLANNED:
            self.tell(*tell)


async def send(box, *tells):
    PLANNED[:] = tells
    await box.entity(Sender, "s").send()


@pytest.fixture
def old(release):
    return release(OLD)


@pytest.fixture
def new(release, old):
    return release(NEW, FUNCTION, previous=OLD)


@pytest.mark.slow
@pytest.mark.parametrize("url", DATABASES, indirect=True)
async def test_tells_wait_through_moves_without_failing_or_hiding_others(old, new, store, caplog):
    count = limits.DUE_PER_ENTITY_MAX + 20
    async with Sandbox(Sender, Log, old, store=store, partitions=1) as box:
        await send(box, (new.moved, "a", {"marker": 0}))
        await box.advance(1)
        await send(box, *((old.passed, "a", mile) for mile in range(1, count)), (Log.add, "b"))
        for _ in range(3):  # each owner counts the attempts of the rows that it finds overdue
            await box.advance(limits.DUE_WAITING_MS / 1000)
            assert box.worker._calls.scheduler.late_ms() >= limits.DUE_WAITING_MS
            assert await box.entity(Log, "b").read() == ["x"]
            assert not box.worker.entity_counts.due_failures
            await box.restart(after=1)
        assert "Account 'a' wait for newer code" in caplog.text
        await box.restart(Sender, Log, new)
        await box.advance()
        assert await box.entity(new, "a").show("seen") == repr([*range(count)])


@pytest.mark.slow_cases
@pytest.mark.parametrize(("method", "argument"), [("stopped", {"mile": 0}), ("parked", 0)])
async def test_a_tell_waits_for_an_added_field_or_method(old, new, method, argument):
    async with Sandbox(Sender, old) as box:
        await send(box, (getattr(new, method), "a", argument), (new.passed, "a", 1))
        await send(box, (new.passed, "unchanged", 1))
        await box.advance()
        assert await box.entity(old, "unchanged").show("seen") == "[1]"
        await box.restart(Sender, new)
        await box.advance()
        assert await box.entity(new, "a").show("seen") == "[0, 1]"


@pytest.mark.slow
async def test_tells_to_an_entity_that_a_higher_version_has_saved_keep_their_order(old, new):
    async with Sandbox(Sender, new) as box:
        await box.entity(new, "a").passed(0)
        await box.restart(Sender, old)
        for mile in range(1, 6):
            await send(box, (old.passed, "a", mile))
            await box.advance(1)
        await box.restart(Sender, new)
        await box.advance()
        assert await box.entity(new, "a").show("seen") == repr([*range(6)])


async def test_the_rows_behind_a_tell_that_is_erased_run_again(old, new):
    async with Sandbox(Sender, old) as box:
        await send(box, (new.parked, "a", 0))
        await box.advance()
        await box.entity(old, "a").run("self.erase_entity()")
        await send(box, (old.passed, "a", 1))
        await box.advance(limits.DUE_WAITING_MS / 1000)
        assert await box.entity(old, "a").show("seen") == "[1]"


@pytest.mark.slow
async def test_tells_above_the_limit_keep_their_order(old, new, monkeypatch):
    monkeypatch.setattr(limits, "DUE_WAITING_PER_PARTITION_MAX", 2)
    async with Sandbox(Sender, old, partitions=1) as box:
        await send(
            box, *((x, key, n) for key in "abc" for n, x in enumerate((new.parked, old.passed)))
        )
        agenda = box.worker._calls.partitions.of(0).agenda
        await until(lambda: len(agenda.runnable(0).skipped) == 2 and len(agenda.queues) == 1)
        await box.restart(Sender, new)
        await box.advance()
        for key in "abc":
            assert await box.entity(new, key).show("seen") == "[0, 1]"


def test_a_poll_that_began_before_a_wait_lets_no_later_tell_overtake():
    agenda, room = Agenda(), Room(10, 10)
    first, second = (due_row(("K", "a", f"~{at_ms}"), at_ms, b"", 1) for at_ms in (5, 5_000))
    (queue,) = agenda.claim(*agenda.begin_polls(4_000, room), Page([first], 5_000), room)
    (poll,) = agenda.begin_polls(5_000, room)
    agenda.wait(queue, 5_000)
    assert agenda.claim(poll, Page([second], None), room) == []
    agenda.between_polls()
    agenda.end_waits(now_ms := 5_000 + limits.DUE_WAITING_MS)
    (poll,) = agenda.begin_polls(now_ms, room)
    assert poll.from_ms <= first.at_ms
    assert poll.filter.accepts(queue.entity)


@pytest.mark.slow
@pytest.mark.parametrize("url", DATABASES, indirect=True)
async def test_more_entities_wait_than_can_run_and_delay_no_other(old, new, store):
    keys = [str(number) for number in range(2 * limits.DUE_ENTITIES_PER_PARTITION_MAX)]
    async with Sandbox(Sender, Log, old, store=store, partitions=1) as box:
        await send(box, *((new.parked, key, 0) for key in keys), (Log.add, "b"))
        await box.advance()
        assert await box.entity(Log, "b").read() == ["x"]
        await box.restart(Sender, new)
        await box.advance()
        assert box.worker.entity_counts.turns == len(keys)
