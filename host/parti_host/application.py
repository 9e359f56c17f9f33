"""Sends jobs to the application in batches, repeats lost ones, and detects when it is gone.

After any broken connection nothing is sent until the manifest has been read again. So a job never
reaches a process that is exiting, or a new version that the host does not know yet. Jobs can
wait for that or for a connection, so the lease is checked again when they are sent.
"""

import asyncio
import contextlib
import itertools
import logging
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus

from parti_common.logs import event
from parti_host import limits
from parti_host.lines import Job, Line, Request
from parti_host.manifest import Manifest, common_headers, fetch_manifest
from parti_http1_client.connection import Connection, fetch
from parti_http1_client.dialling import NOT_LISTENING, Endpoint
from parti_http1_client.pool import IdlePool

_log = logging.getLogger(__name__)
_CHANGED = "the application has a new manifest"


@dataclass(slots=True)
class HostCounts:
    """The host's counters since its start."""

    attaches: int = 0
    requests: int = 0
    lines: int = 0
    lost_turns: int = 0
    timed_out_turns: int = 0


class AbandonedError(Exception):
    """The host has given up on this version of the application before the job was answered."""


class Application:
    """The application that serves one manifest, from its discovery until `close`."""

    def __init__(
        self, endpoint: Endpoint, manifest: Manifest, counts: HostCounts, secret: str = ""
    ) -> None:
        self.manifest = manifest
        self.is_up = True  # false from a broken connection until the next good probe
        self.has_died = False  # `watch` has found it dead or frozen
        self.lost_partitions: set[int] = set()  # of the jobs that were lost since it was last up
        self.has_lease: Callable[[], bool] = lambda: False  # set by the worker
        self._endpoint = endpoint
        self._secret = secret
        self._counts = counts
        self._loop = asyncio.get_running_loop()
        self._head = _request_head(endpoint, manifest, secret)
        self._numbers = itertools.count(1)
        self._jobs: set[Job] = set()  # all that have not ended
        # One timer serves all jobs, because a timer for each would be 4 % of the host's time.
        self._timer: asyncio.TimerHandle | None = None
        self._expiry_s = math.inf
        self._queue: deque[Job] = deque()
        self._suspects: list[Job] = []  # lost jobs, which start one at a time
        self._suspect: Job | None = None  # the one for which the others wait
        self._suspect_since_s = 0.0
        self._alone_s = limits.ALONE_S
        self._requests: set[Request] = set()
        self._pool = IdlePool(endpoint, Connection, self._now_ms, self._dialled)
        self._flush_scheduled = False
        self._answered_s = 0.0  # when the last response to a request for turns ended
        self._in_doubt = asyncio.Event()
        self._closed = ""  # the reason, once it is closed

    async def run(self, job: Job) -> Line:
        """Return a job's answer, which is `failed` after its timeout; raise AbandonedError."""
        if self._closed:
            raise AbandonedError(self._closed)
        job.number, job.deadline_s = next(self._numbers), self._loop.time() + job.timeout_s
        self._jobs.add(job)
        if job.deadline_s < self._expiry_s:
            self._expire_at(job.deadline_s)
        (self._suspects if job.losses and not job.ran_before else self._queue).append(job)
        self._schedule_flush()
        try:
            return await job.answer
        finally:
            self._jobs.remove(job)
            self._withdraw(job)

    async def watch(
        self, silence_s: Callable[[], float], turn_timeout_s: float, grace_s: Callable[[], float]
    ) -> str:
        """Probe the application until it is down or has changed; then close and return why.

        An application that is merely silent may be at a breakpoint, or in a turn that blocks its
        event loop. It gets `silence_s`, or the turn timeout while the jobs of that moment run.
        An application that refuses connections gets `grace_s` to restart.
        """
        failures, refusing_since_s, running = 0, math.inf, set[Request]()
        has_ended = False
        while not self._closed:
            await self._until_next_probe(awaits_end=not has_ended)
            has_ended = False
            if not failures:
                since_s = self._loop.time()
            try:
                manifest = await fetch_manifest(self._endpoint, self._secret)
            except (ConnectionError, FileNotFoundError) as error:
                self._doubt()
                refusing_since_s = min(refusing_since_s, self._loop.time())
                has_ended = self._has_ended(error)
                default_s = 0 if has_ended else limits.RESTART_S
                if self._loop.time() - refusing_since_s >= (grace_s() or default_s):
                    self._give_up(f"the application does not accept connections: {error}")
            except (OSError, ValueError) as error:
                running = running if failures else set(self._requests)
                failures, allowed_s = failures + 1, 0.0
                if isinstance(error, TimeoutError):
                    waits = any(request.jobs for request in running & self._requests)
                    allowed_s = max(silence_s(), turn_timeout_s if waits else 0)
                    if self._answered_s > since_s:
                        failures = 0  # it is too busy for the probe, but works
                is_overdue = self._loop.time() - since_s >= allowed_s
                if failures >= limits.PROBE_FAILURES_MAX and is_overdue:
                    self._give_up(f"the application failed {failures} probes: {error!r}")
            else:
                failures, refusing_since_s = 0, math.inf
                self._probed(manifest)
        return self._closed

    def _has_ended(self, error: OSError | None) -> bool:
        """Return whether the error of a new connection proves that the process has ended.

        A reset does not. Neither does a refusal while jobs run, because a server that shuts down
        closes its listener first, and then finishes its requests.
        """
        return isinstance(error, NOT_LISTENING) and not any(each.jobs for each in self._requests)

    def _give_up(self, why: str) -> None:
        self.has_died = not self._closed
        self.close(why)

    def close(self, why: str) -> None:
        """Close all connections, and raise AbandonedError in all current and future jobs."""
        self._closed, self.is_up = self._closed or why, False
        self._in_doubt.set()
        jobs = [*self._queue, *self._suspects]
        for request in self._requests:
            request.connection.close()
            jobs += self._lose(request)
        for job in jobs:
            if not job.answer.done():
                job.answer.set_exception(AbandonedError(why))
        self._queue, self._suspects, self._requests = deque(), [], set()
        self._pool.close()
        self._expire_at(math.inf)

    # -- sending

    def _schedule_flush(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self._flush_when_complete, 0)

    def _flush_when_complete(self, count: int) -> None:
        """Flush once the queue stops growing: a frame's messages start one per loop iteration."""
        if count < len(self._queue) < self.manifest.batch:
            self._loop.call_soon(self._flush_when_complete, len(self._queue))
        else:
            self._flush_scheduled = False
            self._flush()

    def _flush(self) -> None:
        now_ms = self._now_ms()
        while self.is_up and (self._queue or (self._suspects and self._suspect is None)):
            if not self.has_lease():
                self._flush_later()
                return
            connection = self._pool.take(now_ms)
            if connection is None:
                self._pool.dial(max(1, math.ceil(len(self._queue) / self.manifest.batch)))
                return
            if jobs := self._next_jobs():
                self._send(connection, jobs)
            else:
                self._pool.put(connection, now_ms)

    def _flush_later(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_later(limits.LEASE_POLL_S, self._flush_when_complete, len(self._queue))

    def _next_jobs(self) -> list[Job]:
        if self._suspects and self._suspect is None:
            # The newest job is the most likely cause of the crash.
            self._suspect = min(self._suspects, key=lambda job: (job.rank, -job.number))
            self._suspects.remove(self._suspect)
            self._suspect_since_s = self._loop.time()
            self._loop.call_later(self._alone_s, self._stop_waiting_for, self._suspect)
            return [self._suspect]
        jobs: list[Job] = []
        room_bytes = limits.REQUEST_BYTES_TARGET
        while self._queue and len(jobs) < self.manifest.batch and room_bytes > 0:
            alone = self._queue[0].on_chunk is not None  # so that hanging up cancels only this job
            if alone and jobs:
                break
            job = self._queue.popleft()
            if not job.answer.done():
                jobs.append(job)
                room_bytes = 0 if alone else room_bytes - len(job.fields)
        return jobs

    def _stop_waiting_for(self, suspect: Job) -> None:
        if suspect is self._suspect:
            waited_s = self._loop.time() - self._suspect_since_s
            left_s = max(0, self._alone_s - waited_s / 4)
            self._suspect, self._alone_s = None, left_s if self._suspects else limits.ALONE_S
            self._schedule_flush()

    def _send(self, connection: Connection, jobs: list[Job]) -> None:
        now_s = self._loop.time()
        body = b"".join(
            b'{"n":%d,%b,"timeout_ms":%d}\n'
            % (job.number, job.fields, max(1, round((job.deadline_s - now_s) * 1000)))
            for job in jobs
        )
        request = Request(connection, jobs, self._ended, by_line=self.manifest.batch > 1)
        self._requests.add(request)
        self._counts.requests += 1
        self._counts.lines += len(jobs)
        connection.ask(b"%b%d\r\n\r\n%b" % (self._head, len(body), body), request)

    def _dialled(self, error: OSError | None) -> None:
        if error is not None:
            self._doubt()
        self._flush()

    def _now_ms(self) -> float:
        return self._loop.time() * 1000

    # -- outcomes

    def _ended(self, request: Request) -> None:
        self._requests.discard(request)
        self._pool.put(request.connection, self._now_ms())
        if request.status:
            self._answered_s = self._loop.time()
        if request.status == HTTPStatus.CONFLICT:
            self._queue.extend(request.jobs.values())
            self.close(f"{_CHANGED}, as its status 409 says")
        elif not request.status:
            self._doubt()
            for job in self._lose(request):
                self._repeat(job)
        elif self._queue:
            self._schedule_flush()

    def _lose(self, request: Request) -> list[Job]:
        """Count a loss for each unanswered job of a request; return those that may be repeated."""
        jobs = [job for job in request.jobs.values() if not job.answer.done()]
        self._counts.lost_turns += len(jobs)
        for job in jobs:
            self.lost_partitions.add(job.partition)
            job.losses, job.was_lost, job.request = job.losses + 1, True, None
            if job.on_loss is not None:
                job.on_loss(job.losses)
            if job.losses >= limits.LOSSES_MAX:
                text = (
                    f"the connection to the application broke {job.losses} times during this call"
                )
                job.resolve(Line(failed=f"{text}: does it crash the application?"))
        return [job for job in jobs if job.losses < limits.LOSSES_MAX]

    def _repeat(self, job: Job) -> None:
        if not job.repeatable:
            text = "the connection to the application broke after a chunk"
            job.resolve(Line(busy=text) if job.resumable else Line(failed=text))
        else:
            self._alone_s = limits.ALONE_S
            self._suspects.append(job)

    def _expire_at(self, time_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._expiry_s = time_s
        self._timer = self._loop.call_at(time_s, self._expire) if time_s < math.inf else None

    def _expire(self) -> None:
        now_s, next_s = self._loop.time(), math.inf
        for job in self._jobs:
            if job.deadline_s > now_s:
                next_s = min(next_s, job.deadline_s)
            elif not job.answer.done():
                self._counts.timed_out_turns += 1
                text = f"the application did not answer within {job.timeout_s:g} s"
                job.answer.set_result(Line(failed=text, indirect=True))
        self._expire_at(max(next_s, now_s + limits.EXPIRY_PAUSE_S))

    def _withdraw(self, job: Job) -> None:
        """Forget a job that has ended, and hang up if its request has no other unanswered job."""
        if (request := job.request) is not None:
            request.jobs.pop(job.number, None)
            if not request.jobs:
                self._hang_up(request)
        if job is self._suspect:
            self._stop_waiting_for(job)
        elif job.losses and job in self._suspects:
            self._suspects.remove(job)

    def _hang_up(self, request: Request) -> None:
        if request in self._requests:  # otherwise its connection may carry another request
            self._requests.remove(request)
            request.connection.close()

    # -- probing

    def _doubt(self) -> None:
        if self.is_up:
            event(_log, "connection to the application failed", level=logging.WARNING)
        self.is_up = False
        self._in_doubt.set()
        self._pool.close_idle()

    async def _until_next_probe(self, *, awaits_end: bool) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.PROBE_EVERY_S):
                await self._in_doubt.wait()
                async with asyncio.timeout(limits.RETRY_S):  # an exiting process may still answer
                    await (self._until_ended() if awaits_end else asyncio.Event().wait())
        self._in_doubt.clear()
        self._pool.expire(self._now_ms())
        for request in [request for request in self._requests if not request.jobs]:
            if request.overdue:
                self._hang_up(request)
            request.overdue = True

    async def _until_ended(self) -> None:
        """Return when the process has ended. A killed one closes its sockets one after another."""
        while not self._has_ended(await self._error_of_connecting()):  # noqa: ASYNC110 - no event
            await asyncio.sleep(limits.END_POLL_S)

    async def _error_of_connecting(self) -> OSError | None:
        return (await fetch(self._endpoint, b"", limits.PROBE_TIMEOUT_S)).error

    def _probed(self, manifest: Manifest) -> None:
        if manifest != self.manifest:
            self.close(_CHANGED)
        elif not self._in_doubt.is_set():
            self.is_up = True
            self.lost_partitions.clear()
            self._flush()


def _request_head(endpoint: Endpoint, manifest: Manifest, secret: str) -> bytes:
    """Return the head of a request for turns, up to the value of its Content-Length."""
    lines = ["POST /parti/turns HTTP/1.1", common_headers(endpoint, secret)]
    lines.append(f"content-type: application/{'x-ndjson' if manifest.batch > 1 else 'json'}")
    if manifest.digest:
        lines.append(f"parti-manifest: {manifest.digest}")
    return "\r\n".join([*lines, "content-length: "]).encode()
