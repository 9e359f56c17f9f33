"""Keep the HTTP worker attached while it is listening and healthy.

A frozen process still accepts connections, so only responses prove health. With
`worker_health_path` the worker is probed continuously. Without it, the worker is probed only after
a request has timed out, and any response counts as healthy: one hanging handler must not end the
other partitions' epochs.
"""

import asyncio
from collections import Counter

from parti_http1_client.health import FAILURES_MAX, POLL_S, HealthCheck
from parti_server.worker_url import worker_endpoint
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_api.ownership import Ownership
from parti_sidecar.http_worker.attachment import Attachment
from parti_sidecar.running.sidecar import RunningSidecar

PROBE_S_MIN, PROBE_S_MAX = 1.0, 5.0  # bounds of the probe interval and timeout


class Bridge:
    """Probes the HTTP worker and attaches it when healthy. `verdicts` counts request outcomes."""

    def __init__(
        self,
        config: SidecarConfig,
        sidecar: RunningSidecar,
        verdicts: Counter[str],
        ownership: Ownership,
    ) -> None:
        self._config = config
        self._sidecar = sidecar
        self._verdicts = verdicts
        self._ownership = ownership
        self._probe_s = min(max(config.worker_timeout_ms / 1000, PROBE_S_MIN), PROBE_S_MAX)
        url, path = config.worker_url, config.worker_health_path
        self._health = HealthCheck(
            worker_endpoint(url), path, self._probe_s, url, config.readiness_path
        )
        self._was_unhealthy = False

    async def run(self) -> None:
        """Attach the worker whenever it is healthy, until cancelled."""
        while (member := self._sidecar.member) is None:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(POLL_S)
        while True:
            if not await self._health.poll(asks=self._was_unhealthy):
                continue
            self._was_unhealthy = False
            attachment = Attachment(
                self._config, self._sidecar, member, self._verdicts, self._ownership
            )
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch(attachment))
                await attachment.run()
                watching.cancel()

    async def _watch(self, attachment: Attachment) -> None:
        pool, failures, pause_s = attachment.pool, 0, self._probe_s
        while failures < FAILURES_MAX:
            await asyncio.sleep(pause_s)
            if not (self._health.path or pool.in_doubt or failures):
                pause_s = self._probe_s
                continue
            pool.in_doubt, began_ms = False, self._sidecar.now_ms()
            answer = await self._health.probe(asks=True)
            # A single-threaded server may be too busy for the probe; answered messages count too.
            works = not answer.status and pool.answered_ms > began_ms
            failures = 0 if works or self._health.passes(answer) else failures + 1
            pause_s = self._probe_s - (self._sidecar.now_ms() - began_ms) / 1000
        self._was_unhealthy = True
        reason = f"{FAILURES_MAX} health checks failed: {answer.text}"
        attachment.leave(reason, is_lost=not answer.status)
