"""Reminders and tells: periods, failures, and how an owner learns of new ones."""

from __future__ import annotations

import uuid
from asyncio import CancelledError, gather
from datetime import timedelta

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities._runtime.records import due_row
from parti.entities.stores import Page
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Diary, Log, lines_of
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until


class Ticker(Log):
    failure: str = ""

    async def begin(self, failure: str = "") -> None:
        self.failure = failure
        self.remind(Ticker.tick, at=self.now + timedelta(seconds=60), every=60)

    async def repair(self) -> None:
        self.failure = ""

    async def tick(self) -> None:
        await self.add(f"missed {self.missed_ticks}")
        if self.failure == "cancelled":
            raise CancelledError  # as if it awaited a cancelled task
        if self.failure:
            await self.fail(declared=self.failure == "declared")


async def test_missed_ticks_run_once_and_the_schedule_stays() -> None:
    async with Sandbox(Ticker) as box:
        ticker = box.entity(Ticker, "a")
        await ticker.begin()
        await box.restart(after=60_030)
        await box.advance(29)
        assert await ticker.read() == ["missed 999"]
        await box.advance(1)
        assert await ticker.read() == ["missed 999", "missed 0"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("failure", ["bug", "cancelled", "declared"])
async def test_a_tick_that_raises_is_retried(failure: str) -> None:
    async with Sandbox(Ticker) as box:
        ticker = box.entity(Ticker, "a")
        await ticker.begin(failure)
        for span in (60, 1, 1):
            await box.advance(span)
        assert box.worker.entity_counts.due_failures == 2
        await ticker.repair()
        await box.advance(1)
        assert len(await ticker.read()) == 1
        await box.advance(57)
        assert len(await ticker.read()) == 2


@pytest.mark.slow
async def test_a_tell_waits_for_code_that_knows_its_kind() -> None:
    async with Sandbox(Diary) as box:
        await box.entity(Diary, "a").pass_on("b")
        await box.advance()
        await box.restart(Diary, Log)
        await box.advance(1)
        assert await lines_of(box, ["b"]) == [["x"]]


async def test_an_inherited_method_is_sent_to_the_class_that_was_named(box: Sandbox) -> None:
    await box.entity(Diary, "a").copy_to("b")
    await box.advance()
    assert await gather(box.entity(Diary, "b").read(), box.entity(Log, "b").read()) == [
        ["copy"],
        [],
    ]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("hints", "rescan_s"), [(100, 3600), (0, 0.01)])
async def test_a_hint_or_the_next_rescan_finds_a_tell(
    monkeypatch: pytest.MonkeyPatch, hints: int, rescan_s: float
) -> None:
    monkeypatch.setattr(limits, "HINTS_MAX", hints)
    monkeypatch.setattr(limits, "TIDY_EVERY_S", rescan_s)
    async with Sandbox(Log) as box:
        for key in "abcdefgh":
            await box.entity(Log, "a").pass_on(key)
        await until(lambda: box.worker.entity_counts.turns == 16)


@pytest.mark.slow
async def test_a_bug_in_a_store_stops_the_worker(box: Sandbox, store: Tapped) -> None:
    async def nonsense(_: object) -> list[Page]:
        return []

    store.once["due"] = nonsense
    box.worker._calls.scheduler.rescan()
    await until(lambda: not box.worker.partitions)
    with pytest.raises(ValueError, match="shorter"):
        await box.worker.stop()


def test_a_row_is_not_claimed_from_a_poll_that_began_before_its_change_was_saved() -> None:
    agenda, row, room = Agenda(), due_row(("K", "a", "n"), 5, b"", 1), Room(10, 10)
    page = Page([row], 9)
    (poll,) = agenda.begin_polls(5, room)
    (queue,) = agenda.claim(poll, page, room)
    assert queue.rows == {"n": row}
    agenda.changing([row[:3]])
    agenda.saved()
    assert agenda.claim(poll, page, room) == []
    assert not queue.rows
    agenda.between_polls()
    assert agenda.next_poll_ms(room) == 9
    (poll,) = agenda.begin_polls(9, Room(1, 10))
    assert agenda.claim(poll, page, room)
    assert agenda.next_poll_ms(room) == 5, "a full page may have left rows of the same time"


async def test_a_reminder_is_reported_from_its_third_failure_until_it_succeeds() -> None:
    async with Sandbox(Ticker) as box:
        ticker, reported = box.entity(Ticker, "a"), []
        await ticker.begin("bug")
        for span in (60, 1, 2, 4):
            await box.advance(span)
            reported.append(box.worker._calls.scheduler.failing())
        assert reported == [{}, {}, {"Ticker": 1}, {"Ticker": 1}]
        await ticker.repair()
        await box.advance(8)
        assert box.worker._calls.scheduler.failing() == {}


class Membership(parti.Entity):
    id: uuid.UUID = parti.field(uuid.uuid4)
    renewals: int = 0

    async def leave(self) -> None:
        self.delete_state()
        self.remind(Membership.renew, after=60)

    async def renew(self) -> None:
        self.renewals += self.key == "changes"
        if self.key == "tells":
            self.tell(Membership.leave, str(self.id))


async def test_a_reminder_revives_a_deleted_entity_only_if_its_state_matters(store):
    async with Sandbox(Membership, store=store) as box:
        for key in ("idle", "changes", "tells"):
            await box.entity(Membership, key).leave()
        await box.advance(61)
        assert await store.keys("Membership") == ["changes", "tells"]
