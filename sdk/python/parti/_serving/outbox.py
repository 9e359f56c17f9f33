"""Buffers a worker's results and state changes until its stream takes them.

Everything that became ready in one loop iteration is sent as one frame. An epoch's results are
always sent before its `Released`.
"""

from collections import deque
from collections.abc import Callable

from parti import _limits as limits
from parti._errors import Executed, Reason
from parti_common.streams.packed import pack
from parti_proto import app_pb2, errors_pb2


class Outbox:
    """The outgoing side of one attachment. Bounded by the credits that the worker granted."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.results_count = 0
        self.sealed_count = 0
        self.packed = False  # whether the sidecar reads packed frames
        # The state of each unanswered message that asked for a streamed reply, by id.
        self.flows: dict[int, object] = {}
        self._wake = wake
        self._chunk_ids: list[int] = []
        self._chunks: list[bytes] = []
        self._ids: list[int] = []
        self._payloads: list[bytes] = []
        self._errors: list[errors_pb2.ItemError] = []
        self._size_bytes = 0
        self._full: deque[app_pb2.WorkerFrame | bytes] = deque()  # sealed frames, oldest first
        self._started: list[app_pb2.Started] = []
        self._released: list[app_pb2.Released] = []
        self._retries: dict[int, int] = {}  # how many are running, by partition
        self._closing = False
        self._closing_within_ms = 0

    def succeed(self, message_id: int, payload: bytes) -> None:
        """Answer a message."""
        self.results_count += 1
        first = not self._ids
        self._ids.append(message_id)
        self._payloads.append(payload)
        self._size_bytes += len(payload)
        if self._size_bytes >= limits.FRAME_BYTES_TARGET:
            self._seal()
        if first:
            self._wake()

    def add_chunk(self, message_id: int, payload: bytes) -> None:
        """Queue a chunk of a streamed reply."""
        first = not self._chunk_ids
        self._chunk_ids.append(message_id)
        self._chunks.append(payload)
        self._size_bytes += len(payload) + limits.CHUNK_OVERHEAD_BYTES
        if self._size_bytes >= limits.FRAME_BYTES_TARGET:
            self._seal()
        if first:
            self._wake()

    def mark_interruptible(self, message_id: int) -> None:
        """Report that a streamed reply ends as soon as its partition is revoked."""
        frame = app_pb2.WorkerFrame()
        frame.results.chunks.interruptible.append(message_id)
        self._full.append(frame)
        self._wake()

    def fail(
        self,
        message_id: int,
        reason: Reason,
        executed: Executed,
        text: str,
        partitions: int = 0,
        *,
        indirect: bool = False,
    ) -> None:
        """Answer a message with an error."""
        detail = errors_pb2.ErrorDetail(
            reason=errors_pb2.Reason.Name(reason),
            executed=errors_pb2.Executed.Name(executed),
            message=text[: limits.ERROR_TEXT_CHARS_MAX],
            partitions=partitions,
            indirect=indirect,
        )
        self._errors.append(errors_pb2.ItemError(position=len(self._ids), detail=detail))
        self.succeed(message_id, b"")

    def start(self, partition: int, epoch: int) -> None:
        """Queue `Started`, which lets the sidecar deliver messages of this epoch."""
        self._started.append(app_pb2.Started(partition=partition, epoch=epoch))
        self._wake()

    def release(self, partition: int, epoch: int, error: str = "") -> None:
        """Queue `Released` for a finished epoch; `error` is why `on_assigned` failed, if it did."""
        text = error[: limits.ERROR_TEXT_CHARS_MAX]
        self._released.append(app_pb2.Released(partition=partition, epoch=epoch, error=text))
        self._wake()

    def report(self, counts: app_pb2.EntityCounts) -> None:
        """Queue the counters of an entity worker."""
        self._full.append(app_pb2.WorkerFrame(entity_counts=counts))
        self._wake()

    def report_awaiting(self, keys: list[bytes]) -> None:
        """Queue the keys of the entities whose turns await."""
        self._full.append(app_pb2.WorkerFrame(awaiting_keys=keys))
        self._wake()

    def report_feeds(self, counts: app_pb2.FeedCounts) -> None:
        """Queue a report about the worker's feeds."""
        self._full.append(app_pb2.WorkerFrame(feed_counts=counts))
        self._wake()

    def report_health(self, report: app_pb2.HealthReport) -> None:
        """Queue the result of the worker's health checks."""
        self._full.append(app_pb2.WorkerFrame(health=report))
        self._wake()

    def report_crash(self, partitions: list[int]) -> None:
        """Queue the report that the application behind this worker has died with this work."""
        self._full.append(app_pb2.WorkerFrame(crash=app_pb2.Crash(partitions=partitions)))
        self._wake()

    def count_retry(self, partition: int, change: int) -> None:
        """Count a retry's start (1) or end (-1); queue the retrying partitions if they change."""
        before = self._retries.pop(partition, 0)
        if before + change:
            self._retries[partition] = before + change
        if not (before and before + change):
            retrying = app_pb2.Retrying(partitions=list(self._retries))
            self._full.append(app_pb2.WorkerFrame(retrying=retrying))
            self._wake()

    def report_load(self, load: app_pb2.Load) -> None:
        """Queue a report of handler time and charges."""
        self._full.append(app_pb2.WorkerFrame(load=load))
        self._wake()

    def close(self, within_ms: int = 0) -> None:
        """Queue the request that the sidecar revoke all partitions within this time."""
        self._closing, self._closing_within_ms = True, within_ms
        self._wake()

    def take(self) -> app_pb2.WorkerFrame | bytes | None:
        """Return the next frame, as bytes if it is packed, or None if there is nothing to send."""
        if self._ids or self._chunk_ids:
            self._seal()
        if not (self._full or self._started or self._released or self._closing):
            return None
        frame = self._full.popleft() if self._full else app_pb2.WorkerFrame()
        if isinstance(frame, bytes):
            return frame
        if self._started:
            frame.started.extend(self._started)
            self._started = []
        if not self._full and (self._released or self._closing):
            frame.released.extend(self._released)
            frame.closing, frame.closing_within_ms = self._closing, self._closing_within_ms
            self._released, self._closing = [], False
        return frame

    def _seal(self) -> None:
        self.sealed_count += 1
        if self.packed and not (self._errors or self._chunk_ids):
            no_epochs: list[int] = []
            self._full.append(pack((self._ids, no_epochs, self._payloads)))
        else:
            self._full.append(self._results_frame())
        if self.flows:
            for message_id in self._ids:
                self.flows.pop(message_id, None)
        self._ids, self._payloads, self._errors = [], [], []
        self._size_bytes = 0

    def _results_frame(self) -> app_pb2.WorkerFrame:
        frame = app_pb2.WorkerFrame()
        results = frame.results  # filled in place: payloads are copied once
        results.id.extend(self._ids)
        results.payload.extend(self._payloads)
        if self._errors:
            results.errors.extend(self._errors)
        if self._chunk_ids:
            results.chunks.id.extend(self._chunk_ids)
            results.chunks.payload.extend(self._chunks)
            self._chunk_ids, self._chunks = [], []
        return frame
