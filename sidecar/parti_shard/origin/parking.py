"""Queues of messages whose partition cannot accept them now.

They are bounded in messages and bytes, per partition and in total. A refused or unsent message
returns to its position by sequence number. It is accepted even beyond the limits, because the
window has already counted it; that adds at most one window per partition.

The backlog of a client with very many messages has separate limits; see `backlog_from`.
"""

from bisect import bisect_left
from collections import deque
from operator import attrgetter

from parti_shard.limits import RESERVE_SHARE
from parti_shard.messages.context import Core
from parti_shard.messages.fair_queue import FairQueue, remove_from
from parti_shard.origin.lanes import PARKED, QUEUED, Lane, Outgoing, OwnerLink
from parti_shard.origin.nested_calls import NestedCalls

_seq = attrgetter("seq")


class Parking:
    """The parked messages of all lanes. `lanes` holds the lanes that have any, oldest first."""

    __slots__ = ("_core", "backlog", "backlog_bytes", "lanes")

    def __init__(self, core: Core) -> None:
        self._core = core
        self.lanes: dict[Lane, None] = {}
        self.backlog: set[Outgoing] = set()
        self.backlog_bytes = 0

    def park(self, lane: Lane, message: Outgoing, now_ms: int) -> str:
        """Append a message to the lane's queue, or return the name of the limit that forbids it."""
        in_backlog = self._join_backlog(message)
        if not in_backlog and (limit := self.limit_hit(lane, message.size_bytes, now_ms)):
            return limit
        if lane not in self.lanes:
            lane.cutoff.half_ms = 0
        message.parked_ms += now_ms
        if lane.by_key is None:
            lane.parked.append(message)
        else:
            lane.park_by_key(message)
        self._core.stats.parked += 1
        self._count(lane, message)
        return ""

    def _join_backlog(self, message: Outgoing) -> bool:
        limits = self._core.limits
        if len(message.client.in_flight) <= limits.backlog_from:
            return False
        if len(self.backlog) >= limits.backlog_messages_max:
            self._core.stats.hit("backlog_messages_max")
            return False
        if self.backlog_bytes + message.size_bytes > limits.backlog_bytes_max:
            self._core.stats.hit("backlog_bytes_max")
            return False
        self.backlog.add(message)
        self.backlog_bytes += message.size_bytes
        return True

    def limit_hit(self, lane: Lane, size_bytes: int, now_ms: int) -> str:
        """Return the name of the limit that a message of this size would exceed, or nothing."""
        limits, stats = self._core.limits, self._core.stats
        if lane.parked_count >= limits.parked_messages_per_partition:
            return "parked_messages_per_partition"
        if lane.parked_bytes + size_bytes > limits.parked_bytes_per_partition:
            return "parked_bytes_per_partition"
        messages_max, bytes_max = limits.parked_messages_max, limits.parked_bytes_max
        waited_ms = now_ms - lane.parked[0].parked_ms if lane.parked else 0
        if lane.by_key is not None or waited_ms >= limits.slow_target_ms:
            # Slow partitions leave room for those that only move.
            messages_max -= messages_max // RESERVE_SHARE
            bytes_max -= bytes_max // RESERVE_SHARE
        if stats.parked_messages - len(self.backlog) >= messages_max:
            return "parked_messages_max"
        if stats.parked_bytes - self.backlog_bytes + size_bytes > bytes_max:
            return "parked_bytes_max"
        return ""

    def put_back(self, lane: Lane, message: Outgoing, now_ms: int) -> None:
        """Park a returned message at its position in sequence order."""
        message.parked_ms += now_ms
        self.join_keys(lane)
        self._join_backlog(message)
        parked = lane.parked
        if parked and parked[0].seq < message.seq:
            parked.insert(bisect_left(parked, message.seq, key=_seq), message)
        else:
            parked.appendleft(message)
        self._count(lane, message)

    def _count(self, lane: Lane, message: Outgoing) -> None:
        message.state = PARKED
        lane.link = None
        if message not in self.backlog:
            lane.parked_count += 1
            lane.parked_bytes += message.size_bytes
        stats = self._core.stats
        stats.parked_messages += 1
        stats.parked_bytes += message.size_bytes
        self.lanes[lane] = None

    def pop(self, lane: Lane, now_ms: int) -> Outgoing:
        """Remove and return the lane's oldest parked message, marked as QUEUED."""
        message = lane.parked.popleft()
        self.unpark(lane, message, now_ms)
        return message

    def unpark(self, lane: Lane, message: Outgoing, now_ms: int) -> None:
        """Mark a message that was taken from the lane's queue as QUEUED."""
        message.state = QUEUED
        message.parked_ms -= now_ms
        self._uncount(lane, message)

    def remove(self, lane: Lane, messages: list[Outgoing]) -> None:
        """Remove completed messages from the lane's queue."""
        if lane.by_key is None:
            remove_from(lane.parked, messages)
        else:
            lane.by_key.remove([(each.lane_group, each) for each in messages])
        for message in messages:
            self._uncount(lane, message)

    def _uncount(self, lane: Lane, message: Outgoing) -> None:
        if lane.nested is not None:
            lane.nested.remove(message, message.depth)
        if message in self.backlog:
            self.backlog.remove(message)
            self.backlog_bytes -= message.size_bytes
        else:
            lane.parked_count -= 1
            lane.parked_bytes -= message.size_bytes
        stats = self._core.stats
        stats.parked_messages -= 1
        stats.parked_bytes -= message.size_bytes
        if not lane.parked and not lane.waiting():
            self.lanes.pop(lane, None)

    def separate_keys(self, lane: Lane, unsettled: list[Outgoing], link: OwnerLink) -> None:
        """Give each key, and each of its shared methods, a queue that can pass the others."""
        by_key: FairQueue[Outgoing] = FairQueue()
        lane.by_key, lane.nested = by_key, NestedCalls(lane.window)
        for message in unsettled:
            message.classify(by_key, link)
            lane.count_by_key(message)
        for message in lane.parked:
            message.classify(by_key, link)
            lane.park_by_key(message)
        lane.parked.clear()

    def join_keys(self, lane: Lane) -> None:
        """Return to one queue in sequence order, which moves, refusals and splits rely on."""
        if lane.by_key is not None:
            lane.parked = deque(sorted(lane.by_key.take_all(), key=_seq))
            lane.by_key = lane.nested = None

    def older_than(self, parked_ms: int) -> list[Outgoing]:
        """Return the messages at the front of each lane that were parked by `parked_ms`."""
        old: list[Outgoing] = []
        for lane in self.lanes:
            for message in lane.parked:
                if message.parked_ms > parked_ms or message in self.backlog:
                    break
                old.append(message)
        return old
