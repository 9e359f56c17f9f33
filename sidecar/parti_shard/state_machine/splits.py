"""How the number of partitions has grown, and how far the newest split has come.

A split from N to k * N gives partition p the children p + N, p + 2N, and so on. A key whose hash
is h moves from `h % N` to `h % (k * N)`, which is p or one of its children, so each partition can
be divided by itself. Until it is, its children are *unborn*: they have a number, but no keys and
no owner.
"""

from typing import NamedTuple

from parti_shard.ids import Epoch, PartitionId
from parti_shard.limits import PARTITIONS_MAX


class Ancestor(NamedTuple):
    """A partition that held another's keys before `epoch`, when the count was `partitions`."""

    partition: PartitionId
    epoch: Epoch
    partitions: int


def split_problem(before: int, after: int) -> str:
    """Return why `before` partitions cannot be split into `after`; empty if they can."""
    if after > PARTITIONS_MAX:
        return f"a cluster has at most {PARTITIONS_MAX} partitions, not {after}"
    if after <= before or after % before:
        return f"{before} partitions can only grow by a whole factor, not to {after}"
    return ""


class Splits:
    """The history and progress of splits. `counts` lists every partition count, oldest first."""

    __slots__ = ("born", "counts", "pending", "unborn")

    def __init__(self, partitions: int) -> None:
        self.counts = [partitions]
        # The first epoch of each partition that a split created.
        self.born: dict[PartitionId, Epoch] = {}
        self.pending: set[PartitionId] = set()  # Partitions that a split has yet to divide.
        # Maps each new partition that is not split off yet to the partition that still holds its
        # keys.
        self.unborn: dict[int, PartitionId] = {}

    def begin(self, partitions: int) -> None:
        """Start a split: mark every partition as not yet divided, and record the new partitions
        that will come from it.
        """
        before = self.counts[-1]
        assert not self.pending, "one split at a time"
        assert not split_problem(before, partitions), (before, partitions)
        self.counts.append(partitions)
        self.pending = set(map(PartitionId, range(before)))
        self.unborn = {child: PartitionId(child % before) for child in range(before, partitions)}

    def divide(self, parent: PartitionId, epoch: Epoch) -> list[PartitionId]:
        """Complete a parent's split; return its children, which hold their keys from `epoch` on."""
        before, after = self.counts[-2:]
        self.pending.remove(parent)
        children = list(map(PartitionId, range(parent + before, after, before)))
        for child in children:
            del self.unborn[child]
            self.born[child] = epoch
        return children

    def holder(self, key_hash: int) -> PartitionId:
        """Return the partition that holds the keys of this hash now."""
        partition = PartitionId(key_hash % self.counts[-1])
        return self.unborn.get(partition, partition)

    def modulus(self, partition: PartitionId) -> int:
        """Return the partition count that currently maps key hashes to this partition."""
        return self.counts[-2 if partition in self.pending else -1]

    def counts_of(self, partition: PartitionId) -> list[int]:
        """Return each partition count by which this partition's keys have been hashed, the current
        one last.
        """
        return self.counts[:-1] if partition in self.pending else self.counts[:]

    def ancestors(self, partition: PartitionId) -> list[Ancestor]:
        """Return the partitions that previously held this partition's keys, its parent first."""
        found = []
        for count in reversed(self.counts):
            if partition >= count:
                parent = PartitionId(partition % count)
                found.append(Ancestor(parent, self.born[partition], count))
                partition = parent
        return found
