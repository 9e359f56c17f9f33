"""Finds the partitions to poll for due reminders and tells, without examining idle ones. No I/O.

A partition is *idle* if its agenda has no queue and no waiting entity. Such an agenda needs no
upkeep, and the time of its next poll stays the same. So idle partitions are kept sorted by that
time. The scheduler must call `activate` whenever it changes an agenda, or a turn's change is saved.
"""

import bisect
import itertools
import math

from parti.entities import _limits as limits
from parti.entities._runtime.due.agenda import Queue, Room
from parti.entities._runtime.records import HeldPartition

# The time of the next poll, and a serial number: of equal times, the earlier take comes first.
_Entry = tuple[float, int, HeldPartition]


class Timetable:
    """When to poll each partition of a worker."""

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._active: dict[HeldPartition, int] = {}
        self._idle: dict[HeldPartition, _Entry] = {}
        self._sorted: list[_Entry] = []  # the values of `_idle`

    def add(self, held: HeldPartition) -> None:
        self._active[held] = next(self._numbers)

    def remove(self, held: HeldPartition) -> None:
        self.activate(held)
        del self._active[held]

    def activate(self, held: HeldPartition) -> None:
        """Examine a partition until it is idle again. A removed partition is ignored."""
        if entry := self._idle.pop(held, None):
            del self._sorted[bisect.bisect_left(self._sorted, entry)]
            self._active[held] = entry[1]

    def between_polls(self, now_ms: int) -> list[Queue]:
        """Do the upkeep of the active partitions, and return their remaining queues."""
        queues: list[Queue] = []
        for held, number in [*self._active.items()]:
            agenda = held.agenda
            agenda.between_polls()
            agenda.end_waits(now_ms)
            queues += agenda.queues.values()
            if (until_ms := agenda.idle_until_ms()) > now_ms:
                del self._active[held]
                entry = self._idle[held] = (until_ms, number, held)
                bisect.insort(self._sorted, entry)
        return queues

    def next_polls(self, now_ms: int, room: Room) -> tuple[list[HeldPartition], float]:
        """Return the partitions to poll now, most overdue first, and the earliest poll's time."""
        entries = [(x.agenda.next_poll_ms(room), number, x) for x, number in self._active.items()]
        if room.new_queues:
            entries += self._sorted[: bisect.bisect(self._sorted, (now_ms, math.inf)) + 1]
        entries.sort()
        due = [held for at_ms, _, held in entries[: limits.BATCH_ITEMS_MAX] if at_ms <= now_ms]
        return due, entries[0][0] if entries else math.inf
