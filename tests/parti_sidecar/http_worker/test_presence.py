"""Attaching an HTTP worker that listens, detaching one that exits, and reuse of connections."""

from pathlib import Path

import pytest

from parti_shard.errors import Executed, Reason
from parti_shard.levels import SUSPECTS_LEVEL
from parti_sidecar.app_api.unary_values import Outcome
from parti_sidecar.http_worker.attachment import FINISH_MS
from tests.parti_sidecar.http_rig import failure_of, running
from tests.support.waiting import until


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_messages_may_be_sent_before_the_application_listens(host: str) -> None:
    async with running(listens=False) as rig:
        sent = rig.send(0, b"early")
        await rig.app.gets_nothing()
        assert not rig.router.worker_ready
        await rig.app.listen(host)
        await rig.attached()
        rig.passes(200)
        (await rig.app.next()).answer()
        assert await sent == Outcome(1, b"early")
        assert rig.app.probes == []


async def test_the_worker_may_listen_on_a_unix_socket(tmp_path: Path) -> None:
    async with running(listens=False, worker_url=f"unix:{tmp_path}/s:/in") as rig:
        await rig.app.listen(f"{tmp_path}/s")
        await rig.attached()
        rig.send(0)
        assert (await rig.app.next()).line == "POST /in"


async def test_the_workers_exit_is_detected_without_traffic() -> None:
    async with running() as rig:
        rig.sidecar.table.level = SUSPECTS_LEVEL
        await rig.app.aclose()
        await until(lambda: rig.router.stats.workers_lost)
        assert rig.sidecar.take_released() == [(0, 1), (1, 1)]


@pytest.mark.parametrize("draining", [False, True])
async def test_an_exit_is_no_loss_while_the_member_drains(draining) -> None:
    async with running() as rig:
        rig.sidecar.member.draining = draining
        await rig.app.aclose()
        await until(lambda: rig.sidecar.worker_history.report().left_unix_ms)
        assert rig.sidecar.worker_history.report().lost != draining


async def test_a_load_that_breaks_off_is_reported_although_the_worker_stays() -> None:
    async with running(worker_partitions_path="/partitions") as rig:
        loads = [await rig.app.next(), await rig.app.next()]
        next(each for each in loads if each.line == "PUT /partitions/1").writer.transport.abort()
        await until(lambda: rig.sidecar.worker_history.report().lost_unix_ms)
        history = rig.sidecar.worker_history.report()
        assert (history.lost, list(history.loading)) == (False, [1])


async def test_a_server_that_shuts_down_has_some_time_to_answer() -> None:
    async with running(3, worker_timeout_ms=3_600_000) as rig:
        sent = rig.send(0)
        request = await rig.app.next()
        hanging = rig.send(1)
        await rig.app.next()
        await rig.app.stop_listening()
        rig.passes(1_000)
        not_begun = rig.send(2)
        await rig.app.gets_nothing()
        request.answer()
        assert await sent == Outcome(1, b"")
        while not hanging.done():
            rig.passes(FINISH_MS // 2)
            await rig.app.gets_nothing()
        assert (await failure_of(hanging))[:2] == (Reason.WORKER_LOST, Executed.UNKNOWN)
        assert not not_begun.done()


async def test_a_connection_near_the_servers_idle_limit_is_not_reused() -> None:
    async with running(worker_concurrency=1) as rig:
        used = []
        for idle_ms in (0, 400, 1_000):
            rig.passes(idle_ms)
            sent = rig.send(0)
            request = await rig.app.next()
            request.answer()
            await sent
            used.append(request.writer)
        assert used[0] is used[1] is not used[2]
        request.answer(408)  # an unsolicited response
        await until(request.writer.is_closing)


async def test_only_a_broken_connection_counts_as_a_death_of_the_worker() -> None:
    async with running() as rig:
        sent = rig.send(0)
        (await rig.app.next()).answer(502)
        assert not (await sent).worker_died
        rig.passes(200)  # the origin pauses after a lost worker
        sent = rig.send(0)
        (await rig.app.next()).writer.close()
        assert (await sent).worker_died
