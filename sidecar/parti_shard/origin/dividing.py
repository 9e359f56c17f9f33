"""Preserve order across a split (G4): the children's lanes wait for their parent's lane.

A message sent to the parent before the split may still be refused and return. It is older than
anything in the children's lanes. So parent and children pause until the parent's lane is settled.
Its parked messages then move to the lanes of their keys, in sequence order.
"""

from collections.abc import Iterable

from parti_shard.ids import PartitionId
from parti_shard.messages.context import Core
from parti_shard.origin.lanes import Lane
from parti_shard.origin.parking import Parking
from parti_shard.origin.validation import Ingress


class Dividing:
    """Tracks the `lanes` that may hold messages whose keys a split moved to other partitions."""

    __slots__ = ("_core", "_ingress", "_parking", "lanes")

    def __init__(self, core: Core, ingress: Ingress, parking: Parking) -> None:
        self._core = core
        self._ingress = ingress
        self._parking = parking
        self.lanes: dict[int, Lane] = {}

    def notice(self, changed: Iterable[PartitionId]) -> None:
        """Pause the lanes of split partitions, before any message is routed by the new table."""
        splits = self._core.table.splits
        for partition in changed:
            lane = self._ingress.lanes.get(partition)
            if lane is not None and lane.modulus != splits.modulus(partition):
                lane.link = None
                self.lanes[partition] = lane

    def awaited_by(self, lane: Lane) -> Lane | None:
        """Return the lane, possibly this one, that may hold older messages for this lane's keys."""
        for count in self._core.table.splits.counts:
            ancestor = self.lanes.get(lane.partition % count)
            if ancestor is not None and ancestor.modulus == count:
                return ancestor
        return None

    def divide(self, parent: Lane, now_ms: int) -> list[Lane]:
        """After a split, move a partition's waiting messages to the queues of their new partitions.

        Return the lanes of the parent and its children that the split has paused, so that the
        caller can resume them.
        """
        assert not parent.unsettled, f"lane {parent.partition} is not settled"
        parking, before = self._parking, parent.modulus
        del self.lanes[parent.partition]
        parent.modulus = self._core.table.splits.modulus(parent.partition)
        parking.join_keys(parent)
        messages = [parking.pop(parent, now_ms) for _ in range(len(parent.parked))]
        # In reverse order most messages are inserted at a queue's front, which is cheap.
        for message in reversed(messages):
            self._ingress.reroute(message)
            parking.put_back(message.lane, message, now_ms)
        waiting = (*self.lanes.values(), *parking.lanes)
        return [lane for lane in waiting if lane.partition % before == parent.partition]
