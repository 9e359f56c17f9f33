"""Retries of the entity runtime and its callers back off, and show that they wait."""

from __future__ import annotations

import asyncio
import time
from itertools import product
from types import SimpleNamespace

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model import sending
from parti.entities._model.wire import Call
from parti.entities.stores import Fence
from parti_common.net.backoff import Schedule
from tests.parti.entities.kinds import Log
from tests.support.waiting import until


class Recorded(Schedule):
    """A schedule without pauses, which records the number of earlier failures for each."""

    def pause_s(self, failures: int) -> float:
        self.seen.append(failures)
        return 0


@pytest.mark.parametrize("method", ["commit", "due"])
async def test_the_pause_grows_while_the_database_fails(box, store, monkeypatch, method):
    schedule = Recorded(0, 0)
    schedule.seen = []
    monkeypatch.setattr(limits, "DATABASE_RETRIES", schedule)

    async def fail(_real):
        if len(schedule.seen) < 3:
            store.once[method] = fail
        raise ConnectionError

    store.once[method] = fail
    await box.entity(Log, "a").add_later("x", 0)
    await until(lambda: len(schedule.seen) == 4)
    assert schedule.seen == [0, 1, 2, 3]


async def test_a_partition_that_cannot_be_reloaded_is_logged(box, store, caplog):
    await box.entity(Log, "a").add()
    await store.real.take("fake", [Fence(4, parti.partition_of("a", 4), 99, 7)])
    turn = asyncio.ensure_future(box.entity(Log, "a").add())
    await until(lambda: "cannot reload partition" in caplog.text)
    turn.cancel()
    await asyncio.wait({turn})
    assert caplog.text.count("another worker has taken the partition under epoch 99") == 2
    assert not any(word in caplog.text for word in ("lost", "adopt", "reset"))


async def test_a_subscription_that_keeps_being_interrupted_is_logged(monkeypatch, caplog):
    async def confirmed_and_lost(*_):
        yield b""
        raise parti.UnknownOutcome("the worker died", parti.Reason.WORKER_LOST)

    monkeypatch.setattr(sending, "PAUSES", Schedule(1, 1))
    monkeypatch.setattr(sending.Caller, "_open", confirmed_and_lost)
    events = sending.Caller(transport=None, key="a", timeout_s=60, headers={}).subscribe(
        Call("Log.follow"), ""
    )
    reading = asyncio.ensure_future(anext(events))
    await until(lambda: "the worker died" in caplog.text or reading.done())
    assert reading.cancel()
    await asyncio.wait({reading})


@pytest.mark.parametrize("reason", [parti.Reason.DEADLINE_EXCEEDED, parti.Reason.CANCELLED])
@pytest.mark.parametrize(("lasts_s", "warnings"), [(5, 1), (3_600, 0)])
async def test_a_quiet_subscription_is_renewed_without_a_warning(
    monkeypatch, caplog, reason, lasts_s, warnings
):
    lasted_s = []

    async def quiet(*_):
        yield b""
        if len(lasted_s) < 24:
            lasted_s.append(lasts_s)
            raise parti.UnknownOutcome("its time is over, or its partition moves", reason)

    clock = SimpleNamespace(time=time.time, monotonic=lambda: sum(lasted_s))
    monkeypatch.setattr(sending, "time", clock)
    monkeypatch.setattr(sending, "PAUSES", Schedule(0, 0))
    monkeypatch.setattr(sending.Caller, "_open", quiet)
    events = sending.Caller(None, "a", 60, {}).subscribe(Call("Log.follow"), "")
    assert await anext(events, None) is None
    assert (len(lasted_s), len(caplog.records)) == (24, warnings)


# Whether the worker confirms the subscription, whether it dies, and after how many seconds.
CRASH, SLOW_CRASH, RARE_CRASH = (True, True, 1), (True, True, 590), (True, True, 610)
INSTANT_CRASH, MOVE = (False, True, 0), (True, False, 1)
CRASHES = (CRASH, SLOW_CRASH, INSTANT_CRASH)


@pytest.mark.parametrize(
    ("interruptions", "survives"),
    [
        *(([first, MOVE, RARE_CRASH, RARE_CRASH], True) for first in CRASHES),
        *(
            ([first, *[MOVE] * moves, second], False)
            for first, moves, second in product((*CRASHES, RARE_CRASH), (0, 2), CRASHES)
        ),
        ([MOVE] * 9, True),
    ],
)
async def test_only_a_second_crash_within_ten_minutes_ends_a_subscription(
    monkeypatch, interruptions, survives
):
    left, lasted_s = list(interruptions), []

    async def interrupted(*_):
        if left:
            error = parti.UnknownOutcome("lost", parti.Reason.WORKER_LOST)
            confirmed, error.worker_died, after_s = left.pop(0)
            if confirmed:
                yield b""
            lasted_s.append(after_s)
            raise error

    clock = SimpleNamespace(time=time.time, monotonic=lambda: sum(lasted_s))
    monkeypatch.setattr(sending, "time", clock)
    monkeypatch.setattr(sending, "PAUSES", Schedule(1, 1))
    monkeypatch.setattr(sending.Caller, "_open", interrupted)
    events = sending.Caller(None, "a", 60, {}).subscribe(Call("Log.follow"), "")
    if survives:
        assert await anext(events, None) is None
    else:
        with pytest.raises(parti.UnknownOutcome, match="two workers died"):
            await anext(events)
    assert not left
