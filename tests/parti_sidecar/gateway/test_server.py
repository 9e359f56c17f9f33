"""The health checks and hooks of the gateway's server."""

import asyncio
import socket
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from parti_http1_client.connection import Response
from parti_http1_client.dialling import Endpoint
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.gateway import server
from parti_sidecar.gateway.grpc_health import GrpcHealthCheck
from tests.parti_operator.virtual_time import run_virtual


async def test_a_server_that_answers_no_check_is_unhealthy(monkeypatch) -> None:
    monkeypatch.setattr(server, "WATCH_S", 0)
    monkeypatch.setattr(server, "PROBE_TIMEOUT_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        config = SidecarConfig(data_dir=Path(), gateway_server_url=url, gateway_health_path="/up")
        reason = await asyncio.wait_for(server.LocalServer(config).wait_until_unhealthy(), 30)
    assert reason.startswith("3 health checks failed")


def test_a_hook_of_a_busy_server_backs_off_until_its_timeout(monkeypatch) -> None:
    busy = Response()
    busy.status = 503
    monkeypatch.setattr(server, "fetch", fetch := AsyncMock(return_value=busy))
    url = "http://127.0.0.1:1"
    config = SidecarConfig(data_dir=Path(), gateway_server_url=url, worker_timeout_ms=30_000)
    assert run_virtual(server.LocalServer(config).call_hook(b"PUT", lambda: True))[0] == "HTTP 503"
    assert 30 <= fetch.call_count <= 65


@pytest.mark.parametrize(("status", "checks"), [(0, 13), (500, 3)], ids=["timeout", "error"])
def test_a_timeout_does_not_count_while_the_server_answers_clients(status, checks) -> None:
    url, failed = "http://127.0.0.1:1", Response()
    failed.status, failed.error = status, None if status else TimeoutError()
    config = SidecarConfig(data_dir=Path(), gateway_server_url=url, gateway_health_path="/up")
    local = server.LocalServer(config)

    def probe():
        local.has_answered |= local.health.probe.call_count <= 10
        return failed

    local.health.probe = AsyncMock(side_effect=probe)
    run_virtual(local.wait_until_unhealthy())
    assert (local.health.probe.call_count, local.declines) == (checks, bool(status))


async def test_a_grpc_check_without_an_answer_counts_as_a_timeout() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        path = "/grpc.health.v1.Health/Check"
        check = GrpcHealthCheck(Endpoint(*silent.getsockname()), path, 0.2, "", "")
        assert isinstance((await check.probe()).error, TimeoutError)
