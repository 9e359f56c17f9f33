"""What the slots of plain generators count as a miss. `tests/overload` has whole workloads."""

import asyncio
from types import SimpleNamespace

import pytest

from parti._serving.threads import step_slots
from parti._serving.threads.step_slots import Steps, StepSlots
from tests.parti_operator.virtual_time import now_ms, run_virtual


@pytest.fixture
def slots(monkeypatch):
    monkeypatch.setattr(step_slots, "boottime_ms", now_ms)
    found = StepSlots(32)
    found.free_count = 1
    return found


async def call(slots, waits_s, works_s, stalls_s, *, is_complete, ending=False):
    """Run a call with a timeout of 10 s, and return whether the slots then know of a miss."""
    message = SimpleNamespace(deadline_ms=now_ms() + 10_000, _timeout_ms=10_000, ending=ending)
    await slots.acquire(0)
    asyncio.get_running_loop().call_later(waits_s, slots.release)
    steps = Steps(slots, message)
    assert await steps.acquire(is_first=True)
    await asyncio.sleep(works_s)
    steps.release()
    await asyncio.sleep(stalls_s)
    steps.end(is_complete=is_complete)
    return bool(slots.backlog.missed_ms)


@pytest.mark.parametrize(
    ("seconds", "is_complete", "is_miss"),
    [
        pytest.param((9, 1, 0), True, True, id="late"),
        pytest.param((8.5, 1, 0), True, False, id="just in time"),
        pytest.param((8.5, 1, 0), False, True, id="cancelled just before its deadline"),
        pytest.param((6, 1, 0), False, False, id="left by its reader"),
        pytest.param((1, 1, 8), False, False, id="stalled by its reader"),
        pytest.param((7, 3, 0), False, False, id="endless"),
    ],
)
def test_a_miss_is_a_call_that_waiting_has_made_late(slots, seconds, is_complete, is_miss):
    run_virtual(call(slots, 0, 1, 0, is_complete=True))
    run_virtual(call(slots, 0, 9, 0, is_complete=True, ending=True))
    assert run_virtual(call(slots, *seconds, is_complete=is_complete)) == is_miss
    assert not run_virtual(call(slots, 0, 1, 0, is_complete=True)), "a free slot ends the overload"


@pytest.mark.parametrize("is_granted", [False, True])
async def test_a_cancelled_wait_loses_no_slot(slots, is_granted):
    await slots.acquire(0)
    waiting = asyncio.create_task(slots.acquire(1))
    await asyncio.sleep(0)
    waiting.cancel()
    if not is_granted:
        await asyncio.wait([waiting])
    slots.release()
    await asyncio.wait([waiting])
    assert slots.free_count == 1
