"""The router's output side: destinations, their pending answers, and inbound streams.

Answers are buffered in the parallel lists that become the next frame, so taking a frame of ordinary
size copies nothing.
"""

from typing import Final, NewType

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import NO_EPOCH, Epoch, MemberId, PartitionId, StreamId
from parti_shard.limits import CHUNK_OVERHEAD_BYTES
from parti_shard.messages.batches import Chunks, ResultBatch

CLIENT = "client"
PEER = "peer"
INBOUND = "inbound"
WORKER = "worker"
# The stream of this member's own messages. Drivers number theirs from 1.
LOCAL_STREAM = StreamId(0)
_CHUNK: Final = -1  # in place of an epoch, marks a chunk in an outbox

# Identifies one of the driver's writers. Unlike a tuple, a string keeps its hash for each look-up.
Destination = NewType("Destination", str)


def destination_of(kind: str, number: int) -> Destination:
    """Return the destination of a stream, peer or worker. `kind` is one of the names above."""
    return Destination(f"{kind}:{number}")


class ResultOutbox:
    """Answers that wait for the writer of one stream.

    Chunks of streamed replies wait in the same lists, so that no outcome overtakes them. They count
    in `chunk_bytes` instead of `size_bytes`, so that they never displace a plain answer.
    """

    __slots__ = (
        "chunk_bytes",
        "chunk_count",
        "epochs",
        "failures",
        "ids",
        "payloads",
        "size_bytes",
    )

    def __init__(self) -> None:
        self.chunk_count = 0
        self.chunk_bytes = 0
        self._reset()

    def _reset(self) -> None:
        self.ids: list[int] = []
        self.epochs: list[int] = []
        self.payloads: list[bytes] = []
        self.failures: dict[int, Failure] = {}
        self.size_bytes = 0

    def succeed(self, item_id: int, epoch: int, payload: bytes) -> None:
        self.ids.append(item_id)
        self.epochs.append(epoch)
        self.payloads.append(payload)
        self.size_bytes += len(payload)

    def fail(self, item_id: int, epoch: int, failure: Failure) -> None:
        """Append a failure. Its epoch is 0 unless the message ran, as `app.proto` specifies."""
        self.failures[len(self.ids)] = failure
        self.ids.append(item_id)
        self.epochs.append(epoch if failure.executed is Executed.YES else NO_EPOCH)
        self.payloads.append(b"")

    def add_chunk(self, item_id: int, payload: bytes) -> None:
        self.ids.append(item_id)
        self.epochs.append(_CHUNK)
        self.payloads.append(payload)
        self.chunk_count += 1
        self.chunk_bytes += len(payload) + CHUNK_OVERHEAD_BYTES

    def outcome_count(self) -> int:
        return len(self.ids) - self.chunk_count

    def take(self, items_max: int, bytes_target: int) -> ResultBatch | None:
        if not self.ids:
            return None
        if self.chunk_count:
            return self._separate_chunks(self._take_part(items_max, bytes_target))
        if len(self.ids) <= items_max and self.size_bytes <= bytes_target:
            batch = ResultBatch(self.ids, self.epochs, self.payloads, self.failures)
            self._reset()
            return batch
        return self._take_part(items_max, bytes_target)

    def _take_part(self, items_max: int, bytes_target: int) -> ResultBatch:
        count, size_bytes = 0, 0
        for payload in self.payloads[:items_max]:
            count += 1
            size_bytes += len(payload)
            if size_bytes >= bytes_target:
                break
        batch = ResultBatch(self.ids[:count], self.epochs[:count], self.payloads[:count])
        batch.failures = {at: f for at, f in self.failures.items() if at < count}
        self.failures = {at - count: f for at, f in self.failures.items() if at >= count}
        del self.ids[:count], self.epochs[:count], self.payloads[:count]
        self.size_bytes -= size_bytes
        return batch

    def _separate_chunks(self, mixed: ResultBatch) -> ResultBatch:
        """Return the batch with its chunks moved to `chunks`, and correct the counters for them."""
        batch, chunks = ResultBatch([], [], []), Chunks([], [])
        for at, epoch in enumerate(mixed.epochs):
            if epoch == _CHUNK:
                chunks.ids.append(mixed.ids[at])
                chunks.payloads.append(mixed.payloads[at])
                continue
            if at in mixed.failures:
                batch.failures[len(batch.ids)] = mixed.failures[at]
            batch.ids.append(mixed.ids[at])
            batch.epochs.append(epoch)
            batch.payloads.append(mixed.payloads[at])
        if chunks.ids:
            batch.chunks = chunks
            size_bytes = sum(map(len, chunks.payloads))
            self.size_bytes += size_bytes
            self.chunk_count -= len(chunks.ids)
            self.chunk_bytes -= size_bytes + len(chunks.ids) * CHUNK_OVERHEAD_BYTES
        return batch


def answer_dropped(size_bytes: int, unread_bytes: int) -> Failure:
    """Return the failure that replaces an answer which no longer fits into the outbox."""
    text = (
        f"it ran, but its answer of {size_bytes} bytes was dropped: "
        f"{unread_bytes} bytes of answers before it are not read"
    )
    return Failure(Reason.OVERLOADED, Executed.YES, text)


def chunks_unread(unread_bytes: int) -> Failure:
    """Return the failure of a streamed reply whose next chunk no longer fits into the outbox."""
    text = f"the stream was cancelled: {unread_bytes} bytes of chunks are not read"
    return Failure(Reason.OVERLOADED, Executed.UNKNOWN, text)


class InboundStream:
    """A stream on which one origin's messages arrive.

    `fenced` preserves order (G4) after a transient refusal, such as an expired lease or a missing
    worker. Later messages of that partition and epoch are refused too, until the origin restarts
    the lane. The origin signals that with a gap in the ids, which otherwise increase by one.
    """

    __slots__ = (
        "awaiting_keys",
        "destination",
        "fenced",
        "id",
        "knows_order",
        "last_id",
        "open",
        "origin",
        "outbox",
    )

    def __init__(self, stream: StreamId, origin: MemberId) -> None:
        self.id = stream
        self.origin = origin
        self.destination = destination_of(INBOUND, stream)
        self.outbox = ResultOutbox()
        self.last_id = 0
        self.fenced: dict[PartitionId, Epoch] = {}
        self.open = True
        self.knows_order = True  # the origin was told which order the worker needs
        self.awaiting_keys: set[bytes] = set()  # reported by the worker, and not yet passed on
