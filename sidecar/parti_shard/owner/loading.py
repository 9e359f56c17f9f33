"""Finds the partitions that a worker may be loading, one of which may be why it is lost."""

from collections.abc import Iterable

import msgspec

from parti_shard.ids import PartitionId
from parti_shard.owner.attached_worker import Worker


class Loading(msgspec.Struct, frozen=True):
    """Partitions by the three steps in which an application can load them."""

    starting: frozenset[int] = frozenset()  # assigned, and not yet accepted
    preparing: frozenset[int] = frozenset()  # for a warm move
    first_call: frozenset[int] = frozenset()  # a call runs, and none has succeeded in this epoch

    @property
    def partitions(self) -> frozenset[int]:
        return self.starting | self.preparing | self.first_call

    def only(self, partitions: frozenset[int]) -> Loading:
        """Return the part that concerns these partitions."""
        return Loading(
            self.starting & partitions, self.preparing & partitions, self.first_call & partitions
        )

    def without_calls(self) -> Loading:
        """Return what applies to a frozen worker, at which calls kept arriving after the cause."""
        return Loading(self.starting, self.preparing)

    def joined(self, other: Loading) -> Loading:
        return Loading(
            self.starting | other.starting,
            self.preparing | other.preparing,
            self.first_call | other.first_call,
        )


def loading_of(worker: Worker, preparing: Iterable[PartitionId]) -> Loading:
    """Return what the worker has been asked to load, and is not known to have finished."""
    unproven = {(each, held.epoch) for each, held in worker.held.items() if not held.succeeded_ms}
    called = {(item.partition, item.epoch) for item in worker.delivered.values()}
    first_call = frozenset(partition for partition, _ in unproven & called)
    return Loading(frozenset(worker.loading()), frozenset(preparing), first_call)
