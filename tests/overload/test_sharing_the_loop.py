"""Calls, reminders, tells and streams share the event loop of an entity worker, in virtual time.

`sdk/typescript/test/sharing-the-loop.test.ts` has the same table for TypeScript.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import operator
from collections import defaultdict
from collections.abc import AsyncIterator

import pytest
from msgspec import Raw

import parti
from parti.entities._model.proxy import Proxy
from parti.entities._model.wire import Plan, pack
from parti.entities._runtime.records import due_row
from parti.entities.stores.sqlite import MemoryStore
from tests.overload import entity_queues, queues

pytestmark = pytest.mark.slow

KINDS = ("calls", "reminders", "tells", "streams", "shared_streams")
WORK_MS = (0, 20, 100)
BACKLOG_MS, ARRIVING_MS, EMPTY_STEPS = 6_000, 400, 60
EMPTY_MS = 0.1  # what an empty method takes, so that time passes
CALLERS, STREAMS, TOLD_ENTITIES = 8, 3, 100


def now_s():
    return asyncio.get_running_loop().time()


def compute(group: str, work_ms: float) -> None:
    if Worker.current.computes:
        asyncio.get_running_loop()._jumping.now_s += (work_ms or EMPTY_MS) / 1000
    Worker.current.ran[group].append(now_s())


class Tenant(parti.Entity):
    runs: int = 0

    async def work(self, group: str, work_ms: float) -> None:
        compute(group, work_ms)
        self.runs += 1

    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def plan(self, group: str, work_ms: float, at_s: float) -> None:
        self.remind(Tenant.work, group, work_ms, after=at_s - now_s())

    async def tell_all(self, group: str, work_ms: float, count: int) -> None:
        for number in range(count):
            self.tell(Tenant.work, f"{group} {number % TOLD_ENTITIES}", group, work_ms)

    async def tell_itself(self, group: str, work_ms: float, count: int) -> None:
        for _ in range(count):
            self.tell(Tenant.work, self.key, group, work_ms)

    async def relay(self, group: str, work_ms: float, count: int) -> AsyncIterator[int]:
        for number in range(count):
            compute(group, work_ms)
            await asyncio.sleep(0.001)
            yield number

    async def generate(self, group: str, work_ms: float, count: int) -> AsyncIterator[int]:
        for number in range(count):
            compute(group, work_ms)
            yield number

    @parti.shared
    async def export(self, group: str, work_ms: float, count: int) -> AsyncIterator[int]:
        for number in range(count):
            compute(group, work_ms)
            yield number


class DistantStore(MemoryStore):
    async def _run(self, work):
        await asyncio.sleep(0.001)
        return work(self._database)


class Worker(entity_queues.Entity):
    """An entity worker, and the sources of work. Each runs `count` steps from `at_s` on."""

    computes = True  # a test unsets it to finish its backlog quickly

    def worker(self):
        self.ran = defaultdict(list)  # by group, when each step ended
        self.answered = defaultdict(list)  # by group, when each answer or chunk arrived
        address, self._store = entity_queues.NO_ADDRESS, DistantStore()
        self._worker = parti.EntityWorker(Tenant, address=address, store=self._store, clock=now_s)
        self.has_lease = self._worker._has_lease
        self._worker._admission.leased_until_ms = lambda: math.inf if self.has_lease() else 0
        return self._worker

    def store_overdue_tells(self, count, attempts):
        """Store a tell of 100 ms for each of `count` entities."""
        call = pack(Plan("work", 1, [Raw(pack("overdue")), Raw(pack(100))], attempts=attempts))
        rows = [due_row(("Tenant", str(n), f"~{n}"), 1, call, 1) for n in range(count)]
        self._store._database.executemany("INSERT INTO parti_due VALUES (?,?,?,?,?,?,?,?)", rows)
        self._worker._calls.scheduler.rescan()

    def tenant(self, key):
        return Proxy(self.sidecar, Tenant, key, None, 600)

    async def run_calls(self, group, work_ms, count, at_s):
        numbers = iter(range(count))

        async def keep_calling(tenant):
            await tenant.work("loading", 0)
            await asyncio.sleep(at_s - now_s())
            for _ in numbers:
                await tenant.work(group, work_ms)
                self.answered[group].append(now_s())

        callers = range(CALLERS if work_ms else count // 2)
        await asyncio.gather(*(keep_calling(self.tenant(f"{group} {n}")) for n in callers))

    async def run_reminders(self, group, work_ms, count, at_s):
        """One reminder for each entity, which is in memory."""
        tenants = (self.tenant(f"{group} {n}") for n in range(count))
        await asyncio.gather(*(tenant.plan(group, work_ms, at_s) for tenant in tenants))
        await self.until_run(group, count)

    async def run_tells(self, group, work_ms, count, at_s):
        """Several tells for each entity, which must be loaded first."""
        await asyncio.sleep(at_s - now_s())
        await self.tenant(group).tell_all(group, work_ms, count)
        await self.until_run(group, count)

    async def run_streams(self, group, work_ms, count, at_s, method="generate"):
        async def read(tenant, chunks):
            async for _ in getattr(tenant, method)(group, work_ms, chunks):
                self.answered[group].append(now_s())

        await asyncio.sleep(at_s - now_s())
        shares = {f"{group} {n}": len(range(n, count, STREAMS)) for n in range(STREAMS)}
        await asyncio.gather(*(read(self.tenant(key), share) for key, share in shares.items()))

    async def run_shared_streams(self, *arguments):
        await self.run_streams(*arguments, method="export")

    async def until_run(self, group, count):
        async with asyncio.timeout(600):
            while len(self.ran[group]) < count:  # noqa: ASYNC110 - in virtual time
                await asyncio.sleep(0.05)


def run(scenario):
    return queues.run_with(Worker, scenario)


@pytest.mark.parametrize("second_ms", WORK_MS)
@pytest.mark.parametrize("second", KINDS)
@pytest.mark.parametrize("first_ms", WORK_MS)
@pytest.mark.parametrize("first", KINDS)
def test_neither_starves_the_other(first, first_ms, second, second_ms):
    """The second kind of work arrives during a long backlog of the first."""

    async def scenario(worker):
        at_s = now_s() + 2
        backlog = (BACKLOG_MS // first_ms, at_s - 1) if first_ms else (EMPTY_STEPS, at_s)
        running = asyncio.create_task(getattr(worker, f"run_{first}")("first", first_ms, *backlog))
        count = ARRIVING_MS // second_ms if second_ms else EMPTY_STEPS
        await getattr(worker, f"run_{second}")("second", second_ms, count, at_s)
        end_s, worker.computes = now_s(), False
        await running
        return worker, at_s, end_s

    worker, at_s, end_s = run(scenario)
    if {first, second} <= {"reminders", "tells"}:  # those of a partition run oldest first
        assert end_s - at_s < (BACKLOG_MS + ARRIVING_MS) / 1000
        return
    assert end_s - at_s < 10 * ARRIVING_MS / 1000
    ended_s = worker.answered.get("first") or worker.ran["first"]
    meanwhile_s = [at_s, *(each for each in ended_s if at_s < each < end_s)]
    meanwhile_s += [end_s] if ended_s[-1] >= end_s else []
    assert all(later - earlier < 1 for earlier, later in itertools.pairwise(meanwhile_s))
    # Each of these streams gets a slice after each call.
    is_slowest = (first, first_ms, second, second_ms) == ("shared_streams", 100, "calls", 100)
    for group, answers_s in worker.answered.items():
        waited_s = max(map(operator.sub, answers_s, worker.ran[group]))
        assert waited_s < (1.6 if is_slowest else 1.1), "answers wait too long"


@pytest.mark.parametrize("work_ms", WORK_MS)
@pytest.mark.parametrize("kind", KINDS[1:])
def test_pauses_take_no_time_if_nothing_else_waits(kind, work_ms):
    async def scenario(worker):
        at_s = now_s() + 1
        await getattr(worker, f"run_{kind}")("alone", work_ms, 30, at_s)
        return worker.ran["alone"][-1] - at_s

    assert run(scenario) == pytest.approx(30 * work_ms / 1000, abs=0.03)


async def beside_busy_task(work, step_ms=0.25):
    """Await the work while another task takes some time in every iteration of the loop."""
    task = asyncio.create_task(work)
    while not task.done():
        compute("busy", step_ms)
        await asyncio.sleep(0)
    await task


def test_empty_tells_do_not_pause():
    async def scenario(worker):
        await beside_busy_task(worker.run_tells("tells", 0, 1_000, now_s()))
        return worker.ran["tells"]

    assert max(b - a for a, b in itertools.pairwise(run(scenario))) < 0.04


def test_streams_that_wait_between_their_chunks_do_not_pause():
    async def scenario(worker):
        async def read():
            async for _ in worker.tenant("relay").relay("relay", 20, 10):
                pass

        await beside_busy_task(read())
        return worker.ran["relay"]

    assert max(b - a for a, b in itertools.pairwise(run(scenario))) < 0.04


@pytest.mark.parametrize("kind", ["streams", "tells"])
@pytest.mark.parametrize(("method", "chunks"), [("relay", 20), ("generate", 2)])
def test_streams_that_never_pause_do_not_prolong_the_pauses_of_others(kind, method, chunks):
    """These neighbours wait after each step, or end within their first slice."""

    async def scenario(worker):
        async def keep_reading(tenant):
            while True:
                _ = [n async for n in getattr(tenant, method)("neighbour", 20, chunks)]

        readers = [asyncio.create_task(keep_reading(worker.tenant(str(n)))) for n in range(2)]
        await getattr(worker, f"run_{kind}")("paused", 20, 60, now_s() + 1)
        for reader in readers:
            reader.cancel()
        await asyncio.wait(readers)
        return worker.ran["paused"]

    assert max(b - a for a, b in itertools.pairwise(run(scenario))) < 0.5


def test_a_task_with_long_steps_does_not_starve_many_streams():
    """Streams that queued for their pauses would exceed the turn timeout."""

    async def scenario(worker):
        async def read(key):
            return [n async for n in worker.tenant(key).generate("streams", 50, 40)]

        async def read_all():
            await asyncio.gather(*(read(str(n)) for n in range(8)))

        await beside_busy_task(read_all(), step_ms=100)
        return worker.ran["streams"]

    ran_s = run(scenario)
    assert ran_s[-1] - ran_s[0] < 30


@pytest.mark.parametrize("attempts", [0, 1])
def test_calls_pass_the_overdue_tells_of_a_previous_owner(attempts):
    async def scenario(worker):
        worker.store_overdue_tells(100, attempts)
        await worker.until_run("overdue", 1)
        await worker.tenant("other").work("call", 0)
        return len(worker.ran["overdue"])

    assert run(scenario) < 10


def test_a_call_does_not_wait_for_the_backlog_in_which_its_entity_has_a_tell():
    async def scenario(worker):
        telling = asyncio.create_task(worker.run_tells("told", 100, TOLD_ENTITIES, now_s()))
        await worker.until_run("told", 3)
        await worker.tenant(f"told {TOLD_ENTITIES - 1}").work("call", 0)
        count, worker.computes = len(worker.ran["told"]), False
        await telling
        return count

    assert run(scenario) < 10


def test_an_entity_whose_lock_is_always_busy_runs_its_reminder():
    async def scenario(worker):
        async def keep_calling():
            while not worker.ran["hot"]:
                await worker.tenant("hot 0").wait(0.01)

        await worker.tenant("hot 0").plan("hot", 0, now_s() + 1)
        busy = asyncio.create_task(worker.tenant("busy").tell_itself("busy", 100, 80))
        await asyncio.gather(busy, *(keep_calling() for _ in range(CALLERS)))
        return len(worker.ran["busy"])

    assert run(scenario) < 40


def test_no_turn_begins_if_the_lease_has_ended_during_a_pause():
    async def scenario(worker):
        worker.has_lease = lambda: len(worker.ran["overdue"]) < 2
        worker.store_overdue_tells(10, attempts=1)
        await asyncio.sleep(5)
        count, worker.has_lease = len(worker.ran["overdue"]), lambda: True
        await worker.until_run("overdue", 10)
        return count

    assert run(scenario) == 2
