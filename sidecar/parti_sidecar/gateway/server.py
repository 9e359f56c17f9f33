"""The sidecar's own requests to the gateway's server: health checks and the partitions' hooks."""

import asyncio
from collections.abc import Callable
from typing import Final

from parti_common.formats.gateway_routes import GRPC_HEALTH_PATH, GatewayProtocol
from parti_common.net.backoff import Backoff, Schedule
from parti_http1_client.connection import fetch
from parti_http1_client.dialling import NOT_LISTENING
from parti_http1_client.health import FAILURES_MAX, POLL_S, HealthCheck
from parti_server.worker_url import worker_endpoint
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.gateway.grpc_health import GrpcHealthCheck
from parti_sidecar.http_worker.answers import Verdict, verdict_of

WATCH_S: Final = 1.0
PROBE_TIMEOUT_S: Final = 5.0
HOOKS_MAX: Final = 16  # at once
HOOK_RETRIES: Final = Schedule(100, 1_000)  # while the server is busy


class LocalServer:
    """The server beside this sidecar."""

    def __init__(self, config: SidecarConfig) -> None:
        self.endpoint = worker_endpoint(config.gateway_server_url)
        self.has_answered = False  # a client, since the latest health check began
        self.declines = False  # it responded to the health check that ended its attachment
        self._config = config
        self._hooks = asyncio.Semaphore(HOOKS_MAX)
        url, path = config.gateway_server_url, config.gateway_health_path
        is_call = config.gateway_protocol is GatewayProtocol.GRPC and (
            path or config.readiness_path == GRPC_HEALTH_PATH
        )
        check = GrpcHealthCheck if is_call else HealthCheck
        self.health = check(self.endpoint, path, PROBE_TIMEOUT_S, url, config.readiness_path)

    async def wait_until_unhealthy(self) -> str:
        """Return the reason when the server stops listening, or fails several health checks.

        A check that times out passes if the server has answered a client meanwhile. That server is
        only busy, and moving its keys would overload the next one.
        """
        failures, self.declines = 0, False
        while True:
            await asyncio.sleep(WATCH_S)
            self.has_answered = False
            answer = await self.health.probe()
            is_busy = self.has_answered and isinstance(answer.error, TimeoutError)
            passes = is_busy or not self.health.path or self.health.passes(answer)
            failures = 0 if passes else failures + 1
            if isinstance(answer.error, NOT_LISTENING):
                return "it refuses connections"
            if failures >= FAILURES_MAX:
                self.declines = answer.error is None
                return f"{failures} health checks failed: {answer.text}"

    async def call_hook(self, request: bytes, has_lease: Callable[[], bool]) -> tuple[str, bool]:
        """Send a PUT or DELETE under a live lease, repeating it while the server is busy.

        Return the error, or "" on success, and whether the server has refused the connection.
        """
        timeout_s = self._config.worker_timeout_ms / 1000
        error = f"no answer in {timeout_s:g} s"
        now_s, backoff = asyncio.get_running_loop().time, Backoff()
        async with self._hooks:
            deadline = now_s() + timeout_s
            while (left_s := deadline - now_s()) > 0:
                pause_s = POLL_S
                if has_lease():
                    response = await fetch(self.endpoint, request, left_s)
                    verdict = verdict_of(response.status)
                    error = "" if verdict is Verdict.OK else response.text
                    if verdict is not Verdict.BUSY:
                        return error, isinstance(response.error, NOT_LISTENING)
                    pause_s = backoff.next_s(HOOK_RETRIES)
                await asyncio.sleep(min(pause_s, deadline - now_s()))
        return error, False
