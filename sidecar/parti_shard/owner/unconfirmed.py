"""The epochs that the owner has taken from a worker which has not confirmed that yet.

A frozen worker resumes with its copy of the lease, and begins its queued handlers before it reads
that their epoch has ended. So the release of such an epoch is reported only when the worker has
confirmed it, or has stopped, or when that copy has ended (G1). Later leases do not count, because
they reach the worker behind the cancellation, or not at all.
"""

from collections.abc import Iterable

from parti_shard.ids import Epoch, PartitionId, WorkerId
from parti_shard.owner.held_partition import HeldPartition


class _Taken:
    """One epoch under which a worker may begin handlers until `until_ms`."""

    __slots__ = ("epoch", "holding", "is_awaited", "until_ms", "worker")

    def __init__(self, holding: HeldPartition, worker: WorkerId, until_ms: int) -> None:
        self.holding = holding
        self.epoch = holding.epoch
        self.worker = worker
        self.until_ms = until_ms
        self.is_awaited = False  # its release waits


class UnconfirmedEpochs:
    """Holds releases back. Methods that end a wait return the partitions to be released now."""

    def __init__(self) -> None:
        self._taken: dict[PartitionId, _Taken] = {}

    @property
    def is_empty(self) -> bool:
        return not self._taken

    def add(self, holding: HeldPartition, worker: WorkerId, until_ms: int) -> None:
        """Record that `worker` may act under the current epoch of `holding` until `until_ms`."""
        self._taken[holding.partition] = _Taken(holding, worker, until_ms)

    def holds_back(self, holding: HeldPartition, now_ms: int) -> bool:
        """Return whether the release of the current epoch must wait, and record it if so."""
        taken = self._taken.get(holding.partition)
        if taken is None or taken.epoch != holding.epoch:
            return False
        taken.is_awaited = now_ms < taken.until_ms
        return taken.is_awaited

    def confirmed(
        self, worker: WorkerId, partition: PartitionId, epoch: Epoch
    ) -> list[HeldPartition]:
        """End the wait for an epoch that its worker has released."""
        taken = self._taken.get(partition)
        if taken is None or taken.worker != worker or taken.epoch != epoch:
            return []
        return self._end([taken])

    def worker_stopped(self, worker: WorkerId) -> list[HeldPartition]:
        """End the waits for a worker that begins nothing any more."""
        return self._end([each for each in self._taken.values() if each.worker == worker])

    def expired(self, now_ms: int) -> list[HeldPartition]:
        """End the waits for the leases that have ended."""
        return self._end([each for each in self._taken.values() if now_ms >= each.until_ms])

    def _end(self, ended: Iterable[_Taken]) -> list[HeldPartition]:
        due = []
        for taken in ended:
            del self._taken[taken.holding.partition]
            if taken.is_awaited and taken.epoch == taken.holding.epoch:
                due.append(taken.holding)
        return due
