"""Generates the callers of a workload from a seed, and plays them against a queue.

A caller sends its next `batch` calls once their time has come and at most `window` would be open.
So one rule describes a stream at a fixed rate, a closed loop, and batch after batch.
"""

import asyncio
import itertools
import random
from dataclasses import dataclass, field, replace

from tests.overload.judge import UNKNOWN, Call, arrivals_s

PLAIN_S = 3_000  # with this timeout, a queue is first in, first out, and refuses nothing
OPEN_LOOP = 1_000_000
KEYS = 4
TIMES = {  # factors with a mean of 1
    "constant": lambda _: 1.0,
    "exponential": lambda rng: rng.expovariate(1),
    "a tenth slow": lambda rng: 9.1 if rng.random() < 0.1 else 0.1,
    "rarely long": lambda rng: 25 if rng.random() < 0.02 else 0.51,
}


@dataclass(slots=True)
class Job(Call):
    """A call. `sent_s` is at first the earliest time to send it."""

    sent: int = 0  # its position among all calls that were sent, from 1
    ran: int = 0  # its position among all handlers that started, from 1
    shared: bool = False  # it calls a shared method of an entity
    reply_bytes: int = 0

    def again(self, timeout_s):
        same = {"shared": self.shared, "reply_bytes": self.reply_bytes}
        return Job(self.key, self.sent_s, timeout_s, self.work_s, **same)


@dataclass
class Caller:
    name: str
    calls: list[Job]
    window: int = OPEN_LOOP
    batch: int = 1
    kills_s: list[float] = field(default_factory=list)  # when the worker is killed from outside

    def again(self, timeout_s, **changes):
        """Return a copy for another run. After a run, its calls keep their times of sending."""
        calls = [call.again(timeout_s) for call in self.calls]
        return replace(self, calls=calls, **changes)

    def with_calls(self, **changes):
        """Return a copy in which all calls have these fields."""
        return replace(self, calls=[replace(call, **changes) for call in self.calls])


class Draw:
    """Draws callers for a queue that runs `slots` calls at once, in `mean_s` each."""

    def __init__(self, rng: random.Random, slots: int, means_s=(0.005, 0.02, 0.05, 0.2)):
        self.rng, self.slots, self.mean_s = rng, slots, rng.choice(means_s)
        self._keys = itertools.cycle(map(str, range(KEYS)))

    def calls(self, times_s, durations="constant", scale=1.0):
        """Return calls at these times. All times are whole milliseconds, as in the product."""
        work = TIMES[durations]
        return [
            Job(
                next(self._keys),
                round(at_s, 3),
                PLAIN_S,
                round(scale * self.mean_s * work(self.rng), 3),
            )
            for at_s in times_s
        ]

    def stream(self, load, count, durations="constant", from_s=0.0):
        times_s = arrivals_s(self.rng, load * self.slots / self.mean_s, from_s, float("inf"))
        return Caller("stream", self.calls(itertools.islice(times_s, count), durations))

    def batches(self, size, rounds, durations="constant", from_s=0.0):
        return Caller("batches", self.calls([from_s] * size * rounds, durations), size, size)

    def closed_loop(self, size, rounds, durations="constant", from_s=0.0):
        return Caller("closed loop", self.calls([from_s] * size * rounds, durations), size)

    def long_jobs(self, from_s):
        """A few long calls, and quick ones behind them."""
        long = self.calls([from_s] * 3 * self.slots, scale=10)
        return Caller("long jobs", long + self.calls([from_s] * 20, scale=0.1))

    def ordinary(self):
        """Return one to three callers. They share their keys, so each is a bystander of others."""
        rng, callers = self.rng, []
        for _ in range(rng.randint(1, 3)):
            shape = rng.choice(list(TIMES)), rng.uniform(0, 20) * self.mean_s
            kinds = (
                lambda shape=shape: self.stream(rng.uniform(0.1, 0.9), 40, *shape),
                lambda shape=shape: self.batches(rng.randint(10, 40), rng.randint(1, 2), *shape),
                lambda shape=shape: self.closed_loop(rng.randint(2, 20), 3, *shape),
                lambda shape=shape: self.long_jobs(shape[1]),
            )
            callers.append(rng.choice(kinds)())
        return callers

    def impatient(self, until_s):
        """Return a caller of one or many calls that need no time."""
        times_s = sorted(self.rng.uniform(0, until_s) for _ in range(self.rng.choice((1, 5, 40))))
        return Caller("impatient", self.calls(times_s, scale=0))

    def steady(self, rounds):
        """Return a caller whose backlog is the same from round to round, and the size of one."""
        size = self.rng.randint(20, 30)
        kinds = (
            lambda: self.batches(size, rounds),
            lambda: self.closed_loop(size, rounds),
            lambda: self.stream(0.5, size * rounds),
        )
        return self.rng.choice(kinds)(), size


class Playing:
    """Sends the calls of callers to a queue, and records their outcomes in them."""

    def __init__(self, queue):
        self._queue, self._loop = queue, asyncio.get_running_loop()
        self._zero_s, self._sent = self._loop.time(), itertools.count(1)

    async def play(self, callers):
        for at_s in (at_s for caller in callers for at_s in caller.kills_s):
            self._loop.call_at(self._zero_s + at_s, self._queue.kill)
        await asyncio.gather(*map(self._follow, callers))

    async def _follow(self, caller):
        open_calls, has_room = set(), asyncio.Event()

        def end(call, outcome, detail=""):
            if not call.outcome:
                call.outcome, call.detail, call.ended_s = outcome, detail, self._now_s()
                open_calls.remove(id(call))
                has_room.set()

        async def until_open(count):
            while len(open_calls) > count:
                has_room.clear()
                await has_room.wait()

        for first in range(0, len(caller.calls), caller.batch):
            batch = caller.calls[first : first + caller.batch]
            if (pause_s := batch[0].sent_s - self._now_s()) > 0:
                await asyncio.sleep(pause_s)
            await until_open(caller.window - len(batch))
            for call in batch:
                call.sent_s, call.sent = self._now_s(), next(self._sent)
                open_calls.add(id(call))
                if call.timeout_s < PLAIN_S:
                    self._loop.call_later(call.timeout_s, end, call, UNKNOWN)
                self._queue.send(call, lambda *outcome, call=call: end(call, *outcome))
        await until_open(0)

    def _now_s(self):
        return round(self._loop.time() - self._zero_s, 3)
