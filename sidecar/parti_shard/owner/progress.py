"""Estimates which of a dead worker's messages had begun, since only those can have ended it.

A worker does not say when it begins a message. But it reports its load each second, so messages
that were far back in a queue at that time have not begun, unless that queue moves quickly. All
others are suspects. A wrong estimate costs one more crash or one repeat less, and no guarantee.
"""

from collections import Counter

from parti_shard.messages.arrival import Arrival
from parti_shard.messages.batches import WorkerLoad


class Progress:
    """The messages that a worker held at its last report of load, by their delivery ids."""

    def __init__(self, delivered: dict[int, Arrival], load: WorkerLoad | None) -> None:
        self._held = dict(delivered)
        self._seconds = dict(zip(load.partitions, load.seconds, strict=False)) if load else {}

    def begun(self, delivered: dict[int, Arrival], *, key_order: bool) -> dict[int, Arrival]:
        """Return those of the unanswered messages that can have begun."""
        begun = dict(delivered)
        # By queue: its unanswered messages so far, less those that it has answered since. As many
        # again may have run, with their answers still in the worker or waiting for a commit.
        ahead: Counter[tuple[int, bytes]] = Counter()
        for item_id, item in self._held.items():
            # Subscriptions run beside a key's other calls. Without key order, only the time in
            # handlers tells whether a partition runs one message at a time.
            in_turn = key_order or round(self._seconds.get(item.partition, 0.0)) == 1
            if item.flow is None and in_turn:
                queue = item.partition, item.key if key_order else b""
                if ahead[queue] > 1:  # the second may begin before the first one's answer is sent
                    begun.pop(item_id, None)
                ahead[queue] += 1 if item_id in delivered else -1
        return begun
