"""Keeps a process that is short of CPU from wasting it on connections that it then abandons.

While something waits, a timer measures how late the event loop runs. That lag does not count
against the timeout of a handshake, because it is not the peer's fault. It also decides how many
handshakes may run at once. A process whose loop is on time behaves as if none of this existed.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Final

# Well below the 100 ms for which the kernel hands out a CPU quota. A check that is late by more
# than this counts as lag.
CHECK_EVERY_S: Final = 0.02
RECENT_S: Final = 3.0
NOTABLE_S: Final = 0.2  # more than a garbage collection
HANDSHAKES_MIN: Final = 2  # may always run at once
CALM_S: Final = 0.12  # without lag for this long, the process has not used up a quota
HOLD_CHECKS: Final = 25  # after these, a handshake that still waits for its peer no longer counts


class Lag:
    """The lag of one event loop, as far as it was watched."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._watchers: set[Callable[[float], None]] = set()
        self._is_checking = False
        self._total_s = self._recent_s = 0.0
        self._lagged_at_s = -math.inf

    @property
    def is_recent(self) -> bool:
        """Whether the loop has lagged by NOTABLE_S since it was last on time for RECENT_S."""
        return self.calm_s() < RECENT_S and self._recent_s >= NOTABLE_S

    def calm_s(self) -> float:
        """Return the time since the last lag."""
        return self._loop.time() - self._lagged_at_s

    def now_s(self) -> float:
        """Return the loop's time without its lag."""
        return self._loop.time() - self._total_s

    def watch(self, watcher: Callable[[float], None]) -> None:
        """Call `watcher` at each check with the new lag in seconds, or 0, until `unwatch`."""
        self._watchers.add(watcher)
        if not self._is_checking:
            self._schedule()

    def unwatch(self, watcher: Callable[[float], None]) -> None:
        self._watchers.discard(watcher)

    def _schedule(self) -> None:
        self._is_checking = True
        self._loop.call_later(CHECK_EVERY_S, self._check, self._loop.time() + CHECK_EVERY_S)

    def _check(self, due_s: float) -> None:
        late_s = self._loop.time() - due_s
        if late_s > CHECK_EVERY_S:
            self._total_s += late_s
            self._recent_s = late_s + (self._recent_s if self.calm_s() < RECENT_S else 0)
            self._lagged_at_s = self._loop.time()
        else:
            late_s = 0.0
        for watcher in list(self._watchers):
            watcher(late_s)
        self._is_checking = False
        if self._watchers:
            self._schedule()


_lag_of: Final = lru_cache(maxsize=1)(Lag)


def own_lag() -> Lag:
    """Return the lag of the running event loop."""
    return _lag_of(asyncio.get_running_loop())


@asynccontextmanager
async def patient_timeout(seconds: float | None) -> AsyncIterator[asyncio.Timeout]:
    """Like `asyncio.timeout`, but the lag of this process does not count."""
    lag = own_lag()

    def postpone(late_s: float) -> None:
        if late_s and (when_s := timeout.when()) is not None and not timeout.expired():
            timeout.reschedule(when_s + late_s)

    async with asyncio.timeout(seconds) as timeout:
        if seconds is not None:
            lag.watch(postpone)
        try:
            yield timeout
        finally:
            lag.unwatch(postpone)


class HandshakeQueue:
    """Starts handshakes in order, at most one in each loop iteration, and limits how many run.

    The limit doubles with each check while the loop is on time, and falls back when it lags. So
    peers that do not answer hold up others only for a few checks: waiting for them costs no CPU.
    """

    def __init__(self) -> None:
        self.waiting: dict[Hashable, Callable[[], None]] = {}
        self._running: dict[Hashable, int] = {}  # with the checks since the start of each
        self._limit = HANDSHAKES_MIN
        self._is_starting = False
        self._lag: Lag | None = None  # while it is watched

    def add(self, key: Hashable, start: Callable[[], None]) -> None:
        """Call `start` when the handshake may begin. It counts until `remove`."""
        self.waiting[key] = start
        if self._lag is None:
            self._lag = own_lag()
            self._lag.watch(self._adjust)
        self._start_soon()

    def remove(self, key: Hashable) -> None:
        """Forget a handshake that has ended, or is no longer wanted."""
        self.waiting.pop(key, None)
        self._running.pop(key, None)
        self._start_soon()

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait until a handshake may begin, and count it until the block ends."""
        may_begin = asyncio.Event()
        self.add(may_begin, may_begin.set)
        try:
            await may_begin.wait()
            yield
        finally:
            self.remove(may_begin)

    def _adjust(self, _late_s: float) -> None:
        self._running = {key: age + 1 for key, age in self._running.items() if age < HOLD_CHECKS}
        if own_lag().calm_s() < CALM_S or not self.waiting:
            self._limit = HANDSHAKES_MIN
        elif len(self._running) >= self._limit:
            self._limit *= 2
        if self._lag is not None and not self.waiting and not self._running:
            self._lag.unwatch(self._adjust)
            self._lag = None
        self._start_soon()

    def _start_soon(self) -> None:
        if self.waiting and len(self._running) < self._limit and not self._is_starting:
            self._is_starting = True
            asyncio.get_running_loop().call_soon(self._start_next)

    def _start_next(self) -> None:
        if self.waiting and len(self._running) < self._limit:
            key = next(iter(self.waiting))
            self._running[key] = 0
            self.waiting.pop(key)()
        self._is_starting = False
        self._start_soon()
