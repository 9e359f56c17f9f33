"""Keep the HTTP worker attached while it is listening and healthy.

A frozen process still accepts connections, so only responses prove that it is alive, and any
response does. With a health path, the worker is probed regularly, and also as soon as a request
goes unanswered. Without one, it has not promised to answer a probe while it works: a server with
one thread may block for all of `worker_timeout_ms`. So its probes begin when a request has timed
out, and one hanging handler does not end the other partitions' epochs.
"""

import asyncio
from collections import Counter

from parti_http1_client.health import FAILURES_MAX, POLL_S, HealthCheck
from parti_server.worker_url import worker_endpoint
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_api.ownership import Ownership
from parti_sidecar.http_worker.attachment import Attachment
from parti_sidecar.http_worker.calls import Call
from parti_sidecar.http_worker.pool import Pool
from parti_sidecar.running.sidecar import RunningSidecar

PROBE_MS_MIN, PROBE_MS_MAX = 1_000, 5_000  # bounds of the interval between regular probes
UNANSWERED_MS = 500  # without any response since a request was sent; then a probe follows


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
        self._interval_ms = min(max(config.worker_timeout_ms, PROBE_MS_MIN), PROBE_MS_MAX)
        self._timeout_ms = max(self._interval_ms, config.worker_silence_ms // FAILURES_MAX)
        url, path = config.worker_url, config.worker_health_path
        self._health = HealthCheck(
            worker_endpoint(url), path, self._timeout_ms / 1000, url, config.readiness_path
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
        """Probe the worker, and make it leave when `FAILURES_MAX` probes in a row have failed."""
        pool, now_ms = attachment.pool, self._sidecar.now_ms
        failures = timeouts = 0
        due_ms = now_ms() + self._interval_ms
        while failures < FAILURES_MAX:
            if failures:
                await asyncio.sleep((due_ms - now_ms()) / 1000)
            else:
                await self._until_probe_is_needed(pool, due_ms)
            pool.in_doubt, began_ms = False, now_ms()
            due_ms = began_ms + self._interval_ms
            if timeouts:
                attachment.set_silence(began_ms + (FAILURES_MAX - failures) * self._timeout_ms)
            answer = await self._health.probe(asks=True)
            # A single-threaded server may be too busy for the probe; answered messages count too.
            works = not answer.status and pool.answered_ms > began_ms
            if works or self._health.passes(answer):
                failures = timeouts = 0
                attachment.set_silence(0)
            else:
                failures, timeouts = failures + 1, timeouts + isinstance(answer.error, TimeoutError)
        self._was_unhealthy = True
        reason = f"{FAILURES_MAX} health checks failed: {answer.text}"
        # The running requests of a server that was silent throughout have had their time.
        attachment.leave(reason, is_lost=not answer.status, waits=timeouts < FAILURES_MAX)

    async def _until_probe_is_needed(self, pool: Pool[Call], due_ms: int) -> None:
        """Wait for the regular probe at `due_ms`, or until a further request goes unanswered."""
        since_ms = self._sidecar.now_ms()
        while True:
            await asyncio.sleep(POLL_S)
            now_ms = self._sidecar.now_ms()
            if now_ms >= due_ms and (self._health.path or pool.in_doubt):
                return
            if self._health.path and pool.has_unanswered(since_ms, now_ms - UNANSWERED_MS):
                return
