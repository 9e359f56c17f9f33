"""Virtual time: a queue of events on one time axis, in whole microseconds.

Simultaneous events run in the order in which they were scheduled, so a run depends only on its
seed.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Final

MS: Final = 1_000
S: Final = 1_000_000

EVENTS_MAX: Final = 5_000_000  # per run; turns an endless cycle into a failure instead of a hang

Action = Callable[[], object]


class Timer:
    """A scheduled event that can be cancelled."""

    __slots__ = ("_action",)

    def __init__(self, action: Action) -> None:
        self._action: Action | None = action

    def __call__(self) -> None:
        if self._action is not None:
            self._action()

    def cancel(self) -> None:
        self._action = None


class Timeline:
    """Runs scheduled actions in the order of their virtual time."""

    __slots__ = ("_planned", "_queue", "events", "now_us")

    def __init__(self) -> None:
        self.now_us = 0
        self.events = 0
        self._queue: list[tuple[int, int, Action]] = []
        self._planned = 0

    def at(self, at_us: int, action: Action) -> None:
        assert at_us >= self.now_us, "the past cannot be changed"
        self._planned += 1
        heappush(self._queue, (at_us, self._planned, action))

    def after(self, delay_us: int, action: Action) -> None:
        self._planned += 1
        heappush(self._queue, (self.now_us + delay_us, self._planned, action))

    def run_until(self, end_us: int) -> None:
        """Run all events up to `end_us`."""
        queue = self._queue
        while queue and queue[0][0] <= end_us and self.events < EVENTS_MAX:
            self.now_us, _, action = heappop(queue)
            self.events += 1
            action()
        assert self.events < EVENTS_MAX, "the run does not end"
        self.now_us = max(self.now_us, end_us)
