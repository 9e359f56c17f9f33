"""Keep the HTTP worker attached while it is listening and healthy.

A frozen process still accepts connections, so only responses prove health. With
`worker_health_path` the worker is probed continuously. Without it, the worker is probed only after
a request has timed out, and any response counts as healthy: one hanging handler must not end the
other partitions' epochs.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter

from parti_common.logs import event
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.worker_url import worker_endpoint
from parti_sidecar.host.host import Host
from parti_sidecar.http_worker import requests
from parti_sidecar.http_worker.answers import Answer, Verdict, no_answer, verdict_of
from parti_sidecar.http_worker.attachment import Attachment
from parti_sidecar.http_worker.connection import Connection, dial

PROBE_S_MIN, PROBE_S_MAX = 1.0, 5.0  # bounds of the probe interval and timeout
FAILURES_MAX = 3
POLL_S = 0.1
REPROBE_S = 0.5  # A worker that responds is probed less often, because it logs every probe.

_HUNG_UP = no_answer(Verdict.LOST, "it closed the connection")
_log = logging.getLogger(__name__)


class Bridge:
    """Probes the HTTP worker and attaches it when healthy. `verdicts` counts request outcomes."""

    def __init__(self, config: SidecarConfig, host: Host, verdicts: Counter[str]) -> None:
        self._config = config
        self._host = host
        self._verdicts = verdicts
        self._endpoint = worker_endpoint(config.worker_url)
        self._probe_s = min(max(config.worker_timeout_ms / 1000, PROBE_S_MIN), PROBE_S_MAX)
        self._was_unhealthy = False

    async def run(self) -> None:
        """Attach the worker whenever it is healthy, until cancelled."""
        while (member := self._host.member) is None:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(POLL_S)
        while True:
            await self._wait_until_healthy()
            attachment = Attachment(self._config, self._host, member, self._verdicts)
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch(attachment))
                await attachment.run()
                watching.cancel()

    async def _wait_until_healthy(self) -> None:
        asks = bool(self._config.worker_health_path) or self._was_unhealthy
        logged = None
        while not self._is_healthy(answer := await self._probe(asks=asks)):
            if answer.status != logged:
                logged, url = answer.status, self._config.worker_url
                event(_log, "waiting for the application", worker=url, why=answer.text)
            await asyncio.sleep(REPROBE_S if answer.status else POLL_S)
        self._was_unhealthy = False

    async def _watch(self, attachment: Attachment) -> None:
        pool, failures, pause_s = attachment.pool, 0, self._probe_s
        while failures < FAILURES_MAX:
            await asyncio.sleep(pause_s)
            if not (self._config.worker_health_path or pool.in_doubt or failures):
                pause_s = self._probe_s
                continue
            pool.in_doubt, began_ms = False, self._host.now_ms()
            answer = await self._probe(asks=True)
            # A single-threaded server may be too busy for the probe; answered messages count too.
            works = not answer.status and pool.answered_ms > began_ms
            failures = 0 if works or self._is_healthy(answer) else failures + 1
            pause_s = self._probe_s - (self._host.now_ms() - began_ms) / 1000
        self._was_unhealthy = True
        attachment.leave(f"{FAILURES_MAX} health checks failed: {answer.text}")

    def _is_healthy(self, answer: Answer) -> bool:
        if self._config.worker_health_path:
            return verdict_of(answer.status) is Verdict.OK
        return answer.verdict is not Verdict.TIMED_OUT

    async def _probe(self, *, asks: bool) -> Answer:
        """Connect, and send a health request if `asks`. An unreachable server yields TIMED_OUT."""
        answers: asyncio.Queue[Answer | None] = asyncio.Queue()

        def make() -> Connection:
            return Connection(lambda _connection, answer: answers.put_nowait(answer), 0)

        try:
            async with asyncio.timeout(self._probe_s):
                connection = await dial(self._endpoint, make)
                try:
                    if not asks:
                        return Answer(Verdict.OK, 0, b"")
                    if connection.is_open:
                        path = self._config.worker_health_path
                        connection.ask(requests.probe(self._endpoint, path))
                    return await answers.get() or _HUNG_UP
                finally:
                    connection.close()
        except OSError as error:
            return no_answer(Verdict.TIMED_OUT, str(error) or f"silent for {self._probe_s:g} s")
