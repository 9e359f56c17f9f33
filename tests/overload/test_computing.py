"""G8 in virtual time for handlers that share one core. The benchmark has the other languages."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

import parti
from parti._serving.threads import handler_threads
from parti.entities._model.proxy import Proxy
from parti.entities.stores.sqlite import MemoryStore
from tests.bench.overload import computing_worker
from tests.overload import entity_queues, queues, virtual_threads
from tests.overload.computing import KEYS, LOADS, SHARE_MIN, WORK_MS, answered_share, offered
from tests.overload.judge import REFUSED, summary
from tests.overload.workloads import Caller, Job

pytestmark = pytest.mark.slow

END_S = 7  # generators lose up to one timeout when shedding begins, which can be after 3 s
SWITCH_S = 0.01  # threads take turns at the core after this time


def hold_loop(seconds):
    asyncio.get_running_loop()._jumping.now_s += seconds


class Core:
    def __init__(self, loop):
        self._loop, self._free_s = loop, 0

    def waits_s(self, work_s):
        """Yield the pauses of a thread that computes for this long, in turns with the others."""
        slices = max(1, round(work_s / SWITCH_S))
        for _ in range(slices):
            self._free_s = max(self._free_s, self._loop.time()) + work_s / slices
            yield self._free_s - self._loop.time()


class Coroutine(queues.Lane):
    threads = 1

    def __init__(self):
        queues.Queue.__init__(self)
        self.core = Core(self.loop)
        self.lanes = queues.Lanes(self.work, "key", self._answered, self.threads)

    @classmethod
    def patches(cls):
        loop = asyncio.get_running_loop()
        return [(handler_threads, "thread_pool", lambda *_: virtual_threads.VirtualThread(loop))]

    @asynccontextmanager
    async def serving(self):
        yield
        await asyncio.sleep(60)  # late handlers end
        self.lanes.runners._threads.close()

    async def work(self, message):
        hold_loop(self.start(message.id))


class AsyncGenerator(Coroutine):
    async def work(self, message):
        for work_s in [self.start(message.id) / 2] * 2:
            hold_loop(work_s)
            yield b""


class Plain(Coroutine):
    def work(self, message):
        self.compute(self.start(message.id))

    def compute(self, work_s):
        for wait_s in self.core.waits_s(work_s):
            virtual_threads.sleep(wait_s)


class Generator(Plain):
    def work(self, message):
        for work_s in [self.start(message.id) / 2] * 2:
            self.compute(work_s)
            yield b""


class DistantStore(MemoryStore):
    async def commit(self, writes):
        await asyncio.sleep(0.001)
        return await super().commit(writes)


class Entities(entity_queues.Entity):
    """Many loaded entities, whose turns compute in the event loop."""

    def worker(self):
        store = DistantStore()
        return parti.EntityWorker(
            entity_queues.Stock, address=entity_queues.NO_ADDRESS, store=store
        )

    @asynccontextmanager
    async def serving(self):
        async with super().serving():
            await asyncio.gather(*(self._stock(key, 60).take(0) for key in KEYS))
            yield

    def _stock(self, key, timeout_s):
        return Proxy(self.sidecar, entity_queues.Stock, key, None, timeout_s)

    def ask(self, number, timeout_s):
        return self._stock(self.calls[number].key, timeout_s).take(number)

    async def handle(self, number):
        if number:
            hold_loop(self.start(number))


class EntitiesInThread(Entities):
    """Entities that must be loaded first, and that compute as the manual advises."""

    serving = entity_queues.Entity.serving

    @classmethod
    def patches(cls):
        core = Core(asyncio.get_running_loop())

        async def to_thread(start, number):
            for wait_s in core.waits_s(start(number)):
                await asyncio.sleep(wait_s)

        cores = computing_worker, "cores", asyncio.Semaphore(1)
        return [*super().patches(), cores, (asyncio, "to_thread", to_thread)]

    async def handle(self, number):
        await computing_worker.in_thread(self.start, number)

    async def _call(self, number, timeout_s):
        try:
            await super()._call(number, timeout_s)
        except computing_worker.Busy:
            self.ends[number](REFUSED)


def played(kind, work_ms, load):
    """Return the answered share, and the outcomes. A call's time runs while the loop is held."""
    calls = offered(work_ms / 1000, load, 1000 / work_ms, END_S)
    times_s = [call.sent_s for call in calls]
    queues.play(kind, [Caller("steady", calls)])
    for call, sent_s in zip(calls, times_s, strict=True):
        call.sent_s = sent_s
    return answered_share(calls, load, 1000 / work_ms, END_S), summary(calls)


CASES = [
    pytest.param(kind, work_ms, marks=[pytest.mark.long] if work_ms == 1 else [])
    for kind in (Coroutine, AsyncGenerator, Plain, Generator, Entities, EntitiesInThread)
    for work_ms in WORK_MS
]


@pytest.mark.parametrize("load", LOADS)
@pytest.mark.parametrize(("kind", "work_ms"), CASES)
def test_most_of_the_capacity_is_answered_and_nothing_fails_below_it(kind, work_ms, load):
    share, outcomes = played(kind, work_ms, load)
    assert share >= (SHARE_MIN if load > 1 else 1), outcomes


def test_plain_handlers_need_the_option_threads(monkeypatch):
    monkeypatch.setattr(Plain, "threads", None)
    share, outcomes = played(Plain, 100, 3)
    assert share < 0.1, outcomes


@pytest.mark.parametrize(
    ("kind", "work_ms", "wait_ms"),
    [(Coroutine, 50, 0), (Entities, 2, 80), (Entities, 8, 160), (Entities, 50, 100)],
)
def test_answers_leave_while_later_handlers_compute(kind, work_ms, wait_ms):
    calls = [Job(key, 0, 60, work_ms / 1000) for key in KEYS[:200]]
    queues.play(kind, [Caller("burst", calls)])
    assert all(call.timely for call in calls)
    assert max(round(call.ended_s * 1000) - call.ran * work_ms for call in calls[1:]) <= wait_ms


def test_one_pause_of_the_process_does_not_split_a_commit():
    calls = [Job(key, 0, 60, 0.015 if key == "k50" else 0) for key in KEYS[:100]]
    queues.play(Entities, [Caller("burst", calls)])
    assert len({call.ended_s for call in calls}) == 1


def test_a_generator_that_keeps_computing_leaves_other_handlers_their_turns():
    class Mixed(Coroutine):
        async def work(self, message):
            if message.key == b"stream":
                return self.chunks()
            return await super().work(message)

        async def chunks(self):
            for _ in range(1_000):
                hold_loop(0.02)
                yield b""

    calls = [Job(key, 0, 60, 0.02) for key in ["stream", *KEYS[:50]]]
    queues.play(Mixed, [Caller("burst", calls)])
    assert calls[-1].took_s < 2.2, "each should wait for one chunk"
