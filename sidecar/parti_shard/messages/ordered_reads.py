"""Keeps a shared call behind the quick turns that its sender has sent before it.

A worker runs turns that never await before a read that arrives after them, and programs rely on
that. So such a read waits in its key's queue. It passes the turns only if one of the entity's calls
stays unanswered for three seconds, or when a third of its own timeout is over.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final, Generic

from parti_shard.messages.fair_queue import FairQueue, Item
from parti_shard.messages.shared_calls import group_of

# A call is slow if it stays unanswered for two such intervals. In a burst for many entities, even a
# quick one waits at its owner for more than a second.
_SAMPLE_EVERY_MS: Final = 1_500
_SEARCHED_MAX: Final = 256  # of a key's waiting messages, for one of the same sender


class OrderedReads(Generic[Item]):
    """The shared calls that wait behind turns, for one owner or one worker."""

    def __init__(self, sender: Callable[[Item], object], waits: Callable[[Item], bool]) -> None:
        self._sender = sender
        self._waits = waits
        self._reads: dict[Item, FairQueue[Item]] = {}
        self._slow_keys: set[bytes] = set()
        # The highest unanswered ids at the last two samples.
        self._older_id = -1
        self._newer_id = -1
        self._sample_at_ms = 0

    def group(self, call: Item, by_key: FairQueue[Item], shared_methods: frozenset[str]) -> object:
        """Return a call's group. A subscription never waits, because it sees changes later."""
        key = call.key
        group = group_of(key, call.payload, shared_methods)
        if group is key or call.flow is not None or key in self._slow_keys:
            return group
        if (queue := by_key.queues.get(key)) is not None:
            sender = self._sender(call)
            for ahead in islice(reversed(queue), _SEARCHED_MAX):
                if self._sender(ahead) is sender:
                    self._reads[call] = by_key
                    return key
        return group

    def tick(
        self, unanswered: Mapping[int, Item], shared_methods: frozenset[str], now_ms: int
    ) -> list[tuple[object, Item]]:
        """Move the reads that may now pass to their own groups, and return them with those.

        `unanswered` has the calls at the owner or worker, by rising ids.
        """
        if shared_methods and now_ms >= self._sample_at_ms:
            self._sample_at_ms = now_ms + _SAMPLE_EVERY_MS
            self._find_slow_keys(unanswered, shared_methods)
        moved: list[tuple[object, Item]] = []
        for (by_key, key), due in self._take_due(now_ms).items():
            # A move or a refusal may have taken them out of that queue.
            reads = [call for call in by_key.queues.get(key, ()) if call in due]
            passing = [(group_of(key, read.payload, shared_methods), read) for read in reads]
            passing = [(group, read) for group, read in passing if group is not key]
            by_key.remove([(key, read) for _, read in passing])
            for group, read in passing:
                by_key.add(group, read)
            moved += passing
        return moved

    def _take_due(self, now_ms: int) -> dict[tuple[FairQueue[Item], bytes], set[Item]]:
        due: dict[tuple[FairQueue[Item], bytes], set[Item]] = {}
        for read, by_key in list(self._reads.items()):
            third_ms = read.half_time_ms - (read.deadline_ms - read.half_time_ms) // 3
            if not self._waits(read):
                del self._reads[read]
            elif now_ms >= third_ms or read.key in self._slow_keys:
                del self._reads[read]
                due.setdefault((by_key, read.key), set()).add(read)
        return due

    def _find_slow_keys(
        self, unanswered: Mapping[int, Item], shared_methods: frozenset[str]
    ) -> None:
        """Find the keys with a slow call. Subscriptions last long, but delay nothing."""
        self._slow_keys.clear()
        for call_id, call in unanswered.items():
            if call_id > self._older_id:
                break
            if call.flow is None or group_of(call.key, call.payload, shared_methods) is call.key:
                self._slow_keys.add(call.key)
        self._older_id, self._newer_id = self._newer_id, max(unanswered, default=-1)
