"""The sidecar's own requests to the gateway's server: health checks and the partitions' hooks."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from parti_common.logs import event
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.worker_url import worker_endpoint
from parti_sidecar.http_worker import requests
from parti_sidecar.http_worker.answers import Answer, Verdict, no_answer, verdict_of
from parti_sidecar.http_worker.bridge import FAILURES_MAX, POLL_S, PROBE_S_MAX, REPROBE_S
from parti_sidecar.http_worker.connection import NOT_LISTENING, Connection, dial

WATCH_S: Final = 1.0
HOOKS_MAX: Final = 16  # at once

_GONE: Final = no_answer(Verdict.LOST, "it refuses connections")
_HUNG_UP: Final = no_answer(Verdict.LOST, "it closed the connection")
_log = logging.getLogger(__name__)


class LocalServer:
    """The server beside this sidecar."""

    def __init__(self, config: SidecarConfig) -> None:
        self.endpoint = worker_endpoint(config.gateway_server_url)
        self._config = config
        self._hooks = asyncio.Semaphore(HOOKS_MAX)
        self._logged_status: int | None = None
        path = config.gateway_health_path
        self._probe = requests.probe(self.endpoint, path) if path else b""

    async def poll_health(self) -> bool:
        """Return whether the server listens and passes its health check; if not, after a pause."""
        answer = await self._ask(self._probe, PROBE_S_MAX)
        if _is_ok(answer):
            self._logged_status = None
            return True
        if answer.status != self._logged_status:
            self._logged_status, url = answer.status, self._config.gateway_server_url
            event(_log, "waiting for the application", worker=url, why=answer.text)
        await asyncio.sleep(REPROBE_S if answer.status else POLL_S)
        return False

    async def wait_until_unhealthy(self) -> str:
        """Return the reason when the server stops listening, or fails several health checks."""
        failures = 0
        while True:
            await asyncio.sleep(WATCH_S)
            answer = await self._ask(self._probe, PROBE_S_MAX)
            failures = failures + 1 if self._probe and not _is_ok(answer) else 0
            if answer is _GONE:
                return answer.text
            if failures >= FAILURES_MAX:
                return f"{failures} health checks failed: {answer.text}"

    async def call_hook(self, request: bytes, has_lease: Callable[[], bool]) -> str:
        """Send a PUT or DELETE under a live lease, repeating it while the server is busy.

        Return the error, or "" on success.
        """
        timeout_s = self._config.worker_timeout_ms / 1000
        answer = no_answer(Verdict.TIMED_OUT, f"no answer in {timeout_s:g} s")
        async with self._hooks:
            deadline = asyncio.get_running_loop().time() + timeout_s
            while (left_s := deadline - asyncio.get_running_loop().time()) > 0:
                if has_lease():
                    answer = await self._ask(request, left_s)
                    if verdict_of(answer.status) is not Verdict.BUSY:
                        break
                await asyncio.sleep(POLL_S)
        return "" if _is_ok(answer) else answer.text

    async def _ask(self, request: bytes, timeout_s: float) -> Answer:
        """Connect, and send the request unless it is empty."""
        answers: asyncio.Queue[Answer | None] = asyncio.Queue()

        def make() -> Connection:
            return Connection(lambda _connection, answer: answers.put_nowait(answer), 0)

        try:
            async with asyncio.timeout(timeout_s):
                connection = await dial(self.endpoint, make)
                try:
                    if not request:
                        return Answer(Verdict.OK, 0, b"")
                    if connection.is_open:
                        connection.ask(request)
                    return await answers.get() or _HUNG_UP
                finally:
                    connection.close()
        except NOT_LISTENING:
            return _GONE
        except OSError as error:
            return no_answer(Verdict.TIMED_OUT, str(error) or f"silent for {timeout_s:g} s")


def _is_ok(answer: Answer) -> bool:
    """Return whether the answer is a success; the size of its body does not matter."""
    return Verdict.OK in (answer.verdict, verdict_of(answer.status))
