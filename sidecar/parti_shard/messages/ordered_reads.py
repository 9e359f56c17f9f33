"""Keeps a shared call behind the turns that its sender has sent before it, unless they await.

A worker runs turns that never await before a read that arrives after them, and programs rely on
that. So such a read waits in its key's queue. It passes only when the worker reports that the turns
of that key keep awaiting. A sidecar cannot infer this from answer times, since a burst for many
entities makes quick turns look slow too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic

from parti_shard.messages.fair_queue import FairQueue, Item
from parti_shard.messages.shared_calls import group_of


class OrderedReads(Generic[Item]):
    """The shared calls that wait behind turns, for one owner or one worker."""

    def __init__(self, is_waiting: Callable[[Item], bool]) -> None:
        self._is_waiting = is_waiting
        self._queues: dict[Item, FairQueue[Item]] = {}  # the queue in which each read waits
        self._released: dict[Item, FairQueue[Item]] = {}  # they pass at the next tick

    def group(self, call: Item, by_key: FairQueue[Item], shared_methods: frozenset[str]) -> object:
        """Return a call's group. That is its key, unless it is a read that may pass now.

        A read with nothing to pass also stays with its key, so that no later turn passes it.
        """
        key, sender = call.key, call.sender()
        group = group_of(key, call.payload, shared_methods)
        if group is key or call.group is not key:  # the latter has passed in another queue
            return group
        has_queue = key in by_key.queues or (group, sender) in by_key.senders
        if has_queue and (key, sender) not in by_key.senders:
            return group
        self._queues[call] = by_key
        return key

    def release(self, awaiting_keys: frozenset[bytes]) -> None:
        """Let the reads pass that now wait behind these keys' turns.

        A report says nothing about later turns, so later reads wait for the next report.
        """
        for read in [read for read in self._queues if read.key in awaiting_keys]:
            self._released[read] = self._queues.pop(read)

    def tick(self, shared_methods: frozenset[str]) -> list[Item]:
        """Move the released reads to their own groups, and return them."""
        for read in [read for read in self._queues if not self._is_waiting(read)]:
            del self._queues[read]
        due: dict[tuple[FairQueue[Item], bytes], set[Item]] = {}
        while self._released:
            read, by_key = self._released.popitem()
            due.setdefault((by_key, read.key), set()).add(read)
        moved: list[Item] = []
        for (by_key, key), reads in due.items():
            moved += _move(by_key, key, reads, shared_methods)
        return moved


def _move(
    by_key: FairQueue[Item], key: bytes, reads: set[Item], shared_methods: frozenset[str]
) -> list[Item]:
    """Move reads from their key's queue to their own groups, in order, and return those moved."""
    passing: list[Item] = []
    # A move, a refusal or a timeout may have taken them out of this queue, and a new worker may
    # run their method as a turn.
    for call in by_key.queues.get(key, ()):
        if call in reads and (group := group_of(key, call.payload, shared_methods)) is not key:
            call.group = group
            passing.append(call)
    by_key.remove([(key, read) for read in passing])
    for read in passing:
        by_key.add(read.group, read)
    return passing
