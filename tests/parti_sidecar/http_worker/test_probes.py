"""When an HTTP worker is probed, and for how long it may be silent. All tests use virtual time."""

import asyncio
import functools
from contextlib import asynccontextmanager

import pytest

from parti_shard.errors import Executed, Reason
from parti_shard.levels import SUSPECTS_LEVEL
from parti_sidecar.app_api.reply_stream import ReplyStream
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from tests.parti_operator.virtual_time import now_ms, run_virtual
from tests.parti_sidecar.http_rig import failure_of, running

pytestmark = pytest.mark.slow

HEALTH = {"worker_health_path": "/health"}
BREAKPOINT = {"worker_silence_ms": 3_600_000, "worker_timeout_ms": 3_600_000}  # of `parti dev`
STEP_MS, RENEWAL_MS, LEASE_MS = 100, 400, 2_000


def virtual(test):
    @functools.wraps(test)
    def run(**arguments):
        run_virtual(test(**arguments))

    return run


@asynccontextmanager
async def serving(**settings):
    """Yield a rig whose clock follows the event loop's, and whose lease is renewed as usual."""

    async def keep_time():
        offset_ms = now_ms() - rig.now_ms
        while True:
            for step in range(RENEWAL_MS // STEP_MS):
                rig.passes(now_ms() - offset_ms - rig.now_ms)
                if not step:
                    rig.lease(LEASE_MS)
                await asyncio.sleep(STEP_MS / 1000)

    async with running(**settings) as rig, asyncio.TaskGroup() as group:
        clock = group.create_task(keep_time())
        yield rig
        clock.cancel()


async def seconds_until(condition):
    began_ms = now_ms()
    async with asyncio.timeout(100):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(STEP_MS / 1000)
    return (now_ms() - began_ms) / 1000


async def until_dropped(rig):
    return await seconds_until(lambda: rig.router.stats.workers_lost)


@virtual
async def test_the_health_path_controls_attachment():
    async with serving(**HEALTH) as rig:
        rig.app.health = 500
        assert 15 <= await until_dropped(rig) < 16
        await asyncio.sleep(2)
        assert rig.router.stats.workers_attached == 1
        assert not rig.sidecar.worker_history.report().lost, "it has declared itself unhealthy"
        rig.app.health = 200
        await rig.attached(2)
        assert set(rig.app.probes) == {"GET /health"}


@virtual
async def test_the_readiness_path_is_a_health_path_that_may_redirect():
    async with serving(readiness_path="/ready") as rig:
        rig.app.health = 503
        await until_dropped(rig)
        rig.app.health = 302
        await rig.attached(2)
        assert set(rig.app.probes) == {"GET /ready"}


@virtual
async def test_a_health_path_wins_over_the_readiness_path_and_may_not_redirect():
    async with serving(worker_health_path="/up", readiness_path="/ready") as rig:
        rig.app.health = 302
        await until_dropped(rig)
        assert set(rig.app.probes) == {"GET /up"}


@pytest.mark.parametrize(
    ("settings", "tolerated_s"),
    [
        # The least that 0.15 tolerated: three probes, and without a path a request's timeout first.
        (HEALTH, 15),
        (HEALTH | {"worker_silence_ms": 2_000}, 15),
        (HEALTH | {"worker_timeout_ms": 2_000}, 6),
        (HEALTH | {"worker_timeout_ms": 40_000}, 15),
        ({}, 45),
        ({"worker_silence_ms": 2_000}, 45),
        ({"worker_timeout_ms": 2_000}, 8),
        ({"worker_timeout_ms": 10_000}, 25),
        ({"worker_timeout_ms": 40_000}, 55),
        (HEALTH | {"worker_silence_ms": 18_000}, 18),  # 0.15: 15
    ],
)
@virtual
async def test_an_unresponsive_worker_is_detached_until_it_responds(settings, tolerated_s):
    async with serving(**settings) as rig:
        rig.app.health = 0
        sent = rig.send(0)
        assert tolerated_s <= await until_dropped(rig) < tolerated_s + 1
        assert (await failure_of(sent))[:2] == (Reason.WORKER_LOST, Executed.UNKNOWN)
        history = rig.sidecar.worker_history.report()
        assert (history.lost, list(history.loading)) == (True, []), "the call is no load"
        await asyncio.sleep(1)
        assert rig.router.stats.workers_attached == 1
        rig.app.health = 200 if "worker_health_path" in settings else 501
        await rig.attached(2)
        assert set(rig.app.probes) == {"GET /health" if rig.app.health == 200 else "OPTIONS *"}


@pytest.mark.parametrize(
    ("settings", "blocked_s"), [(HEALTH, 12), (HEALTH, 14.9), ({}, 29), (HEALTH | BREAKPOINT, 40)]
)
@virtual
async def test_a_server_with_one_thread_may_block_again_and_again(settings, blocked_s):
    async with serving(**settings) as rig:
        rig.app.health = 0  # it never finds the time for a probe
        for _ in range(2):
            sent = rig.send(0)
            request = await rig.app.next()
            await asyncio.sleep(blocked_s)
            request.answer()
            assert await sent == Outcome(1, b"")
        assert bool(rig.app.probes) == bool(settings)
        assert not rig.router.stats.workers_lost


@virtual
async def test_a_server_with_one_thread_may_stream_for_longer_than_it_may_block():
    async with serving(**HEALTH) as rig:
        rig.app.health = 0
        with ReplyStream(rig.sends, SendRequest(0, b"", b"", 100_000)):
            writer = (await rig.app.next()).writer
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
            for _ in range(5):
                await asyncio.sleep(5)
                writer.write(b"data: x\n\n")
            assert not rig.router.stats.workers_lost


@pytest.mark.parametrize(("settings", "probes"), [(HEALTH, 3), ({}, 0), (BREAKPOINT, 0)])
@virtual
async def test_a_slow_request_causes_at_most_one_additional_probe(settings, probes):
    async with serving(**settings) as rig:
        rig.app.probes.clear()
        rig.send(0)
        await asyncio.sleep(12)
        assert len(rig.app.probes) == probes


@virtual
async def test_only_consecutive_probe_failures_count():
    async with serving(**HEALTH) as rig:
        for status in (500, 500, 200, 0, 500, 200, 500, 500):
            rig.app.health = status
            rig.app.probes.clear()
            await seconds_until(lambda: rig.app.probes)
        assert not rig.router.stats.workers_lost
        assert await until_dropped(rig) < 6


@virtual
async def test_a_worker_that_declares_itself_unhealthy_may_finish_its_requests():
    async with serving(**HEALTH) as rig:
        rig.app.health = 503
        rig.app.probes.clear()
        sent = rig.send(0)
        request = await rig.app.next()
        await seconds_until(lambda: len(rig.app.probes) == 3)
        await asyncio.sleep(4)
        request.answer()
        assert await sent == Outcome(1, b"")
        assert await until_dropped(rig) < 1


@virtual
async def test_the_partitions_of_a_frozen_server_are_released_when_it_is_dropped():
    async with serving(listens=False, **HEALTH) as rig:  # so that it never gets the long lease
        rig.sidecar.table.level = SUSPECTS_LEVEL
        await rig.app.listen()
        await rig.attached()
        rig.app.health = 0
        await until_dropped(rig)
        await asyncio.sleep(2 * STEP_MS / 1000)
        assert rig.sidecar.take_released() == [(0, 1), (1, 1)]


@pytest.mark.parametrize("has_exited", [False, True])
@virtual
async def test_partitions_wait_for_the_lease_unless_the_server_has_exited(has_exited):
    async with running(worker_timeout_ms=1_000, **HEALTH) as rig:
        rig.sidecar.table.level = SUSPECTS_LEVEL
        rig.lease(8_000)
        await rig.app.gets_nothing()  # the attachment takes the lease
        rig.app.health = 0
        if has_exited:
            await rig.app.aclose()
        await seconds_until(lambda: rig.passes(STEP_MS) or rig.router.stats.workers_lost)
        assert bool(rig.sidecar.take_released()) == has_exited
        rig.passes(8_000)
        assert bool(rig.sidecar.take_released()) != has_exited
