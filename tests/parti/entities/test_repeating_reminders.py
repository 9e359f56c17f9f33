"""A repeating reminder that is set again keeps its time, and loses no run."""

import random
from datetime import UTC, datetime, timedelta

import pytest

import parti
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities._runtime.records import due_row
from parti.entities.stores import Page
from parti.entities.testing import Sandbox
from tests.parti_host.inspection_helpers import run
from tests.support.seeds import chosen_seeds

START = datetime(2030, 1, 1, tzinfo=UTC)
STEPS = (*["every"] * 6, *["cron"] * 3, "slower", "after", "at", "once", "cancel", "erase")
PERIODS = {"every": 60, "after": 60, "at": 60, "slower": 90, "cron": "cron", "once": None}


class Meter(parti.Entity):
    runs: list[tuple[int, int]] = []  # the argument and the missed ticks of each
    failures: int = 0

    async def change(self, steps: list[str], number: int = 0) -> None:
        for step in steps:
            if step == "cancel":
                self.cancel_reminder("bill")
            elif step == "erase":
                self.erase_entity()
            elif step == "fail":
                raise parti.EntityError
            else:
                when = {
                    "every": {"every": 60},
                    "slower": {"every": 90},
                    "after": {"every": 60, "after": 60},
                    "at": {"every": 60, "at": self.now + timedelta(seconds=60)},
                    "once": {"after": 60},
                    "cron": {"cron": "* * * * *", "timezone": "UTC"},
                }[step]
                self.remind(Meter.bill, number, name="bill", **when)

    async def bill(self, number: int) -> None:
        self.runs.append((number, self.missed_ticks))

    async def renew(self, number: int) -> None:
        self.runs.append((number, self.missed_ticks))
        self.remind(Meter.renew, number + 1, every=60)

    async def ensure(self) -> None:
        self.remind(Meter.flaky, "a", every=60)

    async def flaky(self, _text: str) -> None:
        self.failures = self.attempt - 1
        if self.attempt == 1:
            raise parti.RetryAfter(40)

    @parti.shared
    async def read(self) -> list[tuple[int, int]]:
        return self.runs

    @parti.shared
    async def failed(self) -> int:
        return self.failures


class Model:
    def __init__(self):
        self.now, self.due, self.period, self.number, self.runs = 0, None, None, 0, []

    def change(self, steps, number):
        for step in [] if "fail" in steps else steps:
            if step in ("cancel", "erase"):
                self.due, self.runs = None, [] if step == "erase" else self.runs
                continue
            period, self.number = PERIODS[step], number
            if self.due is None or period != self.period or step in ("after", "at", "once"):
                delay = 60 - self.now % 60 if step == "cron" else period or 60
                self.due, self.period = self.now + delay, period

    def advance(self, span):
        self.now += span
        if self.due is not None and self.due <= self.now:
            period = 60 if self.period == "cron" else self.period
            missed = (self.now - self.due) // period if period else 0
            self.runs.append((self.number, missed))
            self.due = self.due + (missed + 1) * period if period else None


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=30))
async def test_the_runs_are_those_of_a_model(seed, store):
    rng, model, steps = random.Random(seed), Model(), ["every"]
    async with Sandbox(Meter, store=store, now=START, partitions=1) as box:
        meter = box.entity(Meter, "a")
        for _ in range(60):
            if rng.random() < 0.4:
                steps = rng.choices((*STEPS, "fail"), k=rng.choice((1, 1, 2, 3)))
            model.change(steps, number := rng.choice((0, 0, 1)))
            try:
                await meter.change(steps, number)
            except parti.EntityError:
                assert "fail" in steps
            if rng.random() < 0.1:
                await box.move("a")
            model.advance(span := rng.choice((0, 10, 25, 45, 130)))
            await box.advance(span)
            assert await meter.read() == model.runs, f"PARTI_SEED={seed}"


@pytest.mark.parametrize("step", ["every", "cron"])
@pytest.mark.parametrize("number", [0, 1])
async def test_a_tick_that_is_due_stays_due(step, number):
    now = [START.timestamp()]
    async with Sandbox(Meter, clock=lambda: now[0], partitions=1) as box:
        meter = box.entity(Meter, "a")
        await meter.change([step])
        now[0] += 61
        await meter.change([step], number)
        await box.advance()
        assert [missed for _, missed in await meter.read()] == [0]


async def test_setting_it_again_needs_no_query_and_no_write(store):
    async with Sandbox(Meter, store=store, partitions=1) as box:
        await box.entity(Meter, "a").ensure()
        await box.move("a")
        await box.entity(Meter, "a").ensure()
        queries = len(store.calls["spans"])
        await box.entity(Meter, "a").ensure()
        assert len(store.calls["spans"]) == queries > 0
    assert sum(len(one.due) for (writes,) in store.calls["commit"] for one in writes) == 1


async def test_a_tick_that_sets_itself_again_does_not_drift():
    async with Sandbox(Meter, partitions=1) as box:
        await box.entity(Meter, "a").renew(0)
        await box.advance(70)
        await box.advance(50)
        assert await box.entity(Meter, "a").read() == [(0, 0), (1, 0), (2, 0)]


async def test_a_failing_tick_keeps_its_retry():
    async with Sandbox(Meter, partitions=1) as box:
        for span in (60, 20, 20):
            await box.entity(Meter, "a").ensure()
            await box.advance(span)
        assert await box.entity(Meter, "a").failed() == 1


async def test_a_reminder_that_a_repair_has_cancelled_can_be_set_again(monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Meter, partitions=1) as box:
        await box.entity(Meter, "a").change(["every"])
        assert not (await run(box, "cancel-reminder", "Meter", "a", "bill")).stderr
        await box.advance(30)
        await box.entity(Meter, "a").change(["every"])
        await box.advance(59)
        assert await box.entity(Meter, "a").read() == []
        await box.advance(1)
        assert await box.entity(Meter, "a").read() == [(0, 0)]


@pytest.mark.parametrize("is_queued", [False, True])
@pytest.mark.parametrize("at_ms", [5, 65])
def test_a_revised_reminder_takes_the_place_of_a_row_with_its_time(is_queued, at_ms):
    agenda, old, room = Agenda(), due_row(("K", "a", "n"), 5, b"old", 1), Room(10, 10)
    new = old._replace(at_ms=at_ms, call=b"new")
    (poll,) = agenda.begin_polls(5, room)
    if is_queued:
        agenda.claim(poll, Page([old], None), room)
    agenda.changing([old[:3]], [new])
    if not is_queued:
        agenda.claim(poll, Page([old], None), room)
    assert [row for x in agenda.queues.values() for row in x.rows.values()] == [new] * (at_ms == 5)
    agenda.changing([old[:3]])
    assert not agenda.claim(poll, Page([old], None), room)
