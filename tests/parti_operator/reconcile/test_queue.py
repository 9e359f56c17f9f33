"""The work queue's contract, in virtual time."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from parti_operator.reconcile.queue import QueueLimits, RequeueMs, WorkQueue
from tests.parti_operator.virtual_time import now_ms, run_virtual

_LIMITS = QueueLimits(
    concurrency=2, pace_ms=100, pace_failed_ms=1_000, backoff_first_ms=1_000, backoff_max_ms=8_000
)


class _Harness:
    """A queue whose work records its start times, and takes time or fails as the test sets."""

    def __init__(self, limits: QueueLimits = _LIMITS, jitter: float = 0.999999) -> None:
        self.starts: list[tuple[int, str]] = []
        self.running: list[str] = []
        self.most_running = 0
        self.takes_ms = 10
        self.requeue_ms: RequeueMs = None
        self.fails = 0  # number of upcoming runs that fail
        self.queue: WorkQueue[str] = WorkQueue(self._work, limits=limits, jitter=lambda: jitter)

    async def _work(self, key: str) -> RequeueMs:
        assert key not in self.running, f"{key} runs twice at a time"
        self.starts.append((now_ms(), key))
        self.running.append(key)
        self.most_running = max(self.most_running, len(self.running))
        try:
            await asyncio.sleep(self.takes_ms / 1000)
            if self.fails > 0:
                self.fails -= 1
                raise RuntimeError("asked to fail")
        finally:
            self.running.remove(key)
        return self.requeue_ms

    def times(self, key: str = "a") -> list[int]:
        """Return the start times of a key's runs, relative to its first run."""
        times = [at for at, started in self.starts if started == key]
        return [at - times[0] for at in times]


def _play(harness: _Harness, script: Callable[[], Awaitable[None]]) -> None:
    async def main() -> None:
        dispatcher = asyncio.create_task(harness.queue.run())
        try:
            await script()
        finally:
            await harness.queue.drain(60_000)
            await dispatcher

    run_virtual(main())


def test_a_key_runs_once_for_one_add() -> None:
    harness = _Harness()

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(3_600)

    _play(harness, script)
    assert harness.times() == [0]


def test_adds_before_the_run_become_one() -> None:
    harness = _Harness()

    async def script() -> None:
        for _ in range(50):
            harness.queue.add("a")
        await asyncio.sleep(10)

    _play(harness, script)
    assert harness.times() == [0]
    assert harness.queue.stats.added == 50


def test_adds_during_a_run_become_exactly_one_more() -> None:
    harness = _Harness()
    harness.takes_ms = 500

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(0.1)
        for _ in range(50):
            harness.queue.add("a")
        await asyncio.sleep(10)

    _play(harness, script)
    assert harness.times() == [0, 500]


def test_concurrency_is_limited_and_keys_run_in_order() -> None:
    harness = _Harness()
    keys = [str(number) for number in range(20)]

    async def script() -> None:
        for key in keys:
            harness.queue.add(key)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert harness.queue.running == 2
        assert harness.queue.depth == 18
        await asyncio.sleep(10)

    _play(harness, script)
    assert harness.most_running == 2
    assert [key for _, key in harness.starts] == keys


def test_a_storm_of_events_runs_at_the_pace() -> None:
    harness = _Harness()

    async def script() -> None:
        for _ in range(1_000):
            harness.queue.add("a")
            await asyncio.sleep(0.001)

    _play(harness, script)
    assert len(harness.starts) <= 11  # one second at ten runs per second


def test_backoff_doubles_up_to_the_limit() -> None:
    harness = _Harness()
    harness.takes_ms = 0
    harness.fails = 6

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(100)
        assert "a" not in harness.queue._failures

    _play(harness, script)
    times = harness.times()
    pauses = [round((after - before) / 1000) for before, after in pairwise(times)]
    assert pauses == [1, 2, 4, 8, 8, 8]
    assert harness.queue.stats.failures == 6


def test_jitter_takes_up_to_half_of_the_pause() -> None:
    harness = _Harness(jitter=0.0)
    harness.takes_ms = 0
    harness.fails = 3

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(100)

    _play(harness, script)
    # The first delay would be 0.5 s, but runs of a failing key are at least 1 s apart.
    assert harness.times() == [0, 1_000, 2_000, 4_000]


def test_success_forgets_the_failures() -> None:
    harness = _Harness()
    harness.takes_ms = 0

    async def script() -> None:
        for _ in range(2):
            harness.fails = 3
            harness.queue.add("a")
            await asyncio.sleep(100)

    _play(harness, script)
    times = [at % 100_000 for at in harness.times()]
    assert times[:4] == times[4:]


def test_an_event_shortens_a_pause_only_to_the_pace_of_failing_keys() -> None:
    harness = _Harness()
    harness.takes_ms = 0
    harness.fails = 50

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(8)  # runs at 0, 1, 3 and 7 s
        for _ in range(100):
            harness.queue.add("a")
            await asyncio.sleep(0.02)

    _play(harness, script)
    assert [round(at, -2) for at in harness.times()[:5]] == [0, 1_000, 3_000, 7_000, 8_000]
    assert len(harness.starts) <= 7


def test_a_run_is_repeated_after_the_time_it_asked_for() -> None:
    harness = _Harness()
    harness.requeue_ms = 60_000

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(125)

    _play(harness, script)
    assert harness.times() == [0, 60_010, 120_020]


def test_an_earlier_add_wins_over_the_repetition() -> None:
    harness = _Harness()
    harness.requeue_ms = 60_000

    async def script() -> None:
        harness.queue.add("a")
        await asyncio.sleep(5)
        harness.queue.add("a")
        harness.requeue_ms = None
        await asyncio.sleep(300)

    _play(harness, script)
    assert harness.times() == [0, 5_000]


def test_an_add_for_later_does_not_delay_an_earlier_one() -> None:
    harness = _Harness()

    async def script() -> None:
        harness.queue.add("a", after_ms=1_000)
        harness.queue.add("a", after_ms=9_000)
        harness.queue.add("b", after_ms=2_000)
        await asyncio.sleep(100)

    _play(harness, script)
    assert [key for _, key in harness.starts] == ["a", "b"]
    assert harness.starts[1][0] - harness.starts[0][0] == 1_000


def test_finished_keys_leave_no_state() -> None:
    """Clusters with new names come and go for as long as the process runs."""
    harness = _Harness()

    async def script() -> None:
        for number in range(100):
            harness.queue.add(str(number))
            await asyncio.sleep(0.5)

    _play(harness, script)
    assert len(harness.starts) == 100
    assert len(harness.queue._last_start_s) <= 3


def test_drain_lets_running_work_end_and_starts_nothing() -> None:
    harness = _Harness()
    harness.takes_ms = 1_000

    async def main() -> None:
        dispatcher = asyncio.create_task(harness.queue.run())
        for key in "abc":
            harness.queue.add(key)
        await asyncio.sleep(0.1)
        assert await harness.queue.drain(5_000)
        await dispatcher

    run_virtual(main())
    assert [key for _, key in harness.starts] == ["a", "b"]
    assert harness.running == []


def test_drain_cancels_what_takes_too_long() -> None:
    harness = _Harness()
    harness.takes_ms = 3_600_000

    async def main() -> None:
        dispatcher = asyncio.create_task(harness.queue.run())
        harness.queue.add("a")
        await asyncio.sleep(1)
        assert harness.queue.longest_running_ms() == 1_000
        assert not await harness.queue.drain(5_000)
        assert harness.queue.longest_running_ms() == 0
        await dispatcher

    run_virtual(main())
    assert harness.running == []


def test_a_cancelled_dispatcher_ends() -> None:
    harness = _Harness()

    async def main() -> None:
        dispatcher = asyncio.create_task(harness.queue.run())
        await asyncio.sleep(1)
        dispatcher.cancel()
        with suppress(asyncio.CancelledError):
            await dispatcher
        assert dispatcher.cancelled()

    run_virtual(main())


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(seed=st.integers(0, 2**32))
def test_no_add_is_ever_lost(seed: int) -> None:
    """Every key runs again after its last add. A failure prints the seed."""
    chance = random.Random(seed)
    harness = _Harness(QueueLimits(concurrency=chance.randint(1, 4), pace_ms=50))
    last_add: dict[str, int] = {}

    async def script() -> None:
        for _ in range(60):
            key = chance.choice("abcdef")
            harness.takes_ms = chance.choice([0, 1, 30, 400])
            harness.fails = chance.choice([0, 0, 0, 2])
            harness.queue.add(key)
            last_add[key] = now_ms()
            await asyncio.sleep(chance.choice([0, 0.001, 0.05, 1]))
        harness.fails = 0
        await asyncio.sleep(3_600)

    _play(harness, script)
    for key, added in last_add.items():
        assert max(at for at, started in harness.starts if started == key) >= added, f"seed {seed}"


@pytest.mark.parametrize("after_ms", [-1, -1_000])
def test_a_negative_delay_is_rejected(after_ms: int) -> None:
    async def main() -> None:
        harness = _Harness()
        with pytest.raises(AssertionError):
            harness.queue.add("a", after_ms=after_ms)

    run_virtual(main())


def test_an_extra_slot_is_used_at_once_and_can_be_taken_back() -> None:
    harness = _Harness()
    harness.takes_ms = 35_000

    async def script() -> None:
        for key in "abcde":
            harness.queue.add(key)
        for extra, wait_s, running in (0, 5, "ab"), (1, 1, "abc"), (0, 30, "cd"):
            harness.queue.set_extra_slots(extra)
            await asyncio.sleep(wait_s)
            assert harness.running == list(running)

    _play(harness, script)


def test_an_extra_slot_is_used_by_a_key_that_becomes_due_later() -> None:
    harness = _Harness()
    harness.takes_ms = 35_000

    async def script() -> None:
        harness.queue.set_extra_slots(1)
        for key, after_ms in ("a", 0), ("b", 0), ("c", 1_000):
            harness.queue.add(key, after_ms)
        await asyncio.sleep(2)
        assert harness.running == list("abc")

    _play(harness, script)
