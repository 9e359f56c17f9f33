"""Runs the records of a durable consumer, one at a time.

The records run in a task of their own, so that a cancellation, as in a move, does not interrupt
one. The library's `fetch` is not used: it drops a record when it is cancelled, and reports a
deleted consumer as a timeout.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import msgspec
from nats import errors
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from parti import _limits as limits
from parti._values import boottime_ms
from parti.nats._consumer import is_marker
from parti.nats._durable import ACK_WAIT_S, Durable, Position
from parti.nats._server import ANSWER_S, ApiError, Server
from parti_common.net.backoff import LOCAL_RETRY, Backoff, Schedule
from parti_common.tasks import shield, start_task

_PULL_S: Final = 5  # a frozen process attracts records for this long
_GIVE_BACK_S: Final = 2.0
_CUT_OFF_POLL_S: Final = 0.05
BROKER_ERRORS: Final = (OSError, errors.Error, ApiError)
_FAILING: Final = Schedule(limits.ITEM_PAUSE_MS, limits.ITEM_PAUSE_MS_MAX)

RecordHandler = Callable[[Msg], Awaitable[object]]


class Owner(Protocol):
    """Says when a reader may run records, and receives its failures."""

    async def leased(self) -> None:
        """Wait until a record may start."""

    def held(self) -> bool:
        """Return whether the running record still belongs to this reader."""

    def finishing(self) -> contextlib.AbstractContextManager[Callable[[], bool]]:
        """Enclose the end of a reader. Yield a function that says if its record may still run."""

    def failed(self, error: BaseException) -> None: ...

    async def pause(self, backoff: Backoff, schedule: Schedule) -> None: ...


class DurableReader:
    """Pulls one consumer's records, and passes them to the handler one at a time."""

    def __init__(
        self, owner: Owner, server: Server, durable: Durable, handle: RecordHandler
    ) -> None:
        self._owner = owner
        self._server = server
        self._durable = durable
        self._handle = handle
        self._subscription: Subscription | None = None
        self._arrived: asyncio.Queue[Msg | str] = asyncio.Queue()  # a text reports a failure
        self._current: Msg | None = None  # the record that was taken and is not answered yet
        self._handling = False
        self._stopping = False  # needed because the library can swallow a cancellation
        self._failures = Backoff()

    async def run(self) -> None:
        """Run records until cancelled, and then wait for the running one if the owner allows."""
        reading = start_task(self._read_with_retries(), name="parti-consume")
        keeping = start_task(self._keep_alive(reading), name="parti-keep-alive")
        try:
            await shield(reading)
        finally:
            self._stopping = True
            with self._owner.finishing() as may_finish:
                try:
                    while self._handling and may_finish():
                        await asyncio.wait({reading}, timeout=_CUT_OFF_POLL_S)
                finally:
                    keeping.cancel()
                    while reading.cancel():
                        await asyncio.wait({reading}, timeout=limits.ITEM_END_MS / 1000)
                    await self._give_back()

    async def _read_with_retries(self) -> None:
        backoff = Backoff()
        while not self._stopping:
            began_ms = boottime_ms()
            try:
                await self._read()
            except BROKER_ERRORS as error:
                if boottime_ms() - began_ms > limits.ITEM_PAUSE_MS_MAX:
                    backoff.reset()
                self._owner.failed(error)
                await self._give_back()
                await self._owner.pause(backoff, LOCAL_RETRY)

    async def _read(self) -> None:
        batch = await self._durable.open(self._server)
        pull = msgspec.json.encode({"batch": batch, "expires": _PULL_S * 10**9})
        subject = self._server.subject("CONSUMER.MSG.NEXT", self._durable.name)
        client = await self._server.client()
        inbox, self._arrived = client.new_inbox(), asyncio.Queue()
        self._subscription = await client.subscribe(inbox, cb=self._arrived.put)
        with self._server.watching(subject, self._arrived.put_nowait):
            while True:
                await client.publish(subject, pull, inbox)
                for _ in range(batch):
                    if self._stopping:
                        return
                    if (record := await self._next()) is None:
                        break
                    self._current = record
                    await self._owner.leased()
                    await self._run(record)
                    self._current = None

    async def _next(self) -> Msg | None:
        """Return the next record, or None if the pull has expired."""
        async with asyncio.timeout(_PULL_S + ANSWER_S):
            message = await self._arrived.get()
        if isinstance(message, str):
            raise ConnectionError(message or "the connection to NATS has broken")
        if message.reply:
            return message
        if (message.headers or {}).get("Status") != "408":
            raise ApiError(f"consumer {self._durable.name} has ended a pull: {message.headers}")
        return None

    async def _run(self, record: Msg) -> None:
        """Handle a record unless it is done already, and answer the broker."""
        at = Position(record.metadata.sequence.stream, record.metadata.timestamp)
        self._durable.note_delivery(at, record.metadata.sequence.consumer)
        if self._durable.done.covers(at):
            await self._durable.check_order(self._server)
            if record.metadata.num_delivered == 1:  # otherwise only its acknowledgement was late
                self._durable.warn_of_skipping(self._server)
            await self._answer(record, Msg.Ack.Ack)
        elif not await self._attempt(record, at):
            await self._owner.pause(self._failures, _FAILING)
            await self._answer(record, Msg.Ack.Nak)

    async def _attempt(self, record: Msg, at: Position) -> bool:
        """Call the handler, acknowledge its success, and return whether it has succeeded."""
        self._handling = True
        try:
            if not is_marker(record):
                await self._handle(record)
        except Exception as error:  # noqa: BLE001 - the application's
            failure = RuntimeError(f"record {at.sequence} of stream {self._server.stream} failed")
            failure.__cause__ = error
            self._owner.failed(failure)
            return False
        else:
            self._failures.reset()
            if not record.is_acked:  # the handler's own answer may have been `nak`
                self._durable.advance(at)
            await self._answer(record, Msg.Ack.Ack)
            return True
        finally:
            self._handling = False

    async def _answer(self, record: Msg, answer: bytes) -> None:
        """Answer on the present connection, which may be newer than the record's."""
        if not record.is_acked:
            await (await self._server.client()).publish(record.reply, answer)

    async def _keep_alive(self, reading: asyncio.Task[None]) -> None:
        while not reading.done():
            await asyncio.sleep(ACK_WAIT_S / 3)
            if self._current is not None and self._owner.held():
                with contextlib.suppress(*BROKER_ERRORS):  # `_run` skips a second delivery
                    await self._answer(self._current, Msg.Ack.Progress)

    async def _give_back(self) -> None:
        """End the subscription, and then return the unanswered records to the broker.

        If that fails, the broker takes them back after `ACK_WAIT_S`.
        """
        subscription, self._subscription = self._subscription, None
        current, self._current = self._current, None
        if subscription is None:
            return
        with contextlib.suppress(*BROKER_ERRORS):
            async with asyncio.timeout(_GIVE_BACK_S):
                await _drain(subscription)
                waiting = [self._arrived.get_nowait() for _ in range(self._arrived.qsize())]
                for record in (current, *waiting):
                    if isinstance(record, Msg) and record.reply:
                        await self._answer(record, Msg.Ack.Nak)
                await (await self._server.client()).flush()  # the process may exit next


async def _drain(subscription: Subscription) -> None:
    """End a subscription, and receive all that the server has sent to it.

    In the library's `drain`, the PING overtakes the UNSUB, so a record between them is dropped.
    """
    client = subscription._conn  # noqa: SLF001
    if client.is_connected:
        await client._send_unsubscribe(subscription._id)  # noqa: SLF001
        await client.flush()
    await subscription.drain()  # type: ignore[no-untyped-call, unused-ignore]
