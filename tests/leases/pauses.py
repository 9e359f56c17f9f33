"""Pause a Python program before each of its readings of a clock.

A process notices a pause only when it reads a clock, so a pause is a jump of the clocks just before
one reading. A first run finds the readings, so no test names them. The lease clock advances only by
such jumps and by `advance`, so the machine's load does not decide when a lease ends.
"""

import asyncio
import contextlib
import sys
import threading
import time
from collections import Counter
from typing import NamedTuple
from unittest import mock

import parti
from parti import _limits as limits
from parti.testing import FakeSidecar, _fake
from parti_common.clocks import lease_clock_ns
from tests.leases.forms import THREADS, Work
from tests.support.waiting import until

LEASE_MS = 2_000
RENEWAL_MS = 400
PAUSE_MS = 3_000
ROUNDING_MS = 2
BACKLOG = [b"%d" % number for number in range(3 * THREADS)]
_CLOCK_FUNCTIONS = {"boottime_ms", "lease_clock_ms", "time"}
_NOT_SWEPT = ("parti.testing", "parti._sending")


class Pause(NamedTuple):
    """A pause before the `count`th reading at a place. A suspend stops the monotonic clock."""

    place: str
    count: int
    is_suspend: bool


class Clocks:
    """The clocks of this process, with at most one pause."""

    def __init__(self, pause: Pause | None = None) -> None:
        self.now_ms = 10**9
        self.readings: Counter[str] = Counter()
        self.pause = pause
        self.has_paused = False
        self._monotonic_ms = 0
        self._advancing = threading.Lock()

    def advance(self, ms, *, is_suspend=False):
        with self._advancing:
            self.now_ms += ms
            self._monotonic_ms += 0 if is_suspend else ms

    @contextlib.contextmanager
    def installed(self):
        """Replace the clocks. The lease clock changes in place, since modules import it."""
        real_state = lease_clock_ns.__reduce__()[2]
        with contextlib.ExitStack() as stack:
            stack.callback(lease_clock_ns.__setstate__, real_state)
            lease_clock_ns.__setstate__((self._read_lease_clock, (), None, None))
            modules = [each for name, each in sys.modules.items() if name.startswith("parti.")]
            targets = [(each, "perf_counter") for each in modules if "perf_counter" in vars(each)]
            for module, name in [(time, "monotonic"), *targets]:
                clock = self._monotonic(getattr(module, name))
                stack.enter_context(mock.patch.object(module, name, clock))
            yield self

    def _read_lease_clock(self):
        self._before_reading()
        return self.now_ms * 1_000_000

    def _monotonic(self, real):
        def read():
            self._before_reading()
            return real() + self._monotonic_ms / 1000

        return read

    def _before_reading(self):
        frame = sys._getframe(2)
        if frame.f_code.co_name in _CLOCK_FUNCTIONS:
            frame = frame.f_back
        module = frame.f_globals.get("__name__", "")
        if module.startswith(("parti.", "parti_common.")) and not module.startswith(_NOT_SWEPT):
            place = f"{module}:{frame.f_lineno}"
            self.readings[place] += 1
            if self.pause and self.pause[:2] == (place, self.readings[place]):
                self.has_paused = True
                self.advance(PAUSE_MS, is_suspend=self.pause.is_suspend)


def sweep(story):
    """Run `story(clocks)` without a pause, and then with each possible pause and suspend."""
    readings = run(story).readings
    pauses = [
        Pause(place, count, is_suspend)
        for place in readings
        for count in range(1, min(readings[place], 2) + 1)
        for is_suspend in (False, True)
    ]
    paused = [run(story, pause).has_paused for pause in pauses]
    assert sum(paused) > len(pauses) / 2 > 0, readings


def run(story, pause=None):
    """Run a story with one pause, and return its clocks."""
    with Clocks(pause).installed() as clocks:
        try:
            asyncio.run(story(clocks))
        except BaseException as error:
            error.add_note(f"replay: run(story, {pause})")
            raise
    return clocks


class LeaseStory:
    """Queues work behind a gate, lets the lease end, opens the gate, and renews the lease.

    Nothing may begin in between. The only excuse is G1's: each thread may take the one step whose
    check came just before the pause.

    `holder(work, sidecar, client)` is a context in which a worker has a backlog. It yields a
    function that tells whether the backlog is queued. The sidecar's clock is `ahead_ms` ahead, and
    the worker reads its last `unread` leases only after they have ended.
    """

    def __init__(self, holder, ahead_ms=0, unread=0):
        self._holder, self._ahead_ms, self._unread = holder, ahead_ms, unread

    async def __call__(self, clocks):
        self._clocks, self._late, self._excused, self._is_over = clocks, [], set(), False
        work = Work(self._judge)
        with (
            mock.patch.object(_fake, "boottime_ms", self._sidecar_ms),
            mock.patch.object(limits, "HANDLER_THREADS", THREADS),
        ):
            async with (
                FakeSidecar(partitions=1) as sidecar,
                parti.Client(sidecar.address) as client,
            ):
                self._sidecar = sidecar
                self._renew()
                async with self._holder(work, sidecar, client) as is_queued:
                    try:
                        await self._play(work, is_queued)
                    finally:
                        work.gate.set()
        assert not self._late, f"{len(self._late)} steps began after the lease"

    async def _play(self, work, is_queued):
        await self._renew_until(is_queued, "the backlog is queued")
        for _ in range(self._unread):
            self._clocks.advance(RENEWAL_MS)
            self._renew()
            self._sidecar._worker._wire._carrier.flush()  # or the leases would be merged
        self._clocks.advance(max(0, self._ends_ms + ROUNDING_MS - self._clocks.now_ms))
        self._is_over = True
        work.gate.set()
        await until(lambda: len(work.ended) == len(work.begun), "the end of the running work")
        for _ in range(5):  # time for a mistake; a slow machine can only miss one
            await asyncio.sleep(0.001)
        self._is_over = False
        self._renew()
        await self._renew_until(lambda: set(work.ended) >= set(BACKLOG), "the backlog is served")

    def _sidecar_ms(self):
        return self._clocks.now_ms + self._ahead_ms

    def _renew(self):
        self._sidecar.set_lease(LEASE_MS)
        self._ends_ms = self._sidecar._lease_until_ms - self._ahead_ms

    async def _renew_until(self, condition, what):
        """Renew seldom, because the first leases are the ones that a wrong offset extends."""
        deadline_s, polls = time.perf_counter() + 60, 0
        while not condition():
            assert time.perf_counter() < deadline_s, what
            await asyncio.sleep(0.001)
            if (polls := polls + 1) % 20 == 0:
                self._clocks.advance(RENEWAL_MS)
                self._renew()

    def _judge(self, name):
        if self._clocks.now_ms < self._ends_ms + ROUNDING_MS:
            return
        thread = threading.get_ident()
        if self._clocks.has_paused and not self._is_over and thread not in self._excused:
            self._excused.add(thread)
        else:
            self._late.append(name)
