"""The client: sends messages by key or partition, and looks at the table."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterable, Mapping
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Self, TypeVar, cast

import grpc
import grpc.aio

from parti import _limits as limits
from parti._arguments import (
    checked_key,
    kind_of,
    seconds,
    seconds_or_none,
    send_timeout,
)
from parti._errors import NotExecuted, PartiError, Reason
from parti._kv.client import Kv
from parti._kv.item_sets import ItemSet
from parti._kv.locks import Election, Lock
from parti._sending.pending import Item
from parti._sending.stream import Link, target_of
from parti._transport import calls as transport
from parti._transport.connection import Sidecar
from parti._values import ClientCounts, Location, Outgoing, Phase, Reply, TableChange
from parti_proto import app_pb2

if TYPE_CHECKING:
    from parti.entities._model.entity import Entity

E = TypeVar("E", bound="Entity")


class Client:
    """Sends messages to the owners of their partitions, through the sidecar of this pod.

    Use it as `async with Client() as client`, one per process: all its messages share one
    stream and travel in batches. It connects in the background and again whenever the sidecar
    restarts; messages wait for that within their timeout.

    Messages are refused, retried and reported by one rule: what certainly did not run is sent
    again within its timeout (`retry=False`: raised at once); what may have run is sent again
    only if it is `idempotent`, and is an `UnknownOutcome` otherwise. Messages that one caller
    awaits one after the other stay in order; of messages in flight together, one that was
    refused and sent again falls behind the others.
    """

    def __init__(self, address: str | None = None, *, retry: bool = True) -> None:
        """Prepare a client.

        Args:
            address: of the sidecar, `host:port` or `unix:/path`; default `$PARTI_ADDRESS`,
                then 127.0.0.1:5100.
            retry: send again what is safe to send again.
        """
        self.address = transport.resolve_address(address)
        self._retry = bool(retry)
        self._sidecar: Sidecar | None = None
        self._link: Link | None = None
        self._kv: Kv | None = None

    async def __aenter__(self) -> Self:
        """Start connecting; does not wait for it (`ready` does)."""
        if self._link is not None:
            raise RuntimeError("this client is already open")
        self._sidecar = Sidecar(self.address)
        self._link = Link(self._sidecar, retry=self._retry)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection; messages still waiting are refused or become unknown."""
        async with contextlib.AsyncExitStack() as closing:  # all of it, also if it is cancelled
            for part in (self._sidecar, self._link, self._kv):
                if part is not None:
                    closing.push_async_callback(part.close)
            self._sidecar = self._link = self._kv = None

    async def ready(self, timeout: float | timedelta = 30.0) -> None:  # noqa: ASYNC109 - a plain bound
        """Wait until the sidecar takes messages; raises `NotExecuted` after `timeout` seconds."""
        await self._open_link().wait_ready(seconds(timeout))

    @property
    def counts(self) -> ClientCounts:
        """What has happened so far, and what waits now."""
        link = self._open_link()
        pending = link.pending
        return ClientCounts(
            link.connects_count,
            pending.retries_count,
            pending.overloads_count,
            pending.items_count,
        )

    @property
    def kv(self) -> Kv:
        """The replicated key-value store."""
        if self._kv is None:
            self._kv = Kv(self._open_sidecar())
        return self._kv

    def items(self, name: str, *, timeout: float | timedelta = 30.0) -> ItemSet:
        """Return a set of named items; `timeout` is that of each request to the store."""
        return ItemSet(self.kv, name, timeout)

    def entity(
        self,
        kind: type[E],
        key: str,
        *,
        call_id: str | None = None,
        timeout: float | timedelta = 30.0,
    ) -> E:
        """Stand for an entity: `await client.entity(Cart, "alice").add("apple")`.

        Each call is sent until it is answered, and has one effect. It raises the entity's
        `EntityError`, or what `send` raises.

        Args:
            kind: a subclass of `Entity`.
            key: which one.
            call_id: names the call, so that you can repeat it yourself: the same method of the
                same entity under the same id gives its first answer and does not run again.
            timeout: seconds for each call.
        """
        from parti.entities._model.proxy import Proxy  # noqa: PLC0415 - only for their users

        return cast("E", Proxy(self.send, kind, key, call_id, timeout))

    def lock(
        self,
        name: bytes | str,
        *,
        value: bytes | str = b"",
        ttl: float | timedelta | None = None,
        cancel_on_loss: bool = False,
    ) -> Lock:
        """Make a named lock of the whole cluster: `async with client.lock("reports") as lock`.

        Args:
            name: what is locked.
            value: what others see of the holder.
            ttl: seconds until the lock of a holder that fell silent is free (default 10).
            cancel_on_loss: when the lock is lost, cancel the block and raise `LockLost`.
        """
        return Lock(self.kv, name, value=value, ttl=ttl, cancel_on_loss=cancel_on_loss)

    def elect(
        self,
        name: bytes | str,
        value: bytes | str = b"",
        *,
        ttl: float | timedelta | None = None,
        cancel_on_loss: bool = False,
    ) -> Election:
        """Stand for an election: `async with client.elect("main", "pod-1") as leading`."""
        return Election(self.kv, name, value=value, ttl=ttl, cancel_on_loss=cancel_on_loss)

    async def send(
        self,
        *,
        key: bytes | str | None = None,
        partition: int | None = None,
        payload: bytes | str = b"",
        headers: Mapping[str, str] | None = None,
        timeout: float | timedelta = 30.0,  # noqa: ASYNC109 - goes with the message to the owner
        idempotent: bool = False,
    ) -> Reply:
        """Send one message and wait for its reply.

        Cancelling the call, as `asyncio.wait_for` does, does not take the message back: it may
        still run. Give a `timeout` instead.

        Args:
            key: routed by the hash of its bytes; all messages of one key go to one partition. Text
                that people type has to be normalized before: `unicodedata.normalize("NFC", key)`.
            partition: routed as it says; give either this or `key`.
            payload: opaque to parti.
            headers: small text values for the handler.
            timeout: seconds until nobody waits for the reply any more.
            idempotent: it may run more than once, so it is sent again when unsure.

        Raises:
            NotExecuted: it did not run.
            UnknownOutcome: it may have run.
            HandlerFailed: it ran and the handler raised.
        """
        link = self._link or self._open_link()
        future = link.send(key, partition, payload, headers, timeout, idempotent)
        return await future

    async def send_many(
        self,
        messages: Iterable[Outgoing],
        *,
        timeout: float | timedelta = 30.0,  # noqa: ASYNC109 - goes with the messages to their owners
    ) -> list[Reply | PartiError]:
        """Send many messages and return their outcomes in the same order.

        An outcome that is not a `Reply` is the error that `send` would have raised. The timeout
        is one for all.
        """
        link = self._open_link()
        deadline = link.loop.time() + send_timeout(timeout)
        batch = Batch(link.loop)
        try:
            for message in each_of(messages):
                await batch.wait_for_room()
                index = batch.add()
                try:
                    item = item_of(link, message, deadline)
                    item.batch, item.index = batch, index
                    if not link.pending.has_room(item, share=limits.BULK_SHARE):
                        await until_room(link, batch, item)
                    link.offer(item)
                except PartiError as error:
                    batch.settle(index, error)
                except (TypeError, ValueError) as error:  # others are on their way already
                    batch.settle(index, NotExecuted(str(error), Reason.INVALID_ARGUMENT))
            return await batch.wait()
        finally:
            batch.abandoned = True

    async def locate(
        self,
        *,
        key: bytes | str | None = None,
        partition: int | None = None,
        timeout: float | timedelta = 5.0,  # noqa: ASYNC109 - the call's own
    ) -> Location:
        """Say where a key or partition lives now, as far as the sidecar knows.

        Raises `NotExecuted` if nobody says so within `timeout` seconds.
        """
        channel = self._open_sidecar().channel
        request = app_pb2.LocateRequest()
        timeout_s = seconds_or_none(timeout)
        number = target_of(key, partition)
        if key is None:
            request.partition = number
        else:
            request.key = checked_key(key)
        try:
            reply = await transport.call(
                channel, "Router/Locate", request, app_pb2.LocateReply, timeout_s
            )
        except grpc.aio.AioRpcError as error:
            failure = transport.error_from_status(error)
            if isinstance(failure, NotExecuted):
                raise failure from None
            raise NotExecuted(failure.message, failure.reason) from None  # it only reads
        return location(reply.partition, reply.owner_name, reply.table_index)

    async def watch_table(self) -> AsyncGenerator[TableChange, None]:
        """Yield the whole table, then every change; after a lost connection the whole again."""
        channel = self._open_sidecar().channel
        request = app_pb2.WatchTableRequest()
        backoff = transport.Backoff()
        while True:
            call = transport.Watch(channel, "Router/WatchTable", request, app_pb2.TableEvent)
            try:
                while (event := await call.read()) is not grpc.aio.EOF:
                    backoff.reset()
                    yield table_change(event)
            except grpc.aio.AioRpcError as error:
                failure = transport.error_from_status(error)
                if transport.lasting(failure):
                    raise failure from None
            finally:
                call.cancel()
            await asyncio.sleep(backoff.next_s())

    def _open_link(self) -> Link:
        if self._link is None:
            raise RuntimeError("the client is not open: use `async with Client() as client`")
        return self._link

    def _open_sidecar(self) -> Sidecar:
        self._open_link()
        assert self._sidecar is not None
        return self._sidecar


class Batch:
    """Collects the outcomes of one `send_many`, a bounded window of them at a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.abandoned = False  # nobody waits any more: what is not sent yet stays here
        self._loop = loop
        self._outcomes: list[Reply | PartiError | None] = []
        self._open_count = 0
        self._waiter: asyncio.Future[None] | None = None
        self._wake_at_count = 0

    def add(self) -> int:
        """Make room for one outcome and return its index."""
        self._outcomes.append(None)
        self._open_count += 1
        return len(self._outcomes) - 1

    def settle(self, index: int, outcome: Reply | PartiError) -> None:
        """Record one outcome."""
        assert self._outcomes[index] is None
        self._outcomes[index] = outcome
        self._open_count -= 1
        waiter = self._waiter
        if waiter is not None and self._open_count <= self._wake_at_count and not waiter.done():
            waiter.set_result(None)

    async def wait_for_room(self) -> None:
        """Return when another message may be added."""
        if self._open_count >= limits.SEND_MANY_WINDOW:
            await self._wait_until(limits.SEND_MANY_WINDOW // 2)

    async def wait_for_one(self) -> None:
        """Return when a message is settled, or soon: those of others make room as well."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.RETRY_DELAY_MS / 1000):
                await self._wait_until(self._open_count - 1)

    async def wait(self) -> list[Reply | PartiError]:
        """Return all outcomes when there are all."""
        if self._open_count:
            await self._wait_until(0)
        return [outcome for outcome in self._outcomes if outcome is not None]

    async def _wait_until(self, open_count: int) -> None:
        self._wake_at_count = open_count
        self._waiter = self._loop.create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None


async def until_room(link: Link, batch: Batch, item: Item) -> None:
    """Wait in a full client; raises `NotExecuted` when it is too late for the message."""
    while not link.pending.has_room(item, share=limits.BULK_SHARE):
        if link.loop.time() >= item.deadline:
            await asyncio.sleep(0)  # there may be many of them
            text = "this client held too many other messages until the deadline"
            raise NotExecuted(text, Reason.DEADLINE_EXCEEDED)
        await batch.wait_for_one()


def item_of(link: Link, message: Outgoing, deadline: float) -> Item:
    """Check one message of a `send_many` and make its item."""
    if not hasattr(message, "partition"):
        raise TypeError(f"each message must be an Outgoing, not {kind_of(message)}")
    parts = message.key, message.partition, message.payload, message.headers, message.idempotent
    return link.make_item(*parts, deadline)


def each_of(messages: Iterable[Outgoing]) -> Iterable[Outgoing]:
    """Return what can be gone through; a single message cannot."""
    if not (isinstance(messages, Iterable) or hasattr(messages, "__getitem__")):
        raise TypeError(f"a list of Outgoing is wanted, not {kind_of(messages)}")
    return messages


def location(state: app_pb2.PartitionState, owner_name: str, table_index: int) -> Location:
    """Make the public value of a partition's state."""
    return Location(
        state.partition,
        state.owner,
        owner_name,
        state.epoch,
        Phase(state.phase),
        state.target,
        table_index,
    )


def table_change(event: app_pb2.TableEvent) -> TableChange:
    """Make the public value of one step of the table."""
    names = dict(event.member_names)
    changed = tuple(
        location(state, names.get(state.owner, ""), event.table_index) for state in event.changed
    )
    return TableChange(event.table_index, event.partitions, event.whole, changed, names)
