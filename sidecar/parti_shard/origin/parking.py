"""Queues of messages whose partition cannot accept them now.

They are bounded in messages and bytes, per partition and in total. A refused or unsent message
returns to its position by sequence number. It is accepted even beyond the limits, because the
window has already counted it; that adds at most `partition_window` messages per partition.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from operator import attrgetter

from parti_shard.messages.context import Core
from parti_shard.origin.lanes import PARKED, QUEUED, Lane, Outgoing

_seq = attrgetter("seq")


class Parking:
    """The parked messages of all lanes. `lanes` holds the lanes that have any, oldest first."""

    __slots__ = ("_core", "lanes")

    def __init__(self, core: Core) -> None:
        self._core = core
        self.lanes: dict[Lane, None] = {}

    def limit_hit(self, lane: Lane, size_bytes: int) -> str:
        """Return the name of the limit that a message of this size would exceed, or nothing."""
        limits, stats = self._core.limits, self._core.stats
        if len(lane.parked) >= limits.parked_messages_per_partition:
            return "parked_messages_per_partition"
        if lane.parked_bytes + size_bytes > limits.parked_bytes_per_partition:
            return "parked_bytes_per_partition"
        if stats.parked_messages >= limits.parked_messages_max:
            return "parked_messages_max"
        if stats.parked_bytes + size_bytes > limits.parked_bytes_max:
            return "parked_bytes_max"
        return ""

    def park(self, lane: Lane, message: Outgoing, now_ms: int) -> None:
        """Append a message to the lane's parked queue. The caller has checked the limits."""
        message.parked_ms += now_ms
        lane.parked.append(message)
        self._core.stats.parked += 1
        self._count(lane, message)

    def put_back(self, lane: Lane, message: Outgoing, now_ms: int) -> None:
        """Park a returned message at its position in sequence order."""
        message.parked_ms += now_ms
        parked = lane.parked
        if parked and parked[0].seq < message.seq:
            parked.insert(bisect_left(parked, message.seq, key=_seq), message)
        else:
            parked.appendleft(message)
        self._count(lane, message)

    def _count(self, lane: Lane, message: Outgoing) -> None:
        message.state = PARKED
        lane.link = None
        lane.parked_bytes += message.size_bytes
        stats = self._core.stats
        stats.parked_messages += 1
        stats.parked_bytes += message.size_bytes
        self.lanes[lane] = None

    def pop(self, lane: Lane, now_ms: int) -> Outgoing:
        """Remove and return the lane's oldest parked message, marked as QUEUED."""
        message = lane.parked.popleft()
        message.state = QUEUED
        message.parked_ms -= now_ms
        self._uncount(lane, 1, message.size_bytes)
        return message

    def forget_done(self, lane: Lane) -> None:
        """Remove completed messages from the lane's parked queue."""
        count, size_bytes = len(lane.parked), lane.parked_bytes
        lane.parked = deque(message for message in lane.parked if message.state == PARKED)
        left_bytes = sum(message.size_bytes for message in lane.parked)
        self._uncount(lane, count - len(lane.parked), size_bytes - left_bytes)

    def _uncount(self, lane: Lane, count: int, size_bytes: int) -> None:
        lane.parked_bytes -= size_bytes
        stats = self._core.stats
        stats.parked_messages -= count
        stats.parked_bytes -= size_bytes
        if not lane.parked:
            self.lanes.pop(lane, None)

    def older_than(self, parked_ms: int) -> list[Outgoing]:
        """Return the messages at the front of each lane that were parked by `parked_ms`."""
        old: list[Outgoing] = []
        for lane in self.lanes:
            for message in lane.parked:
                if message.parked_ms > parked_ms:
                    break
                old.append(message)
        return old
