"""How the number of partitions has grown, and how far the newest split has come.

A split from N to k * N gives partition p the children p + N, p + 2N, and so on. A key whose hash
is h moves from `h % N` to `h % (k * N)`, which is p or one of its children, so each partition can
be divided by itself. Until it is, its children are *unborn*: they have a number, but no keys and
no owner.
"""

from __future__ import annotations

from typing import NamedTuple

from parti_shard.ids import Epoch, PartitionId
from parti_shard.limits import PARTITIONS_MAX


class Ancestor(NamedTuple):
    """A partition that held another one's keys, as one of `partitions`, before `epoch`."""

    partition: PartitionId
    epoch: Epoch
    partitions: int


def split_problem(before: int, after: int) -> str:
    """Say why `before` partitions cannot be split into `after`; empty if they can."""
    if after > PARTITIONS_MAX:
        return f"a cluster has at most {PARTITIONS_MAX} partitions, not {after}"
    if after <= before or after % before:
        return f"{before} partitions can only grow by a whole factor, and {after} is not that"
    return ""


class Splits:
    """`counts` are all numbers of partitions that the cluster has had, oldest first."""

    __slots__ = ("born", "counts", "pending", "unborn")

    def __init__(self, partitions: int) -> None:
        self.counts = [partitions]
        self.born: dict[PartitionId, Epoch] = {}  # the first epoch of each child
        self.pending: set[PartitionId] = set()  # parents that are not divided yet
        self.unborn: dict[int, PartitionId] = {}  # their children -> the parent

    def begin(self, partitions: int) -> None:
        """Make every partition a parent that waits to be divided."""
        before = self.counts[-1]
        assert not self.pending, "one split at a time"
        assert not split_problem(before, partitions), (before, partitions)
        self.counts.append(partitions)
        self.pending = set(map(PartitionId, range(before)))
        self.unborn = {child: PartitionId(child % before) for child in range(before, partitions)}

    def divide(self, parent: PartitionId, epoch: Epoch) -> list[PartitionId]:
        """Return the children, which hold their keys from `epoch` on."""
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
        """Return the number by which hashes of this partition's keys are divided now."""
        return self.counts[-2 if partition in self.pending else -1]

    def counts_of(self, partition: PartitionId) -> list[int]:
        """Return each modulus that this partition's keys have had, the present one last."""
        return self.counts[:-1] if partition in self.pending else self.counts[:]

    def ancestors(self, partition: PartitionId) -> list[Ancestor]:
        """Return the other partitions that held the keys of one that is born, its parent first."""
        found = []
        for count in reversed(self.counts):
            if partition >= count:
                parent = PartitionId(partition % count)
                found.append(Ancestor(parent, self.born[partition], count))
                partition = parent
        return found
