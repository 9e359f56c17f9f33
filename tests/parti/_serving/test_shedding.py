"""Each queue of a worker under overload. Handlers advance the worker's clock and take no time."""

import asyncio
import threading
import time
from collections import Counter
from contextlib import asynccontextmanager, suppress

import pytest

import parti
from parti import _client, _values
from parti import _limits as limits
from parti._runtime.waiting import ShedError
from parti._serving import intake, lanes, shedding
from parti.entities._runtime.turn_lock import TurnLock
from parti.entities.testing import Sandbox
from parti_common.clocks import lease_clock_ns
from tests.parti.entities.kinds import Log
from tests.support.waiting import until

WORK_S = 10
# Five calls expire in the time of one handler, and 50 handlers fit before the last deadline.
TIMEOUTS_S = range(101, 501, 2)


class Clock:
    ahead_s = 0

    def now_ns(self):
        return lease_clock_ns() + self.ahead_s * 10**9

    def work(self):
        self.ahead_s += WORK_S
        return self.ahead_s


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    monkeypatch.setattr(_values, "lease_clock_ns", clock.now_ns)
    monkeypatch.setattr(lanes, "lease_clock_ns", clock.now_ns)
    monkeypatch.setattr(intake, "lease_clock_ns", clock.now_ns)
    monkeypatch.setattr(shedding, "perf_counter", lambda: clock.now_ns() / 1e9)
    return clock


@asynccontextmanager
async def serving(sidecar, handler, concurrency):
    async with (
        parti.Worker(handler, sidecar.address, concurrency=concurrency) as worker,
        parti.Client(sidecar.address) as client,
    ):
        await sidecar.wait_started()
        yield worker, client


async def assert_sheds(sidecar, worker, call):
    """Queue all calls while the worker has no lease, and then judge when each one has ended."""
    attachment = worker._attachment
    sidecar.set_lease(-1_000)
    await until(lambda: attachment.runners.lease_until_ms < _values.boottime_ms())
    calls = asyncio.gather(*map(call, TIMEOUTS_S), return_exceptions=True)
    held = attachment.assignments.by_partition.values()
    await until(lambda: sum(each.open_count for each in held) == len(TIMEOUTS_S))
    sidecar.set_lease(3_600_000)
    ends = await calls
    outcomes = Counter(
        end.reason.name if isinstance(end, parti.NotExecuted) else end < timeout_s
        for end, timeout_s in zip(ends, TIMEOUTS_S, strict=True)
    )
    assert outcomes[True] >= 36, outcomes  # 12 without shedding
    assert outcomes[False] <= 5, outcomes
    assert outcomes.keys() <= {True, False, "DEADLINE_EXCEEDED"}
    assert worker.counts.handler_failures == 0
    answered = [end for end in ends if isinstance(end, int)]
    assert answered == sorted(answered)


@pytest.mark.parametrize("queue", ["lane", "event loop", "threads"])
async def test_an_overloaded_queue_answers_in_time(sidecar, clock, monkeypatch, queue):
    monkeypatch.setattr(limits, "HANDLER_THREADS", 1)

    async def handle(_message):
        return str(clock.work())

    def in_thread(_message):
        while not clock.ahead_s and worker._threads._jobs.waiting_count < len(TIMEOUTS_S) - 1:
            time.sleep(0.005)
        return str(clock.work())

    async def call(timeout_s):
        key = "k" if queue == "lane" else str(timeout_s)
        return int((await client.send(key=key, timeout=timeout_s)).payload)

    handler = in_thread if queue == "threads" else handle
    async with serving(sidecar, handler, "key") as (worker, client):
        await assert_sheds(sidecar, worker, call)


@pytest.mark.slow
async def test_an_overloaded_entity_answers_in_time_and_loses_no_tell(clock):
    class Slow(parti.Entity):
        owed: int = 0

        async def work(self) -> int:
            await until(lambda: not box.worker._attachment.runners._ready)
            self.owed += 1
            self.tell(Slow.pay, self.key, 1)
            return clock.work()

        async def pay(self, amount: int) -> int:
            self.owed -= amount
            return self.owed

    async with Sandbox(Slow) as box:
        await assert_sheds(
            box.sidecar, box.worker, lambda s: box.entity(Slow, "k", timeout=s).work()
        )
        await box.advance(1)
        assert await box.entity(Slow, "k").pay(0) == 0
        assert box.worker.entity_counts.call_failures == 0


@pytest.mark.parametrize("concurrency", ["partition", "free"])
async def test_a_stuck_handler_is_named_and_keeps_neither_credits_nor_the_threads(
    sidecar, monkeypatch, caplog, concurrency
):
    monkeypatch.setattr(limits, "HANDLER_THREADS", 1)
    started, go = [], threading.Event()

    def handle(message):
        started.append(message)
        if message.key:
            go.wait(60)

    async with serving(sidecar, handle, concurrency) as (_, client):
        stuck = asyncio.ensure_future(client.send(key="ü\n"))
        await until(lambda: started)
        with pytest.raises(parti.PartiError):
            await client.send(key="ü\n", timeout=0.2)
        await until(lambda: sidecar.running_count == 1)
        assert "still runs" not in caplog.text
        started[0].deadline_ms = _values.boottime_ms() - limits.OVERDUE_MS
        await client.send(partition=started[0].partition ^ 1)
        assert caplog.text.count("key 'ü\\n'") == 1
        go.set()
        await stuck
    assert len(started) == 2


async def test_keys_take_turns_for_threads(sidecar, monkeypatch):
    monkeypatch.setattr(limits, "HANDLER_THREADS", 1)
    keys, go = [], threading.Event()

    def handle(message):
        keys.append(message.key)
        go.wait(60)

    async with serving(sidecar, handle, "free") as (worker, client):
        calls = asyncio.gather(*(client.send(key=key) for key in "a" * 20 + "b"))
        await until(lambda: keys and worker._threads._jobs.waiting_count == 20)
        go.set()
        await calls
    assert keys.index(b"b") <= 2


async def test_handlers_that_compute_let_the_loop_run_after_each_time_slice(sidecar, clock):
    in_iteration, most = [], []

    async def handle(message):
        clock.work()
        in_iteration.append(message)
        most.append(len(in_iteration))
        asyncio.get_running_loop().call_soon(in_iteration.clear)

    async with serving(sidecar, handle, "partition") as (_, client):
        sidecar.set_lease(3_600_000)
        await asyncio.gather(*(client.send(partition=n % 8, timeout=3_000) for n in range(80)))
    assert max(most) <= 2


async def test_a_slow_partition_does_not_hold_back_the_rest_of_send_many(sidecar, monkeypatch):
    monkeypatch.setattr(limits, "SEND_MANY_WINDOW", 4)
    other_has_run = asyncio.Event()

    async def handle(message):
        if message.partition:
            other_has_run.set()
        await other_has_run.wait()

    async with serving(sidecar, handle, "partition") as (_, client):
        outcomes = await client.send_many(parti.Outgoing(partition=n // 6) for n in range(7))
    assert {type(outcome) for outcome in outcomes} == {parti.Reply}


@pytest.mark.parametrize(("partitions", "grows"), [(1, False), (2, True)])
async def test_send_many_exceeds_its_window_only_to_pass_a_slow_partition(
    sidecar, monkeypatch, partitions, grows
):
    """Partition 0 answers once in each pause of `send_many`, and partition 1 at once."""
    monkeypatch.setattr(limits, "SEND_MANY_WINDOW", 16)
    monkeypatch.setattr(limits, "SEND_MANY_NEWEST", 4)
    answers, windows = asyncio.Semaphore(0), []
    wait_until = _client.Batch._wait_until

    async def stall(batch, open_count):
        windows.append(batch._window)
        if open_count:
            answers.release()
            await wait_until(batch, batch._open_count - 1)
            raise TimeoutError
        for _ in range(64):
            answers.release()
        await wait_until(batch, 0)

    async def handle(message):
        if not message.partition:
            await answers.acquire()

    monkeypatch.setattr(_client.Batch, "_wait_until", stall)
    async with serving(sidecar, handle, "partition") as (_, client):
        messages = (parti.Outgoing(partition=number % partitions) for number in range(64))
        assert {type(outcome) for outcome in await client.send_many(messages)} == {parti.Reply}
    assert (max(windows) > 16) == grows


@pytest.mark.parametrize("concurrency", ["partition", "key", "free"])
async def test_only_a_worker_that_orders_by_key_lets_keys_pass_each_other(sidecar, concurrency):
    async with serving(sidecar, lambda _: None, concurrency):
        assert sidecar._worker.hello.key_order == (concurrency == "key")


@pytest.mark.slow_cases
@pytest.mark.parametrize("saving_s", [0, 100, 10_000])
async def test_an_overloaded_entity_leaves_its_calls_time_for_the_commit(clock, saving_s):
    lock, left_s = TurnLock(), []

    async def turn():
        message = parti.Message(0, 0, deadline_ms=_values.boottime_ms() + 300_000)
        message._timeout_ms = 300_000
        with suppress(ShedError):
            await lock.acquire(message)
            left_s.append(message.remaining)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(1_000):  # each turn takes a second, in which two calls arrive
            tasks.create_task(turn())
            tasks.create_task(turn())
            await asyncio.sleep(0)
            clock.ahead_s += 1
            lock.release(saving_s * 1000)
        clock.ahead_s += 300
        lock.release()
    assert len(left_s) > 1_000
    assert min(left_s[700:1_000]) > 1 + min(saving_s, 100)


async def test_a_turn_tells_its_lock_how_long_the_last_two_commits_took(clock, monkeypatch):
    told_s, release = [], TurnLock.release

    def record(lock, saving_ms=0):
        told_s.append(saving_ms / 1000)
        release(lock, saving_ms)

    async def slow_write(*arguments):
        clock.work()
        return await write(*arguments)

    monkeypatch.setattr(TurnLock, "release", record)
    async with Sandbox(Log) as box:
        box.sidecar.set_lease(3_600_000)
        write = box.worker._committer._write
        monkeypatch.setattr(box.worker._committer, "_write", slow_write)
        for _ in range(4):
            await box.entity(Log, "k", timeout=600).add()
    assert [each // WORK_S for each in told_s] == [0, 1, 2, 2]
