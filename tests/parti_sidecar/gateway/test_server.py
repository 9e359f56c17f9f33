"""The health checks of the gateway's server."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.gateway import server


async def test_a_server_that_answers_no_check_is_unhealthy(monkeypatch) -> None:
    monkeypatch.setattr(server, "WATCH_S", 0)
    monkeypatch.setattr(server, "PROBE_TIMEOUT_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        config = SidecarConfig(data_dir=Path(), gateway_server_url=url, gateway_health_path="/up")
        reason = await asyncio.wait_for(server.LocalServer(config).wait_until_unhealthy(), 30)
    assert reason.startswith("3 health checks failed")
