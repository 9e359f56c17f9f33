"""A sandbox whose worker is the entity host, and the call route in front of any sandbox."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest.mock import Mock

import parti
from parti.entities.testing import Sandbox
from parti_host.host import Host
from parti_http1_client.dialling import Endpoint
from parti_proto import app_pb2
from parti_server.http.server import HttpServer
from parti_shard.errors import Executed, Failure, Reason
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.http_api.data import DataPaths
from parti_sidecar.http_api.entities.calls import EntityCalls
from tests.parti_host.application import Application
from tests.support.waiting import until


class Hosted(Sandbox):
    """Serves the application; after `restart` with classes, serves those in Python instead."""

    host: Host | None = None
    secret = ""

    def __init__(self, application: Application, grace_s: float = 60, **options: Any) -> None:
        super().__init__(**options)
        self._grace_s = grace_s
        self.application = application

    async def restart(self, *kinds: type[parti.Entity], after: float = 0) -> None:
        await self._stop_host()
        self._kinds = ()
        await super().restart(*kinds, after=after)

    async def attached(self, count: int) -> None:
        """Wait until the host serves all partitions under its `count`th manifest."""
        await until(lambda: self.host.counts.attaches >= count and self.host.is_ready)
        self.worker = self.host.worker
        await self.sidecar.wait_started(60)

    async def _start_worker(self) -> None:
        if self._kinds:
            await super()._start_worker()
            return
        endpoint = Endpoint("127.0.0.1", self.application.port)
        address = self.sidecar.address
        self.host = Host(
            endpoint, grace_s=self._grace_s, secret=self.secret, address=address, **self._options
        )
        self._running = asyncio.create_task(self.host.run())
        self._open.push_async_callback(self._stop_host)
        await self.attached(1)

    async def _stop_host(self) -> None:
        if self.host is not None:
            self.host.stop()
            await self._running


class ClientSends:
    """Stands in for the sidecar's router: passes messages to a client, after `script` is empty."""

    def __init__(self, client: parti.Client, script: list[Outcome | Failure]) -> None:
        self._client, self._script = client, script
        self._tasks: set[asyncio.Task[None]] = set()
        self.unread_chunk_bytes = 0

    def submit(self, message: SendRequest, on_done: Callable[[Outcome | Failure], None]) -> None:
        async def send() -> None:
            on_done(self._script.pop(0) if self._script else await self._send(message))

        self._tasks.add(asyncio.create_task(send()))

    def submit_streamed(self, message: SendRequest, on_chunk, on_done) -> asyncio.Task[None]:
        async def read() -> None:
            try:
                async with self._client.stream(**_arguments(message)) as chunks:
                    async for chunk in chunks:
                        on_chunk(chunk)
            except parti.PartiError as error:
                on_done(_failure(error))
            else:
                on_done(Outcome(chunks.epoch, b""))

        return asyncio.create_task(read())

    def return_window(self, _reading: asyncio.Task[None], _size_bytes: int) -> None: ...

    def close_streamed(self, reading: asyncio.Task[None]) -> None:
        reading.cancel()

    async def _send(self, message: SendRequest) -> Outcome | Failure:
        try:
            reply = await self._client.send(**_arguments(message))
        except parti.PartiError as error:
            return _failure(error)
        return Outcome(reply.epoch, reply.payload)


def _arguments(message: SendRequest) -> dict[str, Any]:
    return {
        "key": message.key,
        "payload": message.payload,
        "headers": dict(app_pb2.Headers.FromString(message.headers).values),
        "timeout": message.timeout_ms / 1000,
    }


def _failure(error: parti.PartiError) -> Failure:
    return Failure(Reason[error.reason.name], Executed[error.executed.name], error.message)


@contextlib.asynccontextmanager
async def call_route(
    client: parti.Client, script: list[Outcome | Failure], places: int = 48
) -> AsyncIterator[str]:
    """Serve the sidecar's call route on its real HTTP server, and yield the URL."""
    server, paths = HttpServer(), DataPaths(Mock(), Mock(), places)
    server.add_routes(EntityCalls(paths, lambda: ClientSends(client, script)).routes)
    try:
        yield f"http://{await server.start('127.0.0.1:0')}"
    finally:
        await server.stop()
