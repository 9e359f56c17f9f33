"""Keeps a shared call behind the quick turns that its sender has sent before it.

A worker runs turns that never await before a read that arrives after them, and programs rely on
that. So such a read waits in its key's queue, and passes the turns only if it would otherwise not
be answered in time. A read that arrives when the turns are known to be slow does not wait, and
takes the earlier reads of its method along. Slow turns alone end no wait, because a burst for many
entities makes quick turns look slow too.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Generic

from parti_shard.messages.fair_queue import FairQueue, Item
from parti_shard.messages.shared_calls import decode_call, group_of

# A turn is slow if it stays unanswered for two such intervals. In a burst for many entities, even a
# quick one waits at its owner for more than a second.
_SAMPLE_EVERY_MS: Final = 1_500
# An extended wait ends at least this long before the read's deadline. The read may still have to
# pass turns at both the sender and the owner, and each lets it pass only at its next tick.
_SPARE_MS: Final = 500


class _Wait(Generic[Item]):
    """The wait of one read. It lasts a third of the read's timeout, or most of it if extended."""

    __slots__ = ("ahead", "by_key", "is_extended", "is_over", "until_unix_ms")

    def __init__(self, by_key: FairQueue[Item], ahead: int, until_unix_ms: int) -> None:
        self.by_key = by_key
        self.ahead = ahead  # the number of calls before it, when it began to wait
        self.until_unix_ms = until_unix_ms  # for a stream: when its caller stops waiting for it
        self.is_extended = False
        self.is_over = False  # the wait has ended early, because of overload or slow turns

    def end_ms(self, read: Item, unix_offset_ms: int) -> int:
        """Return when the wait ends."""
        entered_ms, deadline_ms = read.entered_ms(), read.deadline_ms
        if self.until_unix_ms:
            deadline_ms = min(deadline_ms, self.until_unix_ms - unix_offset_ms)
        timeout_ms = deadline_ms - entered_ms
        if self.is_extended:
            return deadline_ms - max(timeout_ms // 5, _SPARE_MS)
        return entered_ms + timeout_ms // 3


class OrderedReads(Generic[Item]):
    """The shared calls that wait behind turns, for one owner or one worker."""

    def __init__(
        self, is_waiting: Callable[[Item], bool], is_overloaded: Callable[[Item], bool]
    ) -> None:
        self._is_waiting = is_waiting
        self._is_overloaded = is_overloaded  # its queue sheds calls after half of their timeout
        self._waits: dict[Item, _Wait[Item]] = {}
        self._slow_keys: set[bytes] = set()
        # The highest unanswered ids at the last two samples.
        self._older_id = -1
        self._newer_id = -1
        self._sample_at_ms = 0
        # The clocks at the last tick.
        self._now_ms = 0
        self._unix_offset_ms = 0

    def group(self, call: Item, by_key: FairQueue[Item], shared_methods: frozenset[str]) -> object:
        """Return a call's group, which is its key if it is a turn or must wait behind one.

        A stream's timeout limits its whole duration, so the deadline for its start is taken from
        its payload. Without one, it is a subscription that many readers share, and does not wait.
        """
        key = call.key
        group = group_of(key, call.payload, shared_methods)
        if group is key or (key, call.sender()) not in by_key.senders:
            return group
        if call.group is not key:  # it has passed its turns in another queue
            return group
        until_unix_ms = 0 if call.flow is None else decode_call(call.payload).until_ms
        if call.flow is not None and not until_unix_ms:
            return group
        wait = _Wait(by_key, len(by_key.queues[key]), until_unix_ms)
        if self._has_ended(call, wait):  # it has spent that time in another queue
            wait.is_extended = True
            wait.is_over = self._is_overloaded(call)
        wait.is_over |= key in self._slow_keys
        if not self._waits and self._has_ended(call, wait):  # otherwise the next tick decides
            return group
        self._waits[call] = wait
        return key

    def tick(
        self,
        unanswered: Mapping[int, Item],
        shared_methods: frozenset[str],
        now_ms: int,
        unix_offset_ms: int,
    ) -> list[Item]:
        """Move the reads that may now pass to their own groups, and return them.

        `unanswered` has the calls at the owner or worker, by rising ids.
        """
        self._now_ms, self._unix_offset_ms = now_ms, unix_offset_ms
        if shared_methods and now_ms >= self._sample_at_ms:
            self._sample_at_ms = now_ms + _SAMPLE_EVERY_MS
            self._find_slow_keys(unanswered, shared_methods)
        moved: list[Item] = []
        for (by_key, key), due in self._take_due().items():
            passing = self._passing(by_key, key, due, shared_methods)
            by_key.remove([(key, read) for _, read in passing])
            for group, read in passing:
                read.group = group
                by_key.add(group, read)
                moved.append(read)
        return moved

    def _passing(
        self,
        by_key: FairQueue[Item],
        key: bytes,
        due: dict[Item, _Wait[Item]],
        shared_methods: frozenset[str],
    ) -> list[tuple[object, Item]]:
        """Return the reads of a key that pass now with their groups, oldest first.

        A read takes the earlier reads of its method along, so that they keep their order (G4).
        """
        passing: list[tuple[object, Item]] = []
        groups: set[object] = set()
        # A move or a refusal may have taken the due reads out of this queue.
        for ahead, call in reversed(list(enumerate(by_key.queues.get(key, ())))):
            is_due = call in due and not self._extend(call, due[call], ahead)
            if is_due or (groups and call in self._waits):
                group = group_of(key, call.payload, shared_methods)
                if group is not key and (is_due or group in groups):
                    groups.add(group)
                    passing.append((group, call))
        return passing[::-1]

    def _has_ended(self, read: Item, wait: _Wait[Item]) -> bool:
        return wait.is_over or self._now_ms >= wait.end_ms(read, self._unix_offset_ms)

    def _take_due(self) -> dict[tuple[FairQueue[Item], bytes], dict[Item, _Wait[Item]]]:
        due: dict[tuple[FairQueue[Item], bytes], dict[Item, _Wait[Item]]] = {}
        for read, wait in list(self._waits.items()):
            if not self._is_waiting(read):
                del self._waits[read]
            elif self._has_ended(read, wait):
                due.setdefault((wait.by_key, read.key), {})[read] = self._waits.pop(read)
        return due

    def _extend(self, read: Item, wait: _Wait[Item], ahead: int) -> bool:
        """Extend a wait once if the read may be reached in time, and return whether it was.

        That is expected if a quarter of the calls before it have left the queue.
        """
        if wait.is_extended or 4 * ahead > 3 * wait.ahead or self._is_overloaded(read):
            return False
        wait.is_extended = True
        self._waits[read] = wait
        return True

    def _find_slow_keys(
        self, unanswered: Mapping[int, Item], shared_methods: frozenset[str]
    ) -> None:
        """Find the keys with a slow turn. Shared calls may last long, but delay nothing.

        An owner has freed the payloads of other members' calls, so no stream counts as a turn. One
        that is a turn delays the calls behind it, and those do count.
        """
        self._slow_keys.clear()
        for call_id, call in unanswered.items():
            if call_id > self._older_id:
                break
            if call.flow is None and group_of(call.key, call.payload, shared_methods) is call.key:
                self._slow_keys.add(call.key)
        self._older_id, self._newer_id = self._newer_id, max(unanswered, default=-1)
