"""A pool of connections to the HTTP worker, reused most recent first.

- A connection idle for `IDLE_MS` is closed: if the server closed it just as a request arrived, that
  request's outcome would be unknown.
- One connection is always kept open, to detect the worker's exit without any traffic.
- Few connections are opened at a time, since some servers have a listen backlog of 5.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Generic, TypeVar

from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.config.worker_url import worker_endpoint
from parti_sidecar.http_worker.answers import Answer, Verdict, no_answer
from parti_sidecar.http_worker.connection import NOT_LISTENING, Connection, dial

# Idle connections are closed after this time, before the server's keep-alive timeout (1 s or more).
IDLE_MS = 500
DIALS_MAX = 4
DIAL_TIMEOUT_S = 5.0
DIAL_AGAIN_S = 0.05

Tag = TypeVar("Tag")


class Pool(Generic[Tag]):
    """Sends tagged requests and collects their responses. Calls `wake` when its state changes."""

    def __init__(
        self, config: SidecarConfig, now_ms: Callable[[], int], wake: Callable[[], None]
    ) -> None:
        self.refused = False  # the worker refused a connection
        self.in_doubt = False  # a request or a connect timed out, or a connect failed
        self.answered_ms = 0
        # the connections with a request in progress, oldest first
        self.busy: dict[Connection, Tag] = {}
        self._idle: list[Connection] = []  # the idle connections, oldest first
        self._ended: list[tuple[Tag, Answer]] = []
        self._dials: set[asyncio.Task[None]] = set()
        self._hangups = 0  # idle connections that the worker closed since the last sweep
        self._config = config
        self._endpoint = worker_endpoint(config.worker_url)
        self._now_ms = now_ms
        self._wake = wake

    def room(self, now_ms: int) -> int:
        """Close stale idle connections, and return how many requests can be sent now."""
        idle = self._idle
        while idle and now_ms - idle[0].since_ms >= IDLE_MS:
            idle.pop(0).close()
        return len(idle)

    def send(self, tag: Tag, request: bytes, now_ms: int) -> Connection:
        connection = self._idle.pop()
        connection.since_ms = now_ms
        self.busy[connection] = tag
        connection.ask(request)
        return connection

    def take_ended(self) -> list[tuple[Tag, Answer]]:
        ended, self._ended = self._ended, []
        return ended

    def provide(self, waiting: int) -> None:
        """Open connections for `waiting` requests, within the limits; always keep one open."""
        if self._hangups > DIALS_MAX:
            return  # avoid a busy loop with a server that accepts and then closes
        held = len(self.busy) + len(self._idle)
        wanted = min(max(waiting, 1 - held), DIALS_MAX, self._config.worker_concurrency - held)
        for _ in range(wanted - len(self._dials)):
            task = asyncio.create_task(self._dial(), name="dialling the application")
            self._dials.add(task)
            task.add_done_callback(self._dialled)

    def sweep(self, now_ms: int) -> None:
        """Abort the requests that have exceeded `worker_timeout_ms`."""
        self._hangups = 0
        timeout_ms = self._config.worker_timeout_ms
        for connection in [each for each in self.busy if now_ms - each.since_ms >= timeout_ms]:
            connection.close()
            text = f"the application did not answer within worker_timeout_ms ({timeout_ms})"
            self._ended.append((self.busy.pop(connection), no_answer(Verdict.TIMED_OUT, text)))
            self.in_doubt = True

    def abort(self, tags: set[Tag]) -> None:
        """Close the connections of these requests without reporting an outcome."""
        for connection in [each for each, tag in self.busy.items() if tag in tags]:
            connection.close()
            del self.busy[connection]

    async def close(self) -> None:
        for task in self._dials:
            task.cancel()
        for connection in (*self.busy, *self._idle):
            connection.close()
        await asyncio.gather(*self._dials, asyncio.sleep(0), return_exceptions=True)

    async def _dial(self) -> None:
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                connection = await dial(self._endpoint, self._new_connection)
        except NOT_LISTENING:
            self.refused = True
        except OSError:
            self.in_doubt = True
            await asyncio.sleep(DIAL_AGAIN_S)
        else:
            if connection.is_open:
                connection.since_ms = self._now_ms()
                self._idle.append(connection)

    def _dialled(self, task: asyncio.Task[None]) -> None:
        self._dials.discard(task)
        self._wake()

    def _new_connection(self) -> Connection:
        config = self._config
        return Connection(self._on_answer, config.payload_bytes_max, config.memory_bytes_max)

    def _on_answer(self, connection: Connection, answer: Answer | None) -> None:
        if answer is None:
            self._hangups += 1
            if connection in self._idle:
                self._idle.remove(connection)
        else:
            self._ended.append((self.busy.pop(connection), answer))
        if answer is not None and answer.status:
            self.answered_ms = connection.since_ms = self._now_ms()
            if connection.is_open:
                self._idle.append(connection)
        else:
            # Close the idle connections: the worker may be exiting, which a new connect will show.
            while self._idle:
                self._idle.pop().close()
        self._wake()
