"""Supervision of tasks, the probe of the event loop, the clocks."""

import asyncio
import gc
import platform
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from parti_common import clocks
from parti_sidecar.metrics.loop_lag import LAG_WINDOW_PROBES, LoopLagProbe
from parti_sidecar.process.supervisor import Supervisor, TaskFailedError, run, settle_memory


async def fail(words: str) -> None:
    raise ValueError(words)


async def test_the_first_failure_is_the_reason() -> None:
    supervisor = Supervisor()
    supervisor.spawn(fail("first"), "one")
    supervisor.spawn(fail("second"), "two")
    with pytest.raises(TaskFailedError, match="task 'one' failed: ValueError: first") as caught:
        async with asyncio.timeout(5):
            await supervisor.failed
    assert isinstance(caught.value.__cause__, ValueError)


async def test_tasks_that_end_or_are_cancelled_are_no_failure() -> None:
    supervisor = Supervisor()
    ended = supervisor.spawn(asyncio.sleep(0), "ends")
    cancelled = supervisor.spawn(asyncio.sleep(1000), "cancelled")
    await ended
    await supervisor.cancel_all()
    assert cancelled.cancelled()
    assert not supervisor.failed.done()
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_fail_keeps_the_first_reason() -> None:
    supervisor = Supervisor()
    supervisor.fail(OSError("disk"))
    supervisor.fail(OSError("later"))
    with pytest.raises(OSError, match="disk"):
        await supervisor.failed


def test_the_probe_keeps_the_worst_of_its_window() -> None:
    probe = LoopLagProbe()
    probe.record(50.0)
    for _ in range(LAG_WINDOW_PROBES - 1):
        probe.record(1.0)
    assert (probe.worst_recent_ms, probe.last_ms) == (50.0, 1.0)
    probe.record(1.0)
    assert probe.worst_recent_ms == 1.0
    assert probe.lag_ms_total == 50.0 + LAG_WINDOW_PROBES


def test_the_probe_sees_a_blocked_loop() -> None:
    probe = LoopLagProbe()

    async def block() -> None:
        probing = asyncio.create_task(probe.run())
        await asyncio.sleep(0)
        time.sleep(0.2)  # noqa: ASYNC251 - blocking the loop is the point
        async with asyncio.timeout(5):
            while not probe.probes:  # noqa: ASYNC110 - until the probe has run
                await asyncio.sleep(0.01)
        probing.cancel()

    run(block())
    assert probe.worst_recent_ms > 50


@pytest.fixture
def _thresholds_restored() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.set_threshold(*thresholds)


@pytest.mark.usefixtures("_thresholds_restored")
def test_objects_from_start_up_are_frozen() -> None:
    early: list[object] = []
    settle_memory()
    assert not any(each is early for each in gc.get_objects())
    assert gc.get_threshold()[0] == 50_000


COPIES = """
import resource
from parti_sidecar.process.supervisor import settle_memory
settle_memory()
for _ in range(5):
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    copies = [bytes([number]) * (1 << 20) for number in range(6)]
    del copies
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators have other rules")
def test_the_copies_of_a_large_message_reuse_the_memory_of_the_last_one() -> None:
    page_faults = int(subprocess.check_output([sys.executable, "-c", COPIES], timeout=60))
    assert page_faults < 100


def test_the_lease_clock_counts_suspended_time_where_it_can() -> None:
    expected = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
    assert expected == clocks.LEASE_CLOCK_ID
    before = time.clock_gettime(expected) * 1000
    assert before - 1 <= clocks.lease_clock_ms() <= time.clock_gettime(expected) * 1000


def test_a_test_can_replace_the_sources_of_time_also_in_a_compiled_build(monkeypatch) -> None:
    monkeypatch.setattr(clocks, "lease_clock_ns", lambda: 7_000_000)
    monkeypatch.setattr(time, "time_ns", lambda: 9_000_000)
    assert (clocks.lease_clock_ms(), clocks.wall_clock_unix_ms()) == (7, 9)


def test_the_wall_clock_is_unix_time() -> None:
    assert abs(clocks.wall_clock_unix_ms() - time.time() * 1000) < 1000
