"""Finds what a worker was doing with its partitions when it died.

Only loads and young partitions count, because a partition that has been served for a while is
rarely the cause. If it is, it kills its next worker while it is young.

The exception is work that is postponed after a death, and so runs when its partition is no longer
young. The worker reports each retry of such work, which counts at any age.
"""

from collections.abc import Container, Iterable

from parti_shard.ids import PartitionId
from parti_shard.owner.attached_worker import Worker
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.protocol.suspects import Activity


class Evidence:
    """The evidence against the partitions of one worker. They are young for `young_ms`."""

    def __init__(self, young_ms: int) -> None:
        self._young_ms = young_ms
        # Work that failed, and when. A server's requests fail before it is known to have died.
        self._broken: dict[PartitionId, tuple[Activity, int]] = {}
        self._retrying: set[PartitionId] = set()
        # When retries were last known to run. One that broke off ends before that is reported.
        self._retried_ms: dict[PartitionId, int] = {}

    def retries_changed(self, worker: Worker, partitions: Container[int], now_ms: int) -> None:
        """Record the partitions that now retry work during which an earlier worker died."""
        self._retried_ms.update(dict.fromkeys(self._retrying, now_ms))
        self._retrying = {each for each in worker.held if each in partitions}

    def broke_off(
        self,
        worker: Worker,
        partitions: Iterable[PartitionId],
        preparing: Container[PartitionId],
        now_ms: int,
    ) -> None:
        """Remember that the worker's current work on these partitions has failed."""
        recent = {p for p, ms in self._retried_ms.items() if now_ms - ms < self._young_ms}
        found = self._at_work(worker, partitions, preparing, self._retrying | recent, now_ms)
        for partition, activity in found.items():
            self._broken[partition] = activity, now_ms

    def at_death(
        self,
        worker: Worker,
        called: Iterable[PartitionId],
        preparing: list[PartitionId],
        now_ms: int,
    ) -> dict[PartitionId, Activity]:
        """Return the partitions with unfinished work. `called` have unanswered messages."""
        broken = self._broken.items()
        found = {each: how for each, (how, at_ms) in broken if now_ms - at_ms < self._young_ms}
        partitions = [*worker.loading(), *preparing, *called, *sorted(self._retrying)]
        return found | self._at_work(worker, partitions, preparing, self._retrying, now_ms)

    def is_young(self, worker: Worker, holding: HeldPartition, now_ms: int) -> bool:
        """Return whether a partition has begun lately. A worker's silence does not age it."""
        served_ms = (worker.silent_since_ms or now_ms) - holding.started_ms
        return holding.stage is Stage.STARTED and served_ms < self._young_ms

    def _at_work(
        self,
        worker: Worker,
        partitions: Iterable[PartitionId],
        preparing: Container[PartitionId],
        retrying: Container[PartitionId],
        now_ms: int,
    ) -> dict[PartitionId, Activity]:
        found = {}
        for partition in partitions:
            holding = worker.held.get(partition)
            if partition in preparing:
                found[partition] = Activity.PREPARING
            elif holding is None or partition in worker.assign:
                continue
            elif partition in retrying:
                found[partition] = Activity.RETRYING
            elif holding.stage is Stage.ASSIGNED:
                found[partition] = Activity.LOADING
            elif self.is_young(worker, holding, now_ms):
                found[partition] = Activity.ANSWERING
        return found
