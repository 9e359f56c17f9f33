"""When the application counts as there: it is attached while it listens and is healthy.

A frozen process still accepts connections, so only answers show health. With `worker_health_path`
they are asked for all the time. Without it the server is asked only after a request has run out of
time, and any answer will do: one hanging handler must not cost the other partitions their epochs.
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

PROBE_S_MIN, PROBE_S_MAX = 1.0, 5.0  # between two probes, and for the answer to one
FAILURES_MAX = 3
LOOK_AGAIN_S = 0.1
ASK_AGAIN_S = 0.5  # of a server that answers, and writes a line into its log each time

_HUNG_UP = no_answer(Verdict.LOST, "it closed the connection")
_log = logging.getLogger(__name__)


class Bridge:
    """`verdicts` counts how requests ended."""

    def __init__(self, config: SidecarConfig, host: Host, verdicts: Counter[str]) -> None:
        self._config = config
        self._host = host
        self._verdicts = verdicts
        self._endpoint = worker_endpoint(config.worker_url)
        self._probe_s = min(max(config.worker_timeout_ms / 1000, PROBE_S_MIN), PROBE_S_MAX)
        self._was_unhealthy = False

    async def run(self) -> None:
        """Until it is cancelled."""
        while (member := self._host.member) is None:  # noqa: ASYNC110 - nobody announces it
            await asyncio.sleep(LOOK_AGAIN_S)
        while True:
            await self._until_there()
            attachment = Attachment(self._config, self._host, member, self._verdicts)
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch(attachment))
                await attachment.run()
                watching.cancel()

    async def _until_there(self) -> None:
        asks = bool(self._config.worker_health_path) or self._was_unhealthy
        said = None
        while not self._is_healthy(answer := await self._probe(asks=asks)):
            if answer.status != said:
                said, url = answer.status, self._config.worker_url
                event(_log, "waits for the application", worker=url, why=answer.text)
            await asyncio.sleep(ASK_AGAIN_S if answer.status else LOOK_AGAIN_S)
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
            # A server with one thread does not get to the probe while messages keep coming.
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
        """Connect, and ask if wanted. A server that is not reached counts as a silent one."""
        told: asyncio.Queue[Answer | None] = asyncio.Queue()

        def make() -> Connection:
            return Connection(lambda _connection, answer: told.put_nowait(answer), 0)

        try:
            async with asyncio.timeout(self._probe_s):
                connection = await dial(self._endpoint, make)
                try:
                    if not asks:
                        return Answer(Verdict.OK, 0, b"")
                    if connection.is_open:
                        path = self._config.worker_health_path
                        connection.ask(requests.probe(self._endpoint, path))
                    return await told.get() or _HUNG_UP
                finally:
                    connection.close()
        except OSError as error:
            return no_answer(Verdict.TIMED_OUT, str(error) or f"silent for {self._probe_s:g} s")
