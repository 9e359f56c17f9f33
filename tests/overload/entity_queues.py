"""An entity's lock and limits in virtual time: in a Python worker, nested, and in the entity host.

The proxies, the workers and their database are the product's. The sidecar is a model that delivers
every message at once, because gRPC's threads cannot run in virtual time. The routed queues
put two real routers in front of it.
"""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, patch

import parti
from parti import _worker
from parti._limits import CHUNK_OVERHEAD_BYTES
from parti.entities._model import proxy
from parti.entities._model.proxy import Proxy
from parti.entities._runtime import database_health
from parti.entities._runtime.database_check import DatabaseCheck
from parti.entities.stores.sqlite import MemoryStore
from parti_host.host import Host
from parti_http1_client.dialling import Endpoint
from parti_proto import app_pb2
from parti_shard.messages.batches import WorkerInput
from tests.overload.judge import ANSWERED, FAILED, REFUSED, UNKNOWN
from tests.overload.queues import FOR_EVER_MS, Origin, Queue
from tests.overload.workloads import PLAIN_S
from tests.parti_host.application import Application
from tests.parti_operator.virtual_time import now_ms

NO_ADDRESS = "unix:/nonexistent/parti.sock"


class Sidecar:
    """Stands in for a worker's connection, its stream, and the clients that call it."""

    def __init__(self):
        self.started, self._woken = asyncio.Event(), asyncio.Event()
        self._ids, self._replies, self._closed = itertools.count(1), {}, False
        self._chunks = {}
        self.on_awaiting = lambda _keys: None
        self.connected_ms = 0

    async def run_stream(self, worker, _kind, first):
        self._worker, self.hello = worker, app_pb2.WorkerFrame.FromString(first).hello
        welcome = app_pb2.Welcome(
            protocol_version=1,
            cluster_id="test",
            partitions=1,
            payload_bytes_max=1 << 20,
            streams_max=1,
        )
        lease = app_pb2.Lease(until_boottime_ms=FOR_EVER_MS, written_boottime_ms=now_ms())
        worker.opened(self, app_pb2.SidecarFrame(welcome=welcome, lease=lease).SerializeToString())
        self._tell(assign=[app_pb2.Assign(partition=0, epoch=1, partitions=1)])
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

    async def send(self, *, key, payload, timeout, **_options):  # noqa: ASYNC109
        _, reply = self._deliver(key, payload, timeout)
        try:
            async with asyncio.timeout(timeout):
                return await reply
        except TimeoutError:
            raise parti.UnknownOutcome("no answer", parti.Reason.DEADLINE_EXCEEDED) from None

    async def stream(self, *, key, payload, timeout, **_options):  # noqa: ASYNC109
        number, reply = self._deliver(key, payload, timeout, streams={"at": [0]})
        chunks = self._chunks[number] = asyncio.Queue()
        reply.add_done_callback(lambda _: chunks.put_nowait(None))
        while (chunk := await chunks.get()) is not None:
            window = {"window_id": [number], "window_bytes": [len(chunk) + CHUNK_OVERHEAD_BYTES]}
            self._tell(deliver=app_pb2.Deliver(streams=window))
            yield chunk
        await reply

    def _deliver(self, key, payload, timeout_s, **more):
        reply = self._replies[number := next(self._ids)] = asyncio.Future()
        columns = {"key": [key.encode()], "payload": [payload], **more}
        columns["timeout_ms"] = [int(timeout_s * 1000)]
        self._tell(deliver=app_pb2.Deliver(id=[number], epoch=[1], **columns))
        return number, reply

    def _tell(self, **parts):
        self._worker.received(app_pb2.SidecarFrame(**parts).SerializeToString())

    def _received(self, frame):
        if frame.started:
            self.started.set()
        if keys := getattr(frame, "awaiting_keys", None):  # 0.7 has none
            self.on_awaiting(frozenset(keys))
        if frame.closing:
            self._tell(revoke=[app_pb2.Revoke(partition=0, epoch=1)])
        chunks = frame.results.chunks
        for number, chunk in zip(chunks.id, chunks.payload, strict=True):
            self._chunks[number].put_nowait(chunk)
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


class Routers(Origin):
    """Carries a proxy's messages through an origin and an owner to a `Sidecar`."""

    def __init__(self, sidecar, tasks, window, credits_):
        self._sidecar, self._tasks, self.window, self.credits = sidecar, tasks, window, credits_
        self._replies = [None]
        sidecar.on_awaiting = self._awaiting
        super().__init__()

    def _awaiting(self, keys):
        self._owner.worker_input(self._worker, WorkerInput(awaiting_keys=keys), now_ms())
        self._step_soon()

    def _attach(self):
        order = {"key_order": self._sidecar.hello.key_order}
        if names := getattr(self._sidecar.hello, "shared_methods", None):  # 0.7 has none
            order["shared_methods"] = frozenset(names)
        super()._attach(**order)

    async def send(self, *, key, payload, headers, timeout):  # noqa: ASYNC109
        self._replies.append(reply := asyncio.Future())
        self.enter(len(self._replies) - 1, key.encode(), payload, int(timeout * 1000))
        return await reply

    def deliver(self, batch):
        for row in zip(batch.ids, batch.keys, batch.payloads, strict=True):
            self._tasks.create_task(self._run(*row))

    async def _run(self, item_id, key, payload):
        sent = self._sidecar.send(key=key.decode(), payload=payload, headers=None, timeout=PLAIN_S)
        self.answer(item_id, (await sent).payload, ran=True)

    def received(self, batch):
        for position, number in enumerate(batch.ids):
            if (failure := batch.failures.get(position)) is None:
                self._replies[number].set_result(parti.Reply(batch.payloads[position], 1))
            else:
                outcome = parti.Reason(failure.reason), parti.Executed(failure.executed)
                self._replies[number].set_exception(parti.PartiError(failure.message, *outcome))


class Stock(parti.Entity, name="Log"):  # as the application of the host's tests names its kind
    async def take(self, number: int) -> None:
        await Entity.current.handle(number)

    @parti.shared
    async def count(self, number: int) -> None:
        await Entity.current.handle(number)


class Checkout(parti.Entity):
    @parti.shared
    async def buy(self, number: int) -> None:
        await self.entity(Stock, "stock", timeout=PLAIN_S).count(number)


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


class Hosted(Entity):
    """The entity host, with its queue of jobs and its connections to an application."""

    @asynccontextmanager
    async def worker(self):
        application = Application()
        application.turns["take"] = application.shared["count"] = self._take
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


class Routed(Entity):
    """An entity whose backlog reaches back to the origin."""

    window, credits, _routers = 8, 1_024, None

    def ask(self, number, timeout_s):
        self._routers = self._routers or Routers(
            self.sidecar, self._tasks, self.window, self.credits
        )
        stock = Proxy(self._routers, Stock, "stock", None, timeout_s)
        return stock.count(number) if self.calls[number].shared else stock.take(number)


class RoutedToOwner(Routed):
    """The backlog waits at the owner, as when many members call the entity."""

    window, credits = 1_024, 16


class RoutedToHost(Routed, Hosted):
    """The entity is written in another language."""


class RoutedNested(Entity):
    """Shared methods and their calls, which pass through the same window of an origin."""

    window, credits, _routers = 8, 1_024, None
    in_order_up_to = 0

    @classmethod
    def patches(cls):
        """Make the inner call's long timeout the default, which inherits the outer deadline."""
        return [*super().patches(), (proxy, "CALL_TIMEOUT_S", PLAIN_S)]

    def worker(self):
        async def send(**message):
            return await self._routers.send(**message)

        parti.EntityWorker._send = staticmethod(send)  # `serving` restores it
        return super().worker()

    def ask(self, number, timeout_s):
        self._routers = self._routers or Routers(
            self.sidecar, self._tasks, self.window, self.credits
        )
        return Proxy(self._routers, Checkout, self.calls[number].key, None, timeout_s).buy(number)


QUEUES = (Entity, Hosted)
ROUTED = (Routed, RoutedToOwner, RoutedToHost)
