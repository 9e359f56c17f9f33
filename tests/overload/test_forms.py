"""G8 for every form of a Python handler, with the worker's real threads in virtual time.

`PARTI_SEED=7` replays one seed.
"""

import asyncio
import random
from collections import defaultdict
from contextlib import asynccontextmanager
from functools import partial
from itertools import pairwise

import pytest

from parti._serving.threads import handler_threads
from tests.leases.forms import FORMS, Work, concurrency_of, waits_for_threads
from tests.overload import harm, queues, virtual_threads
from tests.overload.judge import assert_surplus_refused, summary, used_capacity
from tests.overload.workloads import Caller, Job
from tests.support.seeds import chosen_seeds

pytestmark = pytest.mark.slow

SLOTS, CHUNKS = 8, 4
ENDLESS_S = 1_000
YIELDING = ("generator", "decorated generator", "coroutine that returns a generator")


class TimedWork(Work):
    """Takes the time of its call. A generator divides it among its chunks."""

    def __init__(self, queue):
        super().__init__()
        self._queue = queue

    async def coroutine(self, message):
        await self._queue.handle(message.id)

    async def async_generator(self, message):
        work_s = self._queue.start(message.id)
        for _ in range(CHUNKS):
            await asyncio.sleep(work_s / CHUNKS)
            yield b""

    def function(self, message):
        virtual_threads.sleep(self._queue.start(message.id))

    def generator(self, message):
        work_s = self._queue.start(message.id)
        chunks = ENDLESS_S * 5 if work_s == ENDLESS_S else CHUNKS
        for _ in range(chunks):
            virtual_threads.sleep(work_s / chunks)
            yield b""

    def caller_of(self, handler):
        def call(message):
            self._queue.start(message.id)  # so it must not be refused from now on
            return handler(message)

        return call


def worker_of(form, make=None):
    """Return the class of a queue whose handler has this form, or is what `make` returns."""

    class Worker(queues.Lane):
        slots = SLOTS if waits_for_threads(form) else 1
        in_order_up_to = 0

        def __init__(self):
            queues.Queue.__init__(self)
            handler = (make or FORMS[form])(TimedWork(self))
            self.lanes = queues.Lanes(handler, concurrency_of(form), self._answered, SLOTS)

        @classmethod
        def patches(cls):
            loop = asyncio.get_running_loop()
            return [
                (handler_threads, "thread_pool", lambda *_: virtual_threads.VirtualThread(loop)),
            ]

        @asynccontextmanager
        async def serving(self):
            yield
            await asyncio.sleep(ENDLESS_S)  # late handlers end
            self.lanes.runners._threads.close()

    return Worker


def steady(per_s, timeout_s, work_s, until_s, from_s=0):
    times_s = [from_s + n / per_s for n in range(round(per_s * (until_s - from_s)))]
    return Caller("steady", [Job(str(at_s), round(at_s, 3), timeout_s, work_s) for at_s in times_s])


def assert_mostly_useful(calls, slots, from_s=16, until_s=24):
    used = used_capacity(calls, slots, from_s, until_s)
    assert used >= 0.85, f"answers use {used:.0%} of the capacity: {summary(calls)}"


@pytest.mark.parametrize(("form", "load"), [*((form, 1.5) for form in FORMS), ("generator", 8)])
def test_an_overloaded_handler_stays_useful_and_refuses_its_surplus(form, load):
    worker = worker_of(form)
    caller = steady(load * worker.slots / 0.8, 4, 0.8, 28)
    calls = queues.play(worker, [caller])
    harm.Case(form, [caller]).check(worker)
    assert_mostly_useful(calls, worker.slots)
    assert_surplus_refused([call for call in calls if 16 < call.sent_s < 24])


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=20))
def test_the_protection_of_generators_does_no_harm(seed):
    worker = worker_of(YIELDING[seed % len(YIELDING)])
    check = harm.PROPERTIES[seed % len(harm.PROPERTIES)]
    case = check(random.Random(seed), worker.slots, partial(queues.play, worker))
    queues.play(worker, case.callers)
    case.check(worker)


def test_a_handler_s_other_answers_pass_its_overloaded_generators():
    def mixed(work):
        return lambda message: b"" if message.key == b"plain" else work.generator(message)

    streams, plain = steady(20, 4, 0.8, 28), steady(2, 0.1, 0, 28).with_calls(key="plain")
    queues.play(worker_of("generator", mixed), [streams, plain])
    assert all(call.timely for call in plain.calls)
    assert_mostly_useful(streams.calls, SLOTS)
    assert "not executed" not in summary(streams.calls), "the handler has run"


def test_a_handler_that_is_slow_to_return_its_generator_leaves_the_slots_to_others():
    def slow(work):
        async def handle(message):
            await asyncio.sleep(0.8)
            return work.generator(message)

        return handle

    calls = queues.play(worker_of("generator", slow), [steady(20, 6, 0.8, 36)])
    assert used_capacity(calls, SLOTS, 20, 32) >= 0.7, summary(calls)


@pytest.mark.parametrize("burst", [0, 200])
def test_more_endless_streams_than_slots_keep_taking_turns(burst):
    viewers, short = steady(3, 8, ENDLESS_S, 32), steady(1, 8, 0.4, 32)
    surplus = Caller("burst", [Job("burst", 2, 8, 0.4) for _ in range(burst)])
    queues.play(worker_of("generator"), [short, viewers, surplus])
    assert all(call.ran for call in viewers.calls if call.sent_s > 16)
    assert all(call.timely and call.took_s < 4 for call in short.calls if call.sent_s > 16)


@pytest.mark.parametrize("margin", [0.02, 0.1, 0.25])
@pytest.mark.parametrize("viewers", [2.5 * SLOTS, 4 * SLOTS])
@pytest.mark.parametrize("timeout_s", [4, 10])
def test_viewers_of_generators_that_return_before_their_deadline_take_turns(
    timeout_s, viewers, margin
):
    updates_s = defaultdict(list)

    def timed(work):
        def handle(message):
            work._queue.start(message.id)
            while message.remaining > margin * timeout_s:
                updates_s[message.id].append(timeout_s - message.remaining)
                virtual_threads.sleep(0.25)
                yield b""

        return handle

    streams = steady(viewers / timeout_s, timeout_s, 0, 40)
    queues.play(worker_of("generator", timed), [streams])
    assert all(call.ran for call in streams.calls), summary(streams.calls)
    gaps_s = [b - a for times_s in updates_s.values() for a, b in pairwise([0, *times_s])]
    assert len(updates_s) == len(streams.calls)
    assert max(gaps_s) <= 0.25 * (viewers / SLOTS + 1)


@pytest.mark.parametrize("export_s", [1, 3, 5, 20])
@pytest.mark.parametrize("viewers", [2.5 * SLOTS, 4 * SLOTS])
def test_patient_exports_do_not_make_endless_streams_look_like_an_overload(export_s, viewers):
    exports = Caller("exports", [Job("export", at_s, 100, export_s) for at_s in (0, 30)])
    streams = steady(viewers / 6, 6, ENDLESS_S, 60, from_s=22)
    queues.play(worker_of("generator"), [exports, streams])
    assert all(call.timely for call in exports.calls)
    assert all(call.ran for call in streams.calls), summary(streams.calls)


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(4, new=20))
def test_long_polls_that_sometimes_end_keep_taking_turns(seed):
    rng = random.Random(seed)
    viewers, timeout_s = rng.uniform(2, 4) * SLOTS, rng.choice((6, 10))
    polls = steady(viewers / timeout_s, timeout_s, 0, 50).with_calls(key="poll")
    quick = steady(1, 2, 0, 50)

    def polling(work):
        def handle(message):
            work._queue.start(message.id)
            own = random.Random(f"{seed} {message.id}")
            event_at_s = own.uniform(0.3, 0.8) * timeout_s if own.random() < 0.2 else -1
            while message.key == b"poll" and message.remaining > event_at_s:
                virtual_threads.sleep(0.2)
                yield b""

        return handle

    queues.play(worker_of("generator", polling), [polls, quick])
    assert any(call.timely for call in polls.calls)
    assert all(call.ran for call in polls.calls), summary(polls.calls)
    # The first polls that time out can look like an overload.
    assert sum(call.timely for call in quick.calls) >= 0.95 * len(quick.calls), summary(quick.calls)


@pytest.mark.parametrize("viewers_per_s", [0, 0.1])
def test_overloaded_generators_of_several_lengths_stay_useful(viewers_per_s):
    callers = [steady(5, 6, work_s, 40) for work_s in (0, 0.6, 1, 1.4)]
    calls = queues.play(worker_of("generator"), [*callers, steady(viewers_per_s, 6, ENDLESS_S, 40)])
    assert_mostly_useful(calls, SLOTS, 20, 36)


@pytest.mark.parametrize("work_s", [1, 1.3])
def test_quick_calls_do_not_make_overloaded_generators_look_endless(work_s):
    long, quick = steady(2 * SLOTS / work_s, 4, work_s, 40), steady(60, 4, 0, 40)
    queues.play(worker_of("generator"), [long, quick])
    assert_mostly_useful(long.calls, SLOTS, 24, 36)


def test_an_impatient_caller_does_not_stop_patient_generators_from_taking_turns():
    first = Caller("first", [Job("first", 0, 60, 8)])
    long = Caller("long", [Job("long", 10, 60, 8) for _ in range(3 * SLOTS)])
    impatient, newcomer = steady(2, 0.1, 0, 20, from_s=10), steady(1, 10, 0, 14, from_s=13)
    queues.play(worker_of("generator"), [first, long, impatient, newcomer])
    assert all(call.timely for call in long.calls)
    assert all(call.ran for call in newcomer.calls)
