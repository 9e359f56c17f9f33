"""The worker's option `threads`, and the warning that recommends it."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

import parti
from parti import _limits as limits
from parti._serving.threads import contention
from parti._values import boottime_ms
from tests.leases.forms import FORMS, Work, waits_for_threads


@pytest.mark.slow_cases
@pytest.mark.parametrize("form", [*filter(waits_for_threads, FORMS)])
@pytest.mark.parametrize(("threads", "at_once"), [(1, 1), (40, 40), (None, 32)])
async def test_so_many_handlers_run_at_once(sidecar, eventually, form, threads, at_once):
    work = Work()
    worker = parti.Worker(FORMS[form](work), sidecar.address, concurrency="free", threads=threads)
    async with worker, parti.Client(sidecar.address) as client:
        replies = asyncio.gather(*(client.send(key="k") for _ in range(at_once + 3)))
        pool = worker._threads
        try:
            await eventually(lambda: len(work.begun) == at_once)
            await eventually(lambda: pool._jobs.waiting_count + len(pool.slots._waiting) == 3)
            assert len(work.begun) == at_once
        finally:
            work.gate.set()
        await replies


@pytest.mark.parametrize(
    ("given", "error", "shown"),
    [
        (0, ValueError, "0"),
        (-1, ValueError, "-1"),
        (1.0, TypeError, "float"),
        ("2", TypeError, "str"),
        (True, TypeError, "True"),
    ],
)
def test_a_wrong_number_is_refused(given, error, shown):
    with pytest.raises(error, match=f"threads.*not {shown}"):
        parti.Worker(print, threads=given)


@pytest.mark.slow
@pytest.mark.parametrize("yields", [False, True])
@pytest.mark.parametrize(
    ("changed", "warnings"),
    [
        ({}, 1),
        ({"is_late": False}, 0),
        ({"process_share": 0.1}, 0),
        ({"loop_share": 0.9}, 0),
        ({"together": 1, "calls": 1}, 0),
        ({"together": 1, "threads": 1}, 0),
    ],
    ids=str,
)
async def test_one_warning_names_the_option_if_threads_compete_and_end_late(
    sidecar, eventually, monkeypatch, caplog, *, yields, changed, warnings
):
    usual = {"is_late": True, "process_share": 1, "loop_share": 0, "together": 2, "calls": 2}
    case = SimpleNamespace(**{"threads": None, **usual, **changed})
    barrier, checks, check = threading.Barrier(case.together), [], contention.ContentionWatch.check
    clocks = SimpleNamespace(
        process_time=lambda: case.process_share * checks[-1] / 1000,
        thread_time=lambda: case.loop_share * checks[-1] / 1000,
    )

    def recorded(watch, late_count, now_ms):
        checks.append(now_ms)
        check(watch, late_count, now_ms)

    monkeypatch.setattr(contention, "time", clocks)
    monkeypatch.setattr(contention.ContentionWatch, "check", recorded)
    monkeypatch.setattr(limits, "OVERDUE_MS", 50)
    monkeypatch.setattr(limits, "OVERDUE_THREADS_MAX", 0)
    first_ended = threading.Event()

    def function(message):
        barrier.wait(30)
        if message.payload != b"0":
            first_ended.wait(30)
        if case.is_late:
            message.deadline_ms = boottime_ms()

    def generator(message):
        function(message)
        yield from ()

    async def call(number):
        await client.send(key="k", payload=str(number))
        first_ended.set()

    handler = generator if yields else function
    worker = parti.Worker(handler, sidecar.address, concurrency="free", threads=case.threads)
    async with worker, parti.Client(sidecar.address) as client:
        for _ in range(3):
            first_ended.clear()
            await asyncio.gather(*map(call, range(case.calls)))
            checks.clear()
            await eventually(lambda: len(checks) > 1)
    assert caplog.text.count("threads=1") == warnings
