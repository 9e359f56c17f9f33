"""Collect the memory of revoked partitions from the worker, and send it to their next owners.

Memory is sent only after the worker has released the epoch by itself, so never for an epoch that
was cut off. The release is reported to the leader only when the transfer has ended or the handover
is over, because the grant would otherwise overtake the memory.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from parti_shard.ids import NO_SESSION, Epoch, MemberId, PartitionId
from parti_shard.messages.batches import MemoryPiece
from parti_shard.messages.context import Core
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.owner.incoming_memory import IncomingMemory
from parti_shard.owner.memory import Memory


@dataclass(frozen=True, slots=True, eq=False)
class Transfer:
    """An order to the driver: send this memory to `target`, giving up at `until_ms`."""

    memory: Memory
    target: MemberId
    until_ms: int


class OutgoingMemory:
    """The memory of the epochs that this member is handing over.

    `report` is called with the partition and epoch of a release that was held back.
    """

    def __init__(
        self, core: Core, local: IncomingMemory, report: Callable[[PartitionId, Epoch], None]
    ) -> None:
        self._core = core
        self._local = local
        self._report = report
        self._collecting: dict[HeldPartition, Memory] = {}
        self.transfers: dict[PartitionId, Transfer] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no memory is being collected or sent."""
        return not (self._collecting or self.transfers)

    def memories(self) -> Iterator[Memory]:
        """Yield the memory that is held."""
        yield from self._collecting.values()
        yield from (transfer.memory for transfer in self.transfers.values())

    def collect(
        self, holding: HeldPartition, piece: MemoryPiece, room_bytes: int, now_ms: int
    ) -> None:
        """Store a piece from the worker. Raises MalformedFrameError if pieces do not fit together.

        The pieces of memory that exceeds `room_bytes` are ignored.
        """
        if piece.offset == 0 and piece.size_bytes > room_bytes:
            self._collecting.pop(holding, None)
            self._dropped(holding.partition, "too_large", now_ms)
        elif piece.offset == 0:
            self._collecting[holding] = Memory.announced_by(piece)
        memory = self._collecting.get(holding)
        if memory is not None:
            memory.append(piece)

    def released_by_worker(self, holding: HeldPartition, now_ms: int) -> None:
        """Begin to send the memory of an epoch that the worker has finished."""
        memory = self._collecting.pop(holding, None)
        if memory is None:
            return
        if memory.complete:
            self._send(memory, holding.revoke_by_ms, now_ms)
        else:
            self._dropped(holding.partition, "incomplete", now_ms)

    def holds_back(self, partition: PartitionId, epoch: Epoch) -> bool:
        """Return whether the release of this epoch has to wait for a transfer."""
        transfer = self.transfers.get(partition)
        return transfer is not None and transfer.memory.epoch == epoch

    def transfer_ended(self, transfer: Transfer, now_ms: int, *, arrived: bool) -> None:
        """Report the release that waited for this transfer, unless the transfer was withdrawn."""
        if self.transfers.get(transfer.memory.partition) is transfer:
            self._end(transfer, "" if arrived else "failed", now_ms)

    def review(self, now_ms: int) -> None:
        """Drop the memory of ended epochs and overdue transfers, and follow changed targets."""
        for holding, memory in list(self._collecting.items()):
            if holding.stage is not Stage.REVOKING or holding.epoch != memory.epoch:
                del self._collecting[holding]
                self._dropped(holding.partition, "cut_off", now_ms)
        for partition, transfer in list(self.transfers.items()):
            granted = self._core.table.epoch[partition] != transfer.memory.epoch
            if granted or now_ms >= transfer.until_ms:
                self._end(transfer, "late", now_ms)
            elif self._target(partition) != transfer.target:
                del self.transfers[partition]
                self._send(transfer.memory, transfer.until_ms, now_ms)
                if partition not in self.transfers:
                    self._report(partition, transfer.memory.epoch)

    def _send(self, memory: Memory, until_ms: int, now_ms: int) -> None:
        target = self._target(memory.partition)
        if target == self._core.me:
            self._local.keep(memory, now_ms)
        else:
            self.transfers[memory.partition] = Transfer(memory, target, until_ms)

    def _target(self, partition: PartitionId) -> MemberId:
        """Return the next owner. Without a live target, that may be this member's next worker."""
        table = self._core.table
        target = table.target[partition]
        record = table.members.get(target)
        return self._core.me if record is None or record.session == NO_SESSION else target

    def _end(self, transfer: Transfer, problem: str, now_ms: int) -> None:
        partition = transfer.memory.partition
        del self.transfers[partition]
        if problem:
            self._dropped(partition, problem, now_ms)
        self._report(partition, transfer.memory.epoch)

    def _dropped(self, partition: PartitionId, reason: str, now_ms: int) -> None:
        counts = self._core.stats.memory_dropped
        counts[reason] = counts.get(reason, 0) + 1
        self._core.note(partition, now_ms, f"memory is not passed on: {reason}")
