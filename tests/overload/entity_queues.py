"""An entity's lock and limits in virtual time: in a Python worker, nested, and in the entity host.

The proxies, the workers and their database are the product's. The sidecar is a model that delivers
every message at once, because gRPC's threads cannot run in virtual time.
"""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, patch

import parti
from parti import _worker
from parti.entities._model.proxy import Proxy
from parti.entities._runtime import database_health
from parti.entities._runtime.database_check import DatabaseCheck
from parti.entities.stores.sqlite import MemoryStore
from parti_host.host import Host
from parti_http1.dialling import Endpoint
from parti_proto import app_pb2
from tests.overload.judge import ANSWERED, FAILED, REFUSED, UNKNOWN
from tests.overload.queues import FOR_EVER_MS, Queue
from tests.overload.workloads import PLAIN_S
from tests.parti_host.application import Application
from tests.parti_operator.virtual_time import now_ms

NO_ADDRESS = "unix:/nonexistent/parti.sock"


class Sidecar:
    """Stands in for a worker's connection, its stream, and the clients that call it."""

    def __init__(self):
        self.started, self._woken = asyncio.Event(), asyncio.Event()
        self._ids, self._replies, self._closed = itertools.count(1), {}, False
        self.connected_s = asyncio.get_running_loop().time()

    async def run_stream(self, worker, _kind, _hello):
        self._worker = worker
        welcome = app_pb2.Welcome(
            protocol_version=1, cluster_id="test", partitions=1, payload_bytes_max=1 << 20
        )
        lease = app_pb2.Lease(until_boottime_ms=FOR_EVER_MS, written_boottime_ms=now_ms())
        worker.opened(self, app_pb2.SidecarFrame(welcome=welcome, lease=lease).SerializeToString())
        self._tell(assign=[app_pb2.Assign(partition=0, epoch=1)])
        while not self._closed:
            await self._woken.wait()
            self._woken.clear()
            while body := worker.take():
                self._received(app_pb2.WorkerFrame.FromString(body))

    def wake_soon(self):
        self._woken.set()

    def send_frame(self, _done):
        self._closed = True

    async def close(self): ...

    async def send(self, *, key, payload, headers, timeout):  # noqa: ASYNC109
        reply = self._replies[number := next(self._ids)] = asyncio.Future()
        columns = {"key": [key.encode()], "payload": [payload], "timeout_ms": [int(timeout * 1000)]}
        self._tell(deliver=app_pb2.Deliver(id=[number], epoch=[1], **columns))
        try:
            async with asyncio.timeout(timeout):
                return await reply
        except TimeoutError:
            raise parti.UnknownOutcome("no answer", parti.Reason.DEADLINE_EXCEEDED) from None

    def _tell(self, **parts):
        self._worker.received(app_pb2.SidecarFrame(**parts).SerializeToString())

    def _received(self, frame):
        if frame.started:
            self.started.set()
        if frame.closing:
            self._tell(revoke=[app_pb2.Revoke(partition=0, epoch=1)])
        errors = {error.position: error.detail for error in frame.results.errors}
        for position, number in enumerate(frame.results.id):
            if (reply := self._replies.pop(number)).done():
                continue
            if (detail := errors.get(position)) is None:
                reply.set_result(parti.Reply(frame.results.payload[position], 1))
            else:
                reason, executed = parti.Reason(detail.reason), parti.Executed(detail.executed)
                error = parti.PartiError(detail.message, reason, executed)
                is_refusal = executed is parti.Executed.NO
                reply.set_exception(
                    parti.NotExecuted(detail.message, reason) if is_refusal else error
                )


class Stock(parti.Entity, name="Log"):  # as the application of the host's tests names its kind
    async def take(self, number: int) -> None:
        await Entity.current.handle(number)


class Checkout(parti.Entity):
    @parti.shared
    async def buy(self, number: int) -> None:
        await self.entity(Stock, "stock", timeout=PLAIN_S).take(number)


class Entity(Queue):
    """The turns of one entity in a Python worker."""

    current = None

    @classmethod
    def patches(cls):
        nothing = AsyncMock(return_value="")  # in place of two questions to the sidecar
        return [(database_health, "_cluster_id", nothing), (DatabaseCheck, "conflict", nothing)]

    @asynccontextmanager
    async def serving(self):
        Entity.current, self.sidecar = self, Sidecar()
        with (
            patch.object(_worker, "Sidecar", lambda _address: self.sidecar),
            patch.object(parti.EntityWorker, "_send", self.sidecar.send),
        ):
            async with self.worker(), asyncio.TaskGroup() as self._tasks:
                await asyncio.wait_for(self.sidecar.started.wait(), 60)
                yield

    def worker(self):
        return parti.EntityWorker(Stock, Checkout, address=NO_ADDRESS, store=MemoryStore())

    def ask(self, number, timeout_s):
        return Proxy(self.sidecar, Stock, "stock", None, timeout_s).take(number)

    def arrive(self, number, _key, timeout_ms):
        self._tasks.create_task(self._call(number, timeout_ms / 1000))

    async def _call(self, number, timeout_s):
        try:
            await self.ask(number, timeout_s)
        except parti.PartiError as error:
            outcome = {"NO": REFUSED, "YES": FAILED}.get(error.executed.name, UNKNOWN)
            self.ends[number](outcome, error.reason.name)
        else:
            self.ends[number](ANSWERED)


class Nested(Entity):
    """Shared methods of many entities, which all call one entity."""

    in_order_up_to = 0

    def ask(self, number, timeout_s):
        return Proxy(self.sidecar, Checkout, str(number % 16), None, timeout_s).buy(number)


class Hosted(Entity):
    """The entity host, with its queue of jobs and its connections to an application."""

    @asynccontextmanager
    async def worker(self):
        application = Application()
        application.turns["take"] = self._take
        await application.start()
        endpoint = Endpoint("127.0.0.1", application.port)
        host = Host(endpoint, address=NO_ADDRESS, store=MemoryStore())
        running = asyncio.create_task(host.run())
        try:
            yield
        finally:
            host.stop()
            await running
            await application.stop()

    async def _take(self, _line, number):
        await self.handle(number)
        return {"ok": None}


QUEUES = (Entity, Nested, Hosted)
