"""Single messages on their way through the router, as one shared stream.

`Router.Send` and pings have no stream of their own. All of them share one pseudo stream here:
what arrives in one turn of the loop enters the router as one batch, and each caller is told one
outcome. The router bounds the unanswered messages of a stream, so of all these together, and gives
every message an outcome by its deadline: nothing here waits for ever.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec

from parti_shard.errors import Failure, PartiError
from parti_shard.ids import StreamId
from parti_shard.member.router import Router
from parti_shard.messages.batches import SendBatch
from parti_shard.messages.outboxes import CLIENT, Destination
from parti_sidecar.host.host import NOT_READY, Host
from parti_sidecar.rpc.frame_codec import waiting_for


class SendRequest(msgspec.Struct, frozen=True):
    """One message to send."""

    partition: int  # or BY_KEY
    key: bytes
    payload: bytes
    timeout_ms: int  # 0: the router's default
    headers: bytes = b""  # serialized
    idempotent: bool = False
    ping: bool = False


class Outcome(msgspec.Struct, frozen=True):
    """The reply to a message that succeeded."""

    epoch: int
    payload: bytes


class UnarySends:
    """The pseudo stream of this process. It opens with the first message after the router is."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._router: Router | None = None
        self._stream = StreamId(0)
        self._last_id = 0
        self._waiting: dict[int, Callable[[Outcome | Failure], None]] = {}
        self._batch = SendBatch([], [], [], [], [])

    async def send(self, message: SendRequest) -> Outcome:
        """Route one message. Raises PartiError with its failure."""
        future: asyncio.Future[Outcome | Failure] = asyncio.get_running_loop().create_future()
        message_id = self.submit(
            message, lambda outcome: None if future.done() else future.set_result(outcome)
        )
        try:
            outcome = await future
        except asyncio.CancelledError:
            self._abandon(message_id)
            raise
        if isinstance(outcome, Failure):
            raise PartiError(outcome)
        return outcome

    def submit(self, message: SendRequest, tell: Callable[[Outcome | Failure], None]) -> int:
        """Route one message and give its id; `tell` is called once, later. Raises PartiError."""
        if self._router is None:
            self._open()
        message_id = self._last_id = self._last_id + 1
        if not self._batch.ids:
            asyncio.get_running_loop().call_soon(self._flush)
        self._append(message_id, message)
        self._waiting[message_id] = tell
        return message_id

    def give_up(self, failure: Failure) -> None:
        """Tell this to all who wait."""
        waiting, self._waiting = self._waiting, {}
        for message_id, tell in waiting.items():
            self._abandon(message_id)
            tell(failure)

    def partition_of(self, key: bytes, epoch: int) -> int:
        """Where the message of a key ran that was answered under this epoch."""
        member = self._host.member
        assert member is not None
        return member.table.partition_of(key, epoch)

    def _abandon(self, message_id: int) -> None:
        """The caller is gone: its message leaves room for those of others."""
        assert self._router is not None
        self._waiting.pop(message_id, None)
        self._router.abandon(self._stream, message_id, self._host.now_ms())
        self._host.settle()

    def _open(self) -> None:
        router = self._host.router
        if router is None:
            raise PartiError(NOT_READY)
        self._router = router
        self._stream = self._host.new_stream_id()
        router.open_client(self._stream)
        self._host.add_writer(Destination(CLIENT, self._stream), self._drain)

    def _append(self, message_id: int, message: SendRequest) -> None:
        batch = self._batch
        position = len(batch.ids)
        batch.ids.append(message_id)
        batch.partitions.append(message.partition)
        batch.keys.append(message.key)
        batch.payloads.append(message.payload)
        batch.timeouts_ms.append(message.timeout_ms)
        if message.headers:
            batch.headers[position] = message.headers
        if message.idempotent:
            batch.idempotent_at.append(position)
        if message.ping:
            batch.ping_at.append(position)

    def _flush(self) -> None:
        """Hand over what this turn of the loop has gathered."""
        batch, self._batch = self._batch, SendBatch([], [], [], [], [])
        batch.waiting = waiting_for(batch.headers)
        assert self._router is not None
        try:
            self._router.client_frame(self._stream, batch, self._host.now_ms())
            self._host.settle()
        except Exception as error:  # noqa: BLE001  # nobody awaits a callback: the host must know
            self._host.fail(error)

    def _drain(self) -> None:
        """Give the outcomes to those who wait; who has gone away gets none."""
        assert self._router is not None
        while (batch := self._router.take_client(self._stream)) is not None:
            for position, message_id in enumerate(batch.ids):
                tell = self._waiting.pop(message_id, None)
                if tell is None:
                    continue
                failure = batch.failures.get(position)
                if failure is None:
                    epoch = batch.epochs[position] if batch.epochs else 0
                    tell(Outcome(epoch, batch.payloads[position]))
                else:
                    tell(failure)
