"""Attaching and detaching an HTTP worker by its health, and reuse of connections."""

from collections import Counter
from pathlib import Path
from unittest.mock import Mock

import pytest

from parti_http1_client.connection import Response
from parti_http1_client.health import HealthCheck
from parti_shard.errors import Executed, Reason
from parti_sidecar.app_api.unary_values import Outcome
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_worker import bridge
from parti_sidecar.http_worker.attachment import FINISH_MS
from tests.parti_sidecar.http_rig import failure_of, running
from tests.support.waiting import until

SILENT, HEALTHY = Response(), Response()
HEALTHY.status = 200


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
        await rig.app.aclose()
        await until(lambda: rig.router.stats.workers_lost)
        rig.passes(rig.sidecar.limits.worker_grace_ms)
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


async def test_the_health_path_controls_attachment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bridge, "PROBE_S_MAX", 0.2)
    async with running(worker_health_path="/healthz") as rig:
        rig.app.health = 500
        await until(lambda: rig.router.stats.workers_lost)
        asked = len(rig.app.probes)
        await until(lambda: len(rig.app.probes) > asked + 1)
        assert rig.router.stats.workers_attached == 1
        assert not rig.sidecar.worker_history.report().lost, "it has declared itself unhealthy"
        rig.app.health = 200
        await rig.attached(2)
        assert set(rig.app.probes) == {"GET /healthz"}


async def test_the_readiness_path_is_a_health_path_that_may_redirect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bridge, "PROBE_S_MAX", 0.2)
    async with running(readiness_path="/ready") as rig:
        rig.app.health = 503
        await until(lambda: rig.router.stats.workers_lost)
        rig.app.health = 302
        await rig.attached(2)
        assert set(rig.app.probes) == {"GET /ready"}


async def test_a_health_path_wins_over_the_readiness_path_and_may_not_redirect(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bridge, "PROBE_S_MAX", 0.2)
    async with running(worker_health_path="/up", readiness_path="/ready") as rig:
        rig.app.health = 302
        await until(lambda: rig.router.stats.workers_lost)
        assert set(rig.app.probes) == {"GET /up"}


async def test_an_unresponsive_worker_is_detached_until_it_responds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bridge, "PROBE_S_MAX", 0.2)
    async with running() as rig:
        rig.app.health = 0
        rig.send(0)
        await rig.app.next()
        rig.passes(30_000)
        await until(lambda: len(rig.app.probes) > bridge.FAILURES_MAX + 1)
        assert (rig.router.stats.workers_lost, rig.router.stats.workers_attached) == (1, 1)
        history = rig.sidecar.worker_history.report()
        assert (history.lost, list(history.loading)) == (True, []), "the call is no load"
        rig.app.health = 501
        await rig.attached(2)
        assert set(rig.app.probes) == {"OPTIONS *"}


@pytest.mark.parametrize("has_exited", [False, True])
async def test_partitions_wait_for_the_lease_unless_the_server_has_exited(monkeypatch, has_exited):
    monkeypatch.setattr(bridge, "PROBE_S_MAX", 60 if has_exited else 0.05)
    async with running(worker_health_path="/health") as rig:
        grace_ms = rig.sidecar.limits.worker_grace_ms
        rig.lease(grace_ms + 700)
        rig.app.health = 0
        if has_exited:
            await rig.app.aclose()
        await until(lambda: rig.router.stats.workers_lost)
        rig.passes(grace_ms)
        assert rig.router.worker_ready != has_exited
        rig.passes(700)
        assert rig.sidecar.take_released() == [(0, 1), (1, 1)]


async def test_only_consecutive_probe_failures_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """None stands for a probe that is not answered while messages are."""
    script = [SILENT, SILENT, HEALTHY, SILENT, SILENT, None, SILENT, SILENT, SILENT]
    attachment = Mock()

    async def probe(_check: HealthCheck, *, asks: bool) -> Response:
        assert asks
        answer = script.pop(0)
        attachment.pool.answered_ms = int(answer is None)
        return answer or SILENT

    monkeypatch.setattr(bridge, "PROBE_S_MAX", 0)
    monkeypatch.setattr(HealthCheck, "probe", probe)
    config = SidecarConfig(data_dir=Path(), worker_url="unix:unused", worker_health_path="/")
    await bridge.Bridge(config, Mock(now_ms=lambda: 0), Counter(), Mock())._watch(attachment)
    assert script == []
    attachment.leave.assert_called_once()


async def test_only_a_broken_connection_counts_as_a_death_of_the_worker() -> None:
    async with running() as rig:
        sent = rig.send(0)
        (await rig.app.next()).answer(502)
        assert not (await sent).worker_died
        rig.passes(200)  # the origin pauses after a lost worker
        sent = rig.send(0)
        (await rig.app.next()).writer.close()
        assert (await sent).worker_died
