"""Which stored reminders and tells of one partition may run. It does no I/O.

A look at the store overlaps turns that delete or replace rows. So a row runs only while it is
*claimed*; a turn that changes it takes the claim away, and it cannot be claimed from a look that
began before that change was saved.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from parti.entities.stores import Due, DueId, Page


class Agenda:
    """The claims of one partition, and when to look for more."""

    def __init__(self) -> None:
        # No unclaimed row is known before it. Looks begin here and not at 0, because a database
        # passes deleted rows again and again until it has cleaned them up.
        self.next_ms: float = 0
        self.claimed: dict[DueId, Due] = {}
        self.running = 0  # claims that were not released yet
        self._changed: dict[DueId, int] = {}  # with the number of the last turn that did it
        self._turns = self._saved_turns = 0

    def expect(self, at_ms: float) -> None:
        """Note that the store may hold a row with this time."""
        self.next_ms = min(self.next_ms, max(0, at_ms))

    def changing(self, names: Iterable[DueId]) -> None:
        """Note the rows of a turn; `saved` follows for each such turn, in order."""
        self._turns += 1
        for name in names:
            self.claimed.pop(name, None)
            self._changed[name] = self._turns

    def saved(self) -> None:
        self._saved_turns += 1

    def between_looks(self) -> None:
        """Forget the changes that every later look will see."""
        self._changed = {k: turn for k, turn in self._changed.items() if turn > self._saved_turns}

    def begin_look(self) -> int:
        """Return the time from which to look."""
        self.between_looks()
        from_ms, self.next_ms = int(self.next_ms), math.inf
        return from_ms

    def claim(self, page: Page, rows_max: int, room: int) -> list[Due]:
        """Return at most `room` rows of a page to run; `release` follows for each."""
        if page.later_ms is not None:
            self.expect(page.later_ms)
        if len(page.rows) >= rows_max:
            self.expect(page.rows[-1].at_ms)
        new = [r for r in page.rows if r[:3] not in self.claimed and r[:3] not in self._changed]
        if len(new) > room:
            self.expect(new[room].at_ms)
            del new[room:]
        self.claimed.update((row[:3], row) for row in new)
        self.running += len(new)
        return new

    def release(self, row: Due) -> None:
        """End a claim. If the row has not run, the next look from the beginning finds it."""
        self.running -= 1
        if self.claimed.get(row[:3]) is row:
            del self.claimed[row[:3]]
