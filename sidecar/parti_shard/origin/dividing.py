"""Order across a split (G4): the lanes of children wait for the lane of their parent.

What was sent to a parent before it was divided may still be refused and come back. It is older
than everything that has entered the children's lanes since. So the whole family stands still until
the parent's lane is settled; then its parked messages go to the lanes of their keys, each to its
place in the order.
"""

from __future__ import annotations

from collections.abc import Iterable

from parti_shard.ids import PartitionId
from parti_shard.messages.context import Core
from parti_shard.origin.lanes import Lane
from parti_shard.origin.parking import Parking
from parti_shard.origin.validation import Entrance


class Dividing:
    """`lanes`: those that may hold keys which the table has given to other partitions."""

    __slots__ = ("_core", "_entrance", "_parking", "lanes")

    def __init__(self, core: Core, entrance: Entrance, parking: Parking) -> None:
        self._core = core
        self._entrance = entrance
        self._parking = parking
        self.lanes: dict[int, Lane] = {}

    def notice(self, changed: Iterable[PartitionId]) -> None:
        """Shut the lanes of divided partitions, before anything is routed by the new table."""
        splits = self._core.table.splits
        for partition in changed:
            lane = self._entrance.lanes.get(partition)
            if lane is not None and lane.modulus != splits.modulus(partition):
                lane.link = None
                self.lanes[partition] = lane

    def awaited_by(self, lane: Lane) -> Lane | None:
        """The lane, perhaps this one, that may still hold older messages of this lane's keys."""
        for count in self._core.table.splits.counts:
            ancestor = self.lanes.get(lane.partition % count)
            if ancestor is not None and ancestor.modulus == count:
                return ancestor
        return None

    def divide(self, parent: Lane, now_ms: int) -> list[Lane]:
        """Deal out what a settled lane has parked; return the lanes that have waited for it."""
        assert not parent.unsettled, f"lane {parent.partition} is not settled"
        parking, before = self._parking, parent.modulus
        del self.lanes[parent.partition]
        parent.modulus = self._core.table.splits.modulus(parent.partition)
        messages = [parking.pop(parent, now_ms) for _ in range(len(parent.parked))]
        for message in reversed(messages):  # so most go to the front, which is cheap
            self._entrance.sort_anew(message)
            parking.put_back(message.lane, message, now_ms)
        waiting = (*self.lanes.values(), *parking.lanes)
        return [lane for lane in waiting if lane.partition % before == parent.partition]
