"""A worker's health checks: their outcomes, their pace, and that they run only on request."""

from __future__ import annotations

import asyncio
import threading

import numpy as np
import pytest

import parti
from parti._serving.health_checks import HealthChecks
from parti.entities.stores import store_at
from parti.feeds import Source
from parti.testing import FakeSidecar
from tests.manual.pages import ROOT, blocks
from tests.parti.value_rows import Unprintable
from tests.parti_operator.virtual_time import run_virtual
from tests.support.health_reports import asking_for_checks, next_report


class Reports(asyncio.Queue):
    def report_health(self, report):
        self.put_nowait(report)


async def reports_of(function, count, every_s=1.0, **others):
    checks, reports = HealthChecks(), Reports()
    checks.add_function(function)
    checks.by_name |= others
    reporting = asyncio.create_task(checks.keep_reporting(reports, every_s))
    try:
        return [await reports.get() for _ in range(count)]
    finally:
        reporting.cancel()
        checks.close()


@pytest.mark.parametrize("style", ["async", "plain", "lambda"])
@pytest.mark.parametrize(
    ("outcome", "problem"),
    [
        (None, ""),
        (True, ""),
        (False, "it returned False"),
        (np.float32(1) < 2, ""),
        (np.float32(1) > 2, "it returned False"),
        (np.zeros(2), ""),
        (0, ""),
        (TimeoutError(), "TimeoutError"),
        (LookupError(Unprintable()), "LookupError"),
        (OSError("postgresql://u:hunter2@db \ud800"), "OSError: postgresql://***@db ?"),
        (StopIteration(), "RuntimeError"),
    ],
)
async def test_a_check_fails_by_raising_or_by_returning_false(style, outcome, problem):
    def plain():
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def coroutine():
        return plain()

    function = {"async": coroutine, "plain": plain, "lambda": lambda: coroutine()}[style]  # noqa: PLW0108
    (report,) = await reports_of(function, 1, every_s=60)
    assert report.problem.startswith(problem)
    assert (bool(report.problem), report.check) == (bool(problem), "health check" * bool(problem))


def test_a_check_that_hangs_fails_each_second_and_is_started_again_after_ten():
    starts = []

    async def check():
        starts.append(asyncio.get_running_loop().time())
        await asyncio.sleep(3_600 if len(starts) == 1 else 0.25)

    reports = run_virtual(reports_of(check, 13))
    assert {each.problem for each in reports[:9]} == {"no answer in time"}
    assert [each.took_ms for each in reports[:9]] == [*range(1_000, 10_000, 1_000)]
    assert [(each.problem, each.took_ms) for each in reports[-2:]] == [("", 250)] * 2
    assert round(starts[1] - starts[0]) in (10, 11)
    assert round(starts[2] - starts[1], 3) == 1


async def reports_beside_blocking_handlers(check, count, blocked_s):
    """Return the problems and their total time, while each loop iteration takes `blocked_s`."""
    loop = asyncio.get_running_loop()

    def block():
        loop.skip(blocked_s)
        loop.call_soon(block)

    began_s = loop.time()
    loop.call_soon(block)
    reports = await reports_of(check, count)
    return [each.problem for each in reports], loop.time() - began_s


@pytest.mark.parametrize("blocked_s", [0.1, 1, 4.5])
@pytest.mark.parametrize("round_trips", [1, 30])
def test_a_check_that_only_waits_for_the_event_loop_passes(blocked_s, round_trips):
    async def check():
        for _ in range(round_trips):
            await asyncio.sleep(0.001)

    problems, _ = run_virtual(reports_beside_blocking_handlers(check, 3, blocked_s))
    assert problems == [""] * 3


@pytest.mark.parametrize(("blocked_s", "within_s"), [(0.002, 1.1), (1, 300)])
def test_a_check_that_hangs_also_fails_in_a_busy_event_loop(blocked_s, within_s):
    problems, took_s = run_virtual(
        reports_beside_blocking_handlers(asyncio.Event().wait, 1, blocked_s)
    )
    assert problems == ["no answer in time"]
    assert took_s < within_s


@pytest.mark.parametrize(("database_s", "named"), [(0, "health check"), (60, "database")])
def test_a_late_function_does_not_hide_another_failed_check(database_s, named):
    async def late():
        await asyncio.sleep(60)

    (report,) = run_virtual(reports_of(late, 1, database=lambda: asyncio.sleep(database_s)))
    assert report.check == named


@pytest.mark.parametrize("loop_turns", range(8))
def test_a_late_pass_is_reported_however_close_to_a_report_it_comes(loop_turns):
    async def check():
        await asyncio.sleep(2)
        for _ in range(loop_turns):
            await asyncio.sleep(0)

    assert "" in [each.problem for each in run_virtual(reports_of(check, 3))]


async def test_a_plain_check_that_hangs_never_runs_twice_and_cannot_delay_an_exit(monkeypatch):
    monkeypatch.setattr("parti._limits.HEALTH_CHECK_MS_MAX", 2)
    threads, release = [], threading.Event()

    def check():
        threads.append(threading.current_thread())
        release.wait(60)

    reports = await reports_of(check, 10, every_s=0.003)
    assert all("no answer" in each.problem for each in reports)
    release.set()
    assert [thread.daemon for thread in threads] in ([True], [])


def test_the_result_of_a_function_is_refused_as_a_check():
    with pytest.raises(TypeError, match="health_check"):
        parti.Worker(health_check=True)


class Counter(parti.Entity):
    async def get(self) -> int:
        return 0


class Quiet(Source):
    name, partitions = "quiet", 1

    async def read(self, _partition, _after):
        await asyncio.Event().wait()
        yield


class Unreachable(Quiet):
    async def open(self):
        raise ConnectionRefusedError("no route")

    async def check_broker(self):
        pass


async def handle(_message):
    pass


async def test_a_feed_is_checked_only_if_its_source_can_tell_and_fails_until_it_is_open():
    assert not parti.Worker(handle, sources=[Quiet()])._hello().checks_health
    async with asking_for_checks() as (sidecar, reports):
        worker = parti.Worker(handle, sidecar.address, sources=[Unreachable()])
        assert worker._hello().checks_health
        async with worker:
            assert "no route" in (await next_report(reports, "feed quiet")).problem


@pytest.mark.slow
async def test_the_database_of_entities_is_checked_beside_the_function(tmp_path):
    store, failing = store_at(f"sqlite:///{tmp_path}/x.db"), {}
    async with (
        asking_for_checks() as (sidecar, reports),
        parti.EntityWorker(
            Counter, store=store, address=sidecar.address, health_check=lambda: not failing
        ),
    ):
        await next_report(reports, "")
        await sidecar.wait_started()
        failing["function"] = True
        await next_report(reports, "health check")
        failing.clear()
        store._column = None
        assert "TypeError" in (await next_report(reports, "database")).problem
        del store._column


async def test_the_health_function_of_the_manual_follows_its_server(monkeypatch):
    code, *_ = blocks(ROOT / "docs/run/unhealthy-pods.md", "python")
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    monkeypatch.setenv("PRICES_HOST", "127.0.0.1")
    monkeypatch.setenv("PRICES_PORT", str(server.sockets[0].getsockname()[1]))
    workers = []
    monkeypatch.setattr(parti.Worker, "run_forever", lambda worker: workers.append(worker))  # noqa: PLW0108
    async with server, asking_for_checks() as (sidecar, reports):
        monkeypatch.setenv("PARTI_ADDRESS", sidecar.address)
        exec(code, {})
        async with workers[0]:
            await next_report(reports, "")
            server.close()
            assert "Refused" in (await next_report(reports, "health check")).problem


async def test_no_check_runs_unless_the_sidecar_asks():
    calls = []

    async def check():
        calls.append(1)

    async with (
        FakeSidecar() as sidecar,
        parti.Worker(handle, sidecar.address, health_check=check),
        parti.Client(sidecar.address) as client,
    ):
        await client.send(key="a", payload=b"")
    assert not calls
