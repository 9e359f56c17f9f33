"""Keep memory that arrives ahead of a grant, and pass it to the worker if it is current.

`why_cold` is the rule: memory is used only if it is complete, has the worker's format, and its
epoch plus one is the assigned epoch. `memory.py` explains why. The check happens when the
assignment is sent, so memory never reaches a worker that may have served the epoch already.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from parti_shard.errors import Reason, refuse
from parti_shard.ids import Epoch, PartitionId
from parti_shard.messages.batches import MemoryPiece
from parti_shard.messages.context import Core
from parti_shard.owner.memory import ANY_FORMAT, Memory

PIECE_BYTES = 256 << 10  # per frame to the worker, so that messages are sent in between


@dataclass(slots=True)
class _Kept:
    """Memory that waits for its assignments. `takers` is None until the first of them."""

    memory: Memory
    until_ms: int
    takers: set[PartitionId] | None = None


@dataclass(slots=True)
class _Delivery:
    """Memory that is being sent to the worker, for this partition and epoch."""

    memory: Memory
    partition: PartitionId
    epoch: Epoch
    offset: int = 0


class IncomingMemory:
    """The memory that this member holds for partitions that it is about to own."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._kept: dict[PartitionId, _Kept] = {}
        # The epoch of memory that was refused or dropped, and the reason for the cold start.
        self._lost: dict[PartitionId, tuple[Epoch, str]] = {}
        self.deliveries: deque[_Delivery] = deque()

    @property
    def is_empty(self) -> bool:
        """Whether no memory is kept or being delivered."""
        return not (self._kept or self.deliveries)

    def memories(self) -> Iterator[Memory]:
        """Yield the memory that is held, possibly more than once."""
        yield from (kept.memory for kept in self._kept.values())
        yield from (delivery.memory for delivery in self.deliveries)

    def receive(self, piece: MemoryPiece, room_bytes: int, now_ms: int) -> None:
        """Store a piece from the old owner. Raises PartiError if the memory is refused."""
        partition = PartitionId(piece.partition)
        if piece.offset == 0:
            self._begin(Memory.announced_by(piece), room_bytes, now_ms)
        kept = self._kept.get(partition)
        if kept is None or kept.memory.epoch != piece.epoch:
            refuse(Reason.CONFLICT, f"the earlier memory of partition {partition} was dropped")
        kept.memory.append(piece)
        kept.until_ms = now_ms + self._core.limits.handover_ms

    def _begin(self, memory: Memory, room_bytes: int, now_ms: int) -> None:
        table, partition = self._core.table, memory.partition
        kept = self._kept.get(partition)
        # The table may lag behind the sender's, even by a split.
        granted = table.epoch[partition] if partition < table.partitions else 0
        if memory.epoch < max(granted, kept.memory.epoch if kept else 0):
            refuse(Reason.STALE_EPOCH, f"partition {partition} is past epoch {memory.epoch}")
        if memory.size_bytes > room_bytes + (kept.memory.size_bytes if kept else 0):
            self._lost[partition] = memory.epoch, "too_large"
            text = f"memory of {memory.size_bytes} bytes, room for {room_bytes} (memory_bytes_max)"
            refuse(Reason.PAYLOAD_TOO_LARGE, text)
        self.keep(memory, now_ms)

    def keep(self, memory: Memory, now_ms: int) -> None:
        """Keep memory for at most `handover_ms`, replacing older memory of its partition."""
        self._kept[memory.partition] = _Kept(memory, now_ms + self._core.limits.handover_ms)

    def expire(self, now_ms: int) -> None:
        """Drop the memory for which no assignment came in time."""
        for partition, kept in list(self._kept.items()):
            if now_ms >= kept.until_ms:
                del self._kept[partition]
                self._lost[partition] = kept.memory.epoch, "expired"

    def assign(self, partition: PartitionId, epoch: Epoch, worker_format: str) -> str:
        """Queue the memory of an assignment that is being sent, or return why it starts cold."""
        source = self._source(partition, epoch)
        kept = self._kept.get(source)
        if kept is None:
            lost_epoch, reason = self._lost.get(source, (-1, ""))
            return reason if lost_epoch + 1 == epoch else "missing"
        problem = why_cold(kept.memory, epoch, worker_format)
        if not problem:
            self.deliveries.append(_Delivery(kept.memory, partition, epoch))
        if kept.takers is None:
            kept.takers = {source, *self._children(source, epoch)}
        kept.takers.discard(partition)
        if not kept.takers:
            del self._kept[source]
        return problem

    def take_piece(self) -> MemoryPiece | None:
        """Return the next piece for the worker, labelled with the assignment that it is for."""
        if not self.deliveries:
            return None
        delivery = self.deliveries[0]
        piece = delivery.memory.piece(delivery.offset, PIECE_BYTES)
        piece.partition, piece.epoch = delivery.partition, delivery.epoch
        delivery.offset += PIECE_BYTES
        if delivery.offset >= piece.size_bytes:
            self.deliveries.popleft()
        return piece

    def _source(self, partition: PartitionId, epoch: Epoch) -> PartitionId:
        """Return the partition that held these keys in the epoch before: the parent or itself."""
        splits = self._core.table.splits
        if splits.born.get(partition) == epoch:
            return splits.ancestors(partition)[0].partition
        return partition

    def _children(self, parent: PartitionId, epoch: Epoch) -> list[PartitionId]:
        """Return the partitions that were split off `parent` by the grant of `epoch`."""
        splits = self._core.table.splits
        for before, after in pairwise(splits.counts):
            if parent < before and splits.born.get(PartitionId(parent + before)) == epoch:
                return list(map(PartitionId, range(parent + before, after, before)))
        return []


def why_cold(memory: Memory, epoch: Epoch, worker_format: str) -> str:
    """Return why the memory must not be used for an assignment of `epoch`; empty if it may."""
    if memory.epoch + 1 != epoch:
        return "stale"
    if not memory.complete:
        return "incomplete"
    if worker_format not in (memory.format, ANY_FORMAT):
        return "format"
    return ""
