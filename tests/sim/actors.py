"""Simulated programs: they can be paused or killed, and input waits while they are paused."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from tests.sim.clocks import MILLION
from tests.sim.loops import ActorLoop
from tests.sim.network import End
from tests.sim.timeline import S

if TYPE_CHECKING:
    from tests.sim.machine import Machine

WRITE_STALL_US = 10 * S
INTERRUPTED = 0.3  # probability that other events run between two writes of a task


class Actor:
    """One run of a program."""

    def __init__(self, machine: Machine, rng: Random) -> None:
        self.machine = machine
        self.sim = machine.sim
        self._timeline = machine.sim.timeline
        self.rng = rng
        self.alive = True
        self.paused = False
        self.ends: dict[End, None] = {}
        self._backlog: deque[Callable[[], object]] = deque()

    def enter(self, action: Callable[[], object]) -> None:
        """Run the action in this program now, or on resume if it is paused; drop it if dead."""
        if not self.alive:
            return
        if self.paused:
            self._backlog.append(action)
        else:
            action()

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Schedule an action after a delay on this machine's clock."""
        real_us = delay_us * MILLION // (MILLION + self.machine.clock.rate_ppm)
        self._timeline.after(real_us, partial(self.enter, action))

    def now_ms(self) -> int:
        return self.machine.clock.read_ms(self._timeline.now_us)

    def pause(self) -> None:
        self.paused = True

    def resume(self) -> None:
        """Resume the program and run the actions that were queued while it was paused."""
        self.paused = False
        while self._backlog and self.alive and not self.paused:
            self._backlog.popleft()()

    def die(self, *, quietly: bool = False) -> None:
        """Kill the program without cleanup. With `quietly`, its peers are not notified."""
        if self.alive:
            self.alive = False
            self._backlog.clear()
            for end in list(self.ends):
                end.close(quietly=quietly)


class Pump:
    """A stream's writer: sends frames until none are left, and waits while the stream is full.

    A `prompt` pump writes as soon as it is woken, at most once per loop iteration, like
    `FrameStream`. Otherwise it writes in the next iteration and other events may run between
    frames, like a task that awaits each write.
    """

    def __init__(
        self, loop: ActorLoop, end: End, take: Callable[[], object | None], *, prompt: bool
    ) -> None:
        self._actor = end.process
        self._timeline = end.process.sim.timeline
        self._loop = loop
        self._end = end
        self._take = take
        self._prompt = prompt
        self._planned = False
        self._free_us = 0  # the earliest time of its next write
        self._written = 0
        self._plan()

    def wake(self) -> None:
        if self._planned:
            return
        if self._prompt and self._timeline.now_us >= self._free_us:
            self._pump()
        else:
            self._plan()

    def _plan(self) -> None:
        self._planned = True
        at_us = max(self._free_us, self._timeline.now_us + self._loop.round_us())
        self._timeline.at(at_us, self._due)

    def _due(self) -> None:
        self._actor.enter(self._step)

    def _step(self) -> None:
        self._planned = False
        self._pump()

    def _pump(self) -> None:
        end = self._end
        self._free_us = self._timeline.now_us + self._loop.round_us()
        while end.open:
            if end.full:
                self._wait_for_room()
                return
            frame = self._take()
            if frame is None:
                return
            self._written += 1
            end.send(frame)
            if not self._prompt and self._actor.rng.random() < INTERRUPTED:
                self._plan()
                return

    def _wait_for_room(self) -> None:
        self._planned = True
        self._end.on_room = self._step
        written = self._written
        self._actor.after(WRITE_STALL_US, lambda: self._stalled(written))

    def _stalled(self, written: int) -> None:
        if self._written == written and self._end.full and self._end.open:
            self._end.give_up()
