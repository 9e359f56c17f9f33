"""Streamed replies at the owner: relay the worker's chunks within their windows, and cancel.

The owner keeps its own count of each window, so a worker that ignores it cannot fill the sidecars'
memory. A stream whose chunk cannot be relayed fails at once. So the chunks that an origin receives
are a prefix without gaps, and a success is never reported after a missing chunk.
"""

from typing import Final

from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import StreamId
from parti_shard.limits import CHUNK_OVERHEAD_BYTES, STREAM_WINDOW_BYTES
from parti_shard.messages.arrival import Arrival, Flow
from parti_shard.messages.batches import CANCEL, Chunks
from parti_shard.messages.context import Core
from parti_shard.messages.outboxes import ResultOutbox, chunks_unread
from parti_shard.owner.attached_worker import Worker
from parti_shard.owner.intake import Intake

_CANCELLED: Final = Failure(Reason.CANCELLED, Executed.NO, "cancelled while it waited at the gate")
_WINDOW_IGNORED: Final = Failure(
    Reason.OVERLOADED,
    Executed.UNKNOWN,
    f"the stream was cancelled: the worker exceeded its window of {STREAM_WINDOW_BYTES} bytes",
)


class OwnerStreams:
    """The part of the owner that only streamed replies use. The messages hold all its state."""

    def __init__(self, core: Core, intake: Intake) -> None:
        self._core = core
        self._intake = intake

    def delivered(self, flow: Flow, delivery_id: int) -> None:
        """Open the window of a message that is handed to the worker under this id."""
        flow.delivery_id, flow.room_bytes = delivery_id, STREAM_WINDOW_BYTES

    def answered(self, item: Arrival, delivery_id: int) -> None:
        """Forget a stream whose final result has arrived."""
        self._intake.holdings[item.partition].interruptible.discard(delivery_id)
        if item.stream is not None:
            self._intake.streamed.pop((item.stream.id, item.id), None)

    def relay(self, worker: Worker, chunks: Chunks) -> None:
        """Pass the worker's chunks to their origins. Raises MalformedFrameError."""
        delivered, dirty = worker.delivered, self._core.dirty
        for delivery_id in chunks.interruptible:
            self._mark_interruptible(delivered.get(delivery_id), delivery_id)
        for delivery_id, payload in zip(chunks.ids, chunks.payloads, strict=True):
            item = delivered.get(delivery_id)
            if item is None:
                continue
            flow, stream = item.flow, item.stream
            if flow is None:
                raise MalformedFrameError(f"message {delivery_id} did not ask for chunks")
            flow.produced = True
            if flow.cancelled or stream is None:
                continue
            outbox = stream.outbox
            problem = self._problem(flow, payload, outbox)
            if problem is not None:
                self._cancel_running(worker, flow)
                self._intake.answer_failure(item, problem)
                continue
            flow.room_bytes -= len(payload) + CHUNK_OVERHEAD_BYTES
            if not outbox.ids:
                dirty[stream.destination] = None
            outbox.add_chunk(item.id, payload)

    def _mark_interruptible(self, item: Arrival | None, delivery_id: int) -> None:
        if item is not None and item.flow is not None:
            holding = self._intake.holdings[item.partition]
            if holding.epoch == item.epoch:
                holding.interruptible.add(delivery_id)

    def _problem(self, flow: Flow, payload: bytes, outbox: ResultOutbox) -> Failure | None:
        """Return the failure of a stream that may not send this chunk, or None."""
        limits = self._core.limits
        if flow.room_bytes <= 0:
            self._core.stats.hit("stream_window_bytes")
            return _WINDOW_IGNORED
        if len(payload) > limits.payload_bytes_max:
            text = f"chunk of {len(payload)} bytes, limit {limits.payload_bytes_max}"
            return Failure(Reason.PAYLOAD_TOO_LARGE, Executed.YES, text)
        if outbox.chunk_bytes > limits.answers_unread_bytes_max:
            self._core.stats.hit("answers_unread_bytes_max")
            return chunks_unread(outbox.chunk_bytes)
        return None

    def pass_windows(
        self, worker: Worker | None, stream: StreamId, windows: dict[int, int]
    ) -> None:
        """Apply an origin's window updates and cancellations; ignore those for ended streams."""
        for item_id, size_bytes in windows.items():
            item = self._intake.streamed.get((stream, item_id))
            if item is None:
                continue
            if item.intake_timer is not None:
                if size_bytes == CANCEL:
                    self._cancel_waiting(item)
                continue
            assert worker is not None, "the messages of a lost worker are answered"
            assert item.flow is not None
            if size_bytes == CANCEL:
                self._cancel_running(worker, item.flow)
            else:
                self._widen(worker, item.flow, size_bytes)

    def cancel_orphans(self, worker: Worker | None) -> None:
        """Cancel the running streams whose origin has disconnected."""
        streamed = self._intake.streamed
        for name, item in list(streamed.items()):
            if item.stream is None or not item.stream.open:
                del streamed[name]
                if item.stream is not None and worker is not None and item.flow is not None:
                    self._cancel_running(worker, item.flow)

    def _widen(self, worker: Worker, flow: Flow, size_bytes: int) -> None:
        """Return bytes to a window, up to its initial size."""
        size_bytes = min(size_bytes, STREAM_WINDOW_BYTES - flow.room_bytes)
        if size_bytes > 0 and not flow.cancelled:
            flow.room_bytes += size_bytes
            worker.windows[flow.delivery_id] = worker.windows.get(flow.delivery_id, 0) + size_bytes
            self._core.dirty[worker.destination] = None

    def _cancel_waiting(self, item: Arrival) -> None:
        holding = self._intake.holdings[item.partition]
        holding.join_keys()
        holding.queue.remove(item)
        self._intake.refuse(item, _CANCELLED)
        self._intake.make_ready(holding)

    def _cancel_running(self, worker: Worker, flow: Flow) -> None:
        """Order the worker to stop. The message keeps its credit until the worker answers."""
        flow.cancelled = True
        worker.windows[flow.delivery_id] = CANCEL
        self._core.dirty[worker.destination] = None
