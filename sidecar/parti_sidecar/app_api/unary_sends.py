"""Routes single messages (`Router.Send`, pings) through one shared client stream of the router.

Messages that arrive in one loop iteration enter the router as one batch, and each caller gets one
outcome. The router's per-stream limit on unanswered messages applies to all of them together, and
it settles every message by its deadline.
"""

import asyncio
from collections.abc import Callable

from parti_shard.errors import Failure, PartiError
from parti_shard.ids import StreamId
from parti_shard.member.router import Router
from parti_shard.messages.batches import Chunks, SendBatch
from parti_shard.messages.outboxes import CLIENT, destination_of
from parti_shard.origin.reserve import SLOW_KEYS_FROM
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.rpc.frame_codec import waiting_for
from parti_sidecar.running.sidecar import NOT_READY, RunningSidecar


class UnarySends:
    """The shared stream for single messages; it opens on first use once the router exists."""

    def __init__(self, sidecar: RunningSidecar) -> None:
        self._sidecar = sidecar
        self._router: Router | None = None
        self._stream = StreamId(0)
        self._last_id = 0
        self._waiting: dict[int, Callable[[Outcome | Failure], None]] = {}
        self._batch = SendBatch([], [], [], [], [])
        # The receivers of the chunks of streamed replies, by message id.
        self._readers: dict[int, Callable[[bytes], None]] = {}
        self.unread_chunk_bytes = 0  # buffered by all `ReplyStream`s of this object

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

    def submit(self, message: SendRequest, on_done: Callable[[Outcome | Failure], None]) -> int:
        """Route one message and return its id; `on_done` is called once, later. Raises
        PartiError.
        """
        if self._router is None:
            self._open()
        message_id = self._last_id = self._last_id + 1
        if not self._batch.ids:
            asyncio.get_running_loop().call_soon(self._flush)
        self._append(message_id, message)
        self._waiting[message_id] = on_done
        return message_id

    def submit_streamed(
        self,
        message: SendRequest,
        on_chunk: Callable[[bytes], None],
        on_done: Callable[[Outcome | Failure], None],
    ) -> int:
        """Route a message like `submit`, with a streamed reply. End with `close_streamed`."""
        message_id = self.submit(message, on_done)
        self._batch.stream_at.append(len(self._batch.ids) - 1)
        self._readers[message_id] = on_chunk
        return message_id

    def return_window(self, message_id: int, size_bytes: int) -> None:
        """Return the bytes of consumed chunks to the window of a streamed reply."""
        windows = self._batch.windows
        if not windows:
            asyncio.get_running_loop().call_soon(self._flush)
        windows[message_id] = windows.get(message_id, 0) + size_bytes

    def close_streamed(self, message_id: int) -> None:
        """Stop receiving a streamed reply, and cancel it unless it has ended."""
        if self._readers.pop(message_id, None) is not None and message_id in self._waiting:
            if message_id in self._batch.ids:
                self._flush()  # the router can only cancel a message that it knows
            self._abandon(message_id)

    def cancel(self, message_id: int) -> bool:
        """Drop a submitted message without calling `on_done`; return whether it was pending."""
        pending = message_id in self._waiting
        if pending:
            self._abandon(message_id)
        return pending

    def give_up(self, failure: Failure) -> None:
        """Fail all pending messages with `failure`."""
        waiting, self._waiting = self._waiting, {}
        for message_id, on_done in waiting.items():
            self._abandon(message_id)
            on_done(failure)

    def partition_of(self, key: bytes, epoch: int) -> int:
        """Return the partition that handled `key` under this epoch, which may predate a split."""
        member = self._sidecar.member
        assert member is not None
        return member.table.partition_of(key, epoch)

    def _abandon(self, message_id: int) -> None:
        """Drop a message whose caller is gone, so that it stops counting against the limits."""
        assert self._router is not None
        self._waiting.pop(message_id, None)
        self._router.abandon(self._stream, message_id, self._sidecar.now_ms())
        self._sidecar.settle()

    def _open(self) -> None:
        router = self._sidecar.router
        if router is None:
            raise PartiError(NOT_READY)
        self._router = router
        self._stream = self._sidecar.new_stream_id()
        router.open_client(self._stream)
        self._sidecar.add_writer(destination_of(CLIENT, self._stream), self._drain)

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
        if message.fullness > SLOW_KEYS_FROM:
            if batch.fullness is None:
                batch.fullness = {}
            batch.fullness[message_id] = message.fullness

    def _flush(self) -> None:
        """Pass the batch collected in this loop iteration to the router."""
        batch, self._batch = self._batch, SendBatch([], [], [], [], [])
        batch.waiting = waiting_for(batch.headers)
        assert self._router is not None
        try:
            now_ms = self._sidecar.now_ms()
            self._router.client_frame(self._stream, batch, now_ms)
            self._sidecar.settle(now_ms)
        except Exception as error:  # noqa: BLE001  # a callback has no caller: fail the process
            self._sidecar.fail(error)

    def _drain(self) -> None:
        """Deliver the router's results to the callers that are still waiting."""
        assert self._router is not None
        while (batch := self._router.take_client(self._stream)) is not None:
            if batch.chunks is not None:
                self._pass_chunks(batch.chunks)
            for position, message_id in enumerate(batch.ids):
                on_done = self._waiting.pop(message_id, None)
                if on_done is None:
                    continue
                failure = batch.failures.get(position) if batch.failures else None
                if failure is None:
                    epoch = batch.epochs[position] if batch.epochs else 0
                    on_done(Outcome(epoch, batch.payloads[position]))
                else:
                    on_done(failure)

    def _pass_chunks(self, chunks: Chunks) -> None:
        for message_id, payload in zip(chunks.ids, chunks.payloads, strict=True):
            on_chunk = self._readers.get(message_id)
            if on_chunk is not None:
                on_chunk(payload)
