"""Test harness: a real router between the HTTP API and the bridge, and a scripted HTTP worker.

Sockets are real. The lease clock advances only when the test moves it, and the test acts as the
leader.
"""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from parti_common.net.addresses import split_address
from parti_common.net.listening_sockets import stop_listening
from parti_server.http.server import HttpServer
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY, NO_MEMBER, PartitionId
from parti_shard.state_machine.commands import Cause, Revoke
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_api.data import DataPaths
from parti_sidecar.http_api.ownership import OWNERSHIP_PATH, Ownership
from parti_sidecar.http_worker.attachment import TICK_S
from parti_sidecar.http_worker.bridge import Bridge
from tests.parti_shard.invariants import check_router
from tests.parti_sidecar.driver_harness import DEADLINE_S
from tests.parti_sidecar.stub_sidecar import FakeCluster
from tests.process.ports import claimed_base_port
from tests.support.waiting import until

Sent = asyncio.Future[Outcome | Failure]


@dataclass
class Received:
    """A parsed HTTP message: a request at the worker, or a response at a client."""

    line: str
    headers: dict[str, str]
    body: bytes
    writer: asyncio.StreamWriter

    @classmethod
    async def read(cls, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Received:
        line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("ascii").split("\r\n")[:-2]
        headers = {name.lower(): value for name, _, value in (h.partition(": ") for h in lines)}
        assert len(headers) == len(lines)
        body = await reader.readexactly(int(headers.get("content-length", "0")))
        return cls(line.replace("HTTP/1.1", "").strip(), headers, body, writer)

    @property
    def json_lines(self) -> list[Any]:
        return [json.loads(line) for line in self.body.splitlines()]

    def answer(self, status: int = 200, body: bytes | None = None, headers: str = "") -> None:
        body = self.body if body is None else body
        head = f"HTTP/1.1 {status} X\r\n{headers}Content-Length: {len(body)}\r\n\r\n"
        self.writer.write(head.encode() + body)


class Application:
    """An HTTP worker that queues requests for the test, or echoes them if `echoes` is set.

    Probes get the status `health`, or no response if that is 0.
    """

    def __init__(self, port: int) -> None:
        self.port = port
        self.echoes = False
        self.health = 200
        self.probes: list[str] = []
        self.requests: asyncio.Queue[Received] = asyncio.Queue()
        self.connections: dict[asyncio.StreamWriter, asyncio.Task[None]] = {}
        self._server: asyncio.Server | None = None

    async def listen(self, host: str = "127.0.0.1") -> None:
        if host.startswith("/"):
            self._server = await asyncio.start_unix_server(self._accept, host)
        else:
            self._server = await asyncio.start_server(self._accept, host, self.port)

    async def stop_listening(self) -> None:
        if self._server is not None:
            await stop_listening(self._server)

    async def aclose(self) -> None:
        await self.stop_listening()
        for writer in self.connections:
            writer.transport.abort()
        await asyncio.gather(*self.connections.values())

    async def next(self) -> Received:
        return await asyncio.wait_for(self.requests.get(), DEADLINE_S)

    async def gets_nothing(self) -> None:
        """Assert that no request arrives for two bridge ticks. Slowness cannot make this fail."""
        await asyncio.sleep(2 * TICK_S)
        assert self.requests.empty()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections[writer] = asyncio.create_task(self._serve(reader, writer))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                request = await Received.read(reader, writer)
                if "parti-epoch" not in request.headers:
                    self.probes.append(request.line)
                    if self.health:
                        request.answer(self.health, b"words")
                elif self.echoes:
                    request.answer()
                else:
                    self.requests.put_nowait(request)
        writer.transport.abort()
        with suppress(OSError):
            await writer.wait_closed()
        del self.connections[writer]


class Rig:
    """One member that owns all partitions."""

    def __init__(self, app: Application, partitions: int) -> None:
        self.app = app
        self.now_ms = 1_000
        self.cluster = FakeCluster(1, partitions)
        self.sidecar = sidecar = self.cluster.nodes[0].sidecar
        sidecar.now_ms = lambda: self.now_ms  # type: ignore[method-assign]
        assert sidecar.router is not None
        assert sidecar.table is not None
        self.router, self.table = sidecar.router, sidecar.table
        self.cluster.open_session(sidecar)
        for partition in range(partitions):
            self.cluster.grant(partition, sidecar)
        self.verdicts: Counter[str] = Counter()
        self.sends = UnarySends(sidecar)
        self.server = HttpServer()
        self.paths = DataPaths(Mock(), self.sends, self.server.local.held_max)
        self.server.add_routes(self.paths.routes)
        self.ownership = Ownership(sidecar.now_ms)
        self.server.add_routes(self.paths.guard({OWNERSHIP_PATH: {"GET": self.ownership.watch}}))
        self.address = ""

    def send(self, to: int | bytes, payload: bytes = b"", **more: Any) -> Sent:
        sent: Sent = asyncio.get_running_loop().create_future()
        target = (to, b"") if isinstance(to, int) else (BY_KEY, to)
        more.setdefault("timeout_ms", 100_000)
        self.sends.submit(SendRequest(*target, payload, **more), sent.set_result)
        return sent

    async def post(self, target: str, body: bytes = b"", headers: str = "") -> Received:
        head = f"POST {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n"
        return (await self.talk(f"{head}{headers}\r\n".encode() + body))[0]

    async def talk(self, raw: bytes, answers: int = 1) -> list[Received]:
        """Send raw bytes, half-close as netcat does, and return `answers` responses."""
        reader, writer = await asyncio.open_connection(*split_address(self.address))
        try:
            writer.write(raw)
            writer.write_eof()
            async with asyncio.timeout(3 * DEADLINE_S):
                await writer.drain()
                return [await Received.read(reader, writer) for _ in range(answers)]
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    def passes(self, ms: int) -> None:
        self.now_ms += ms
        self.router.tick(self.now_ms)
        self.sidecar.settle()

    def lease(self, for_ms: int) -> None:
        session = self.table.members[self.sidecar.me].session
        self.router.set_lease(session, self.now_ms + for_ms, self.now_ms)
        self.sidecar.settle()

    def revoke(self, partition: int) -> None:
        epoch = self.table.epoch[partition]
        self.cluster.apply(Revoke(PartitionId(partition), epoch, NO_MEMBER, Cause.DRAIN))

    async def grant_again(self) -> list[int]:
        """Wait until partitions are released, and give them their next epoch."""
        released: list[int] = []

        def some() -> bool:
            released.extend(partition for partition, _ in self.sidecar.take_released())
            return bool(released)

        await until(some)
        for partition in released:
            self.cluster.grant(partition, self.sidecar)
        self.passes(200)  # the backoff of a released partition
        self.passes(200)  # the backoff of an origin that was refused
        return released

    async def attached(self, times: int = 1) -> None:
        await until(lambda: self.router.stats.workers_attached >= times)


async def failure_of(sent: Sent) -> tuple[Reason, Executed, str]:
    await until(sent.done)
    failure = sent.result()
    assert isinstance(failure, Failure)
    return failure.reason, failure.executed, failure.message


@asynccontextmanager
async def running(
    partitions: int = 2, *, listens: bool = True, **settings: Any
) -> AsyncIterator[Rig]:
    with claimed_base_port() as port:
        async with aclosing(Application(port)) as app:
            rig = Rig(app, partitions)
            settings.setdefault("worker_url", f"localhost:{port}")
            config = SidecarConfig(data_dir=Path("unused"), **settings)
            if listens:
                await app.listen()
            bridge = asyncio.create_task(
                Bridge(config, rig.sidecar, rig.verdicts, rig.ownership).run()
            )
            try:
                rig.address = await rig.server.start("127.0.0.1:0")
                await rig.attached(int(listens))
                yield rig
                check_router(rig.router, rig.now_ms)
                assert not rig.sidecar.failed
            finally:
                bridge.cancel()
                await rig.server.stop()
                with suppress(asyncio.CancelledError):
                    await bridge
