"""Finds the handlers that still run long after their message's deadline.

Nothing can end such a handler from outside, and the messages behind it fail. So it is named.
"""

from typing import Final

from parti_shard.ids import PartitionId
from parti_shard.messages.arrival import Arrival
from parti_shard.messages.context import Core
from parti_shard.owner.attached_worker import Worker

OVERDUE_MS: Final = 5_000
_SEARCH_EVERY_MS: Final = 1_000


class Overdue:
    """`items` has the oldest overdue message of each partition, or with key order of each key.

    Later ones may only be waiting behind it, in a worker that does not refuse expired messages.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._search_at_ms = 0
        self.items: list[Arrival] = []

    def tick(self, worker: Worker | None, now_ms: int, *, key_order: bool) -> None:
        """Update `items`, and report the new ones."""
        if now_ms < self._search_at_ms:
            return
        self._search_at_ms = now_ms + _SEARCH_EVERY_MS
        oldest: dict[tuple[int, bytes], Arrival] = {}
        if worker is not None:
            for item in worker.delivered.values():
                if now_ms - item.deadline_ms >= OVERDUE_MS:
                    oldest.setdefault((item.partition, item.key if key_order else b""), item)
        known, self.items = set(self.items), list(oldest.values())
        self._core.stats.handlers_overdue = len(self.items)
        if new := [item for item in self.items if item not in known]:
            self._core.report("handlers still run long after their deadline", new)

    def hung_partitions(self, worker: Worker | None) -> set[PartitionId]:
        """Return the partitions that hang, if they are more than those that work; otherwise none.

        A partition works if one of its calls has succeeded since the latest overdue deadline. Idle
        partitions count for neither side, so that a worker with a single busy one is judged by it.
        """
        held = worker.held if worker is not None else {}
        items = [item for item in self.items if item.partition in held]
        since_ms = max((item.deadline_ms for item in items), default=0)
        working = {each for each, holding in held.items() if holding.succeeded_ms >= since_ms}
        hung = {item.partition for item in items} - working
        return hung if len(hung) > len(working) else set()
