"""Keeps the iterations of an event loop short while large amounts of data wait in its sockets.

uvloop reads up to 8 MB from each socket in one iteration. With little CPU that takes a second, and
the renewal of a lease needs several iterations. So after a long iteration, the connections with
large reads take turns, one in each iteration, and those with little data are read in between. That
costs throughput, so it ends as soon as the iterations have been short for a while.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import Final

LARGE_BYTES: Final = 64 << 10
LONG_ITERATION_S: Final = 0.05
TAKE_TURNS_S: Final = 1.0  # after a long iteration


class BulkReads:
    """The large reads of one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._began_s = 0.0  # of this iteration, or of its first large read; 0 if it is not timed
        self._take_turns_until_s = 0.0
        self._paused: deque[Callable[[], None]] = deque()

    def must_pause(self, resume: Callable[[], None]) -> bool:
        """Note a large read, and return whether its connection must now wait for `resume`."""
        now_s = self._time_iteration()
        if not self._began_s:
            self._begin_iteration(now_s)
        if now_s >= self._take_turns_until_s:
            return False
        self._paused.append(resume)
        return True

    def _time_iteration(self) -> float:
        now_s = time.monotonic()
        if self._began_s and now_s - self._began_s > LONG_ITERATION_S:
            self._take_turns_until_s = now_s + TAKE_TURNS_S
        return now_s

    def _begin_iteration(self, now_s: float) -> None:
        self._began_s = now_s
        self._loop.call_soon(self._end_iteration)

    def _end_iteration(self) -> None:
        now_s, self._began_s = self._time_iteration(), 0.0
        if self._paused:
            self._begin_iteration(now_s)
            self._paused.popleft()()


_reads_of: Final = lru_cache(maxsize=1)(BulkReads)


def must_pause(resume: Callable[[], None]) -> bool:
    """Call `BulkReads.must_pause` for the running event loop."""
    return _reads_of(asyncio.get_running_loop()).must_pause(resume)
