"""The scheduler polls exactly as if it examined every partition, but leaves idle ones alone."""

from __future__ import annotations

import asyncio
import math
import random
from collections import defaultdict

import msgspec
import pytest

from parti.entities import _limits as limits
from parti.entities._model.wire import Call, read_call
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.agenda import Agenda, Room
from parti.entities._runtime.due.scheduler import Scheduler
from parti.entities._runtime.due.timetable import Timetable
from parti.entities._runtime.indexed_receipts import IndexedReceipts
from parti.entities._runtime.records import Effect, HeldPartition, LoadedEntity, due_row
from parti.entities.stores import Fence, Page
from tests.parti.entities.kinds import Log
from tests.parti_operator.virtual_time import now_ms, run_virtual
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until

PARTITIONS = 12
# Small enough that polls are cut, the worker fills up, and entities get backlogs.
SMALL_LIMITS = {
    "BATCH_ITEMS_MAX": 3,
    "DUE_ENTITIES_MAX": 6,
    "DUE_ENTITIES_PER_PARTITION_MAX": 4,
    "DUE_PER_ENTITY_MAX": 4,
    "BACKLOG_ROWS_MIN": 2,
    "DUE_WAITING_MS": 700,
}


class FullScan:
    """The model of `Timetable`: it examines every partition each time, and needs no notice."""

    def __init__(self):
        self.held = []
        self.add, self.remove = self.held.append, self.held.remove

    def activate(self, held):
        pass

    def between_polls(self, now_ms):
        for held in self.held:
            held.agenda.between_polls()
            held.agenda.end_waits(now_ms)
        return [queue for held in self.held for queue in held.agenda.queues.values()]

    def next_polls(self, now_ms, room):
        times = {held: held.agenda.next_poll_ms(room) for held in self.held}
        due = sorted((one for one in times if times[one] <= now_ms), key=times.__getitem__)
        return due[: limits.BATCH_ITEMS_MAX], min(times.values(), default=math.inf)


class World:
    """A real scheduler with a model of the rest of its worker. `trace` lists all that it does."""

    load = stored_sizes = None  # of a store; the scheduler needs only `due`

    def __init__(self, timetable, seed=0, *, faults=0.0, agenda=Agenda):
        random.seed(seed)  # for the jitter of retries
        self.random, self.faults, self.agenda = random.Random(seed), faults, agenda
        self.held, self.changed, self.timetable = {}, asyncio.Event(), timetable
        self.rows, self.trace, self.stored, self.ran = {}, [], [], []
        self.commits = asyncio.Lock()
        self.common = Common(self, asyncio.get_running_loop().time, self.trace.append)
        self.scheduler = Scheduler(self.common, self, self.send)
        for partition in range(PARTITIONS):
            self.take(partition)
        self.common.spawn(self.scheduler.run())

    def take(self, partition):
        fence = Fence(PARTITIONS, partition, 1, 0)
        receipts = IndexedReceipts(self.common, fence, None)
        self.held[partition] = HeldPartition(fence, PARTITIONS, receipts, now_ms(), self.agenda())
        self.timetable.add(self.held[partition])
        self.changed.set()

    async def move(self, partition):
        if held := self.held.pop(partition, None):
            held.dropped = True
            self.timetable.remove(held)
            await self.pause()
            async with self.commits:
                self.take(partition)

    async def pause(self):
        await asyncio.sleep(self.random.choice([0, 0.001, 0.004, 0.03]))

    async def commit(self, held, due):
        held.agenda.changing(due)
        async with self.commits:
            await self.pause()
            if held.dropped:
                return
            for name, row in due.items():
                if row:
                    self.rows[name] = row
                    self.stored.append(row)
                else:
                    self.ran.append(self.rows.pop(name))
            held.agenda.saved()
            effect = Effect(LoadedEntity(held, ("K", "")))
            effect.due = due
            self.scheduler.saved(effect)

    async def store(self, sender, key, name, after_ms):
        """Save a row in a turn of the partition `sender`, by default that of the row."""
        row = due_row(("K", key, name), now_ms() + after_ms, b"call", PARTITIONS)
        if held := self.held.get(row.bucket if sender is None else sender):
            await self.commit(held, {row[:3]: row})

    async def due(self, windows, until_ms):
        self.trace.append((until_ms, windows))
        rows, pages = sorted(self.rows.values(), key=lambda row: (row.at_ms, row.name)), []
        for window in windows:
            own = [x for x in rows if x.bucket == window.bucket and x.at_ms >= window.from_ms]
            own = [x for x in own if window.filter.accepts(x[:2])][: window.rows_max]
            later_ms = next((x.at_ms for x in own if x.at_ms > until_ms), None)
            pages.append(Page([x for x in own if x.at_ms <= until_ms], later_ms))
        await self.pause()
        if self.random.random() < self.faults:
            raise ConnectionError
        return pages

    async def send(self, key, payload, **_options):
        call = read_call(payload)
        self.trace.append((now_ms(), key, call.hint_ms))
        await self.pause()
        held = self.held.get(due_row(("K", key, ""), 0, b"", PARTITIONS).bucket)
        if held and call.hint_ms is not None:
            self.scheduler.expect(held, call.hint_ms)
        elif held and (queue := held.agenda.queues.get(("K", key))):
            if self.random.random() < self.faults:
                held.agenda.wait(queue, now_ms())
            elif rows := [*queue.rows.values()][: self.random.randint(1, 4)]:
                await self.commit(held, {row[:3]: None for row in rows})

    async def close(self):
        pass


async def history(timetable, seed):
    """Run bursts of tells and reminders between quiet times; odd seeds add faults and moves."""
    world, plan = World(timetable, seed, faults=0.05 * (seed % 2)), random.Random(seed)
    for serial in range(300):
        key, draw = f"key-{plan.randrange(plan.choice([2, 40]))}", plan.random()
        if draw < 0.6:
            world.common.spawn(world.store(plan.randrange(PARTITIONS), key, f"~{serial:03}", 0))
        elif draw < 0.95:
            after_ms = plan.choice([0, 5, 300, 2_000]) + -now_ms() % plan.choice([1, 1_000])
            world.common.spawn(world.store(None, key, str(serial), after_ms))
        elif world.faults and draw < 0.98:
            world.common.spawn(world.move(plan.randrange(PARTITIONS)))
        elif world.faults:
            world.scheduler.rescan()
        await asyncio.sleep(plan.choices([0, 0.003, 0.05, 1.5], [60, 20, 15, 5])[0])
    await asyncio.sleep(120)  # without a rescan, which would hide a missed poll
    if world.faults:
        # A busy entity may still wait, and only a rescan finds older rows saved during a wait.
        world.faults = 0
        await asyncio.sleep(2 * limits.DUE_WAITING_MS / 1000)
        world.scheduler.rescan()
        await asyncio.sleep(10)
    await world.common.close()
    return world


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(8, new=100))
def test_every_query_and_message_is_that_of_a_full_scan(seed, monkeypatch):
    if seed % 4 < 3:
        for name, value in SMALL_LIMITS.items():
            monkeypatch.setattr(limits, name, value)
    real, model = (run_virtual(history(cls(), seed)) for cls in (Timetable, FullScan))
    assert real.trace == model.trace, f"PARTI_SEED={seed}"
    assert not [one for one in real.trace if isinstance(one, BaseException)]
    assert len(real.stored) > 200
    assert sorted(real.ran) == sorted(real.stored), f"PARTI_SEED={seed}"
    tells = defaultdict(list)
    for row in real.ran:
        if row.name.startswith("~"):
            tells[row.key].append(row.name)
    assert [names for names in tells.values() if names != sorted(names)] == []
    assert not [held for held in real.held.values() if held.agenda._changed]


@pytest.mark.parametrize(("sender", "after_ms"), [(0, 0), (None, 0), (None, 60_000)])
def test_a_tell_or_reminder_examines_no_other_partition(sender, after_ms):
    examined = set()

    class Watched(Agenda):
        def __getattribute__(self, name):
            examined.add(self)
            return super().__getattribute__(name)

    async def main():
        world = World(Timetable(), agenda=Watched)
        for number in range(40):
            await world.store(None, f"later-{number}", "tomorrow", 86_400_000)
        await asyncio.sleep(limits.TIDY_EVERY_S + 1)  # the scheduler has seen all of them
        examined.clear()
        await world.store(sender, "key", "now", after_ms)
        await asyncio.sleep(61)
        await world.common.close()
        (row,) = world.ran
        partitions = {x for x, held in world.held.items() if held.agenda in examined}
        assert partitions == {row.bucket, sender} - {None}

    run_virtual(main())


async def test_a_reloaded_partition_is_polled_only_once(box):
    await box.entity(Log, "a").add_later("ring", 3_600)
    partitions = box.worker._calls.partitions
    former = [*partitions.held.values()]
    for held in former:
        partitions.reload(held, "a test")
    await until(lambda: len(partitions.held) == len(former))
    polled, _ = partitions.timetable.next_polls(math.inf, Room(1, 1))
    assert set(polled) == set(partitions.held.values())


@pytest.mark.parametrize("codec", [msgspec.json, msgspec.msgpack])
def test_a_hint_has_the_name_on_the_wire_that_the_last_release_uses(codec):
    payload = codec.encode({"call": "K", "bell_ms": 7})
    assert read_call(payload).hint_ms == 7
    assert codec.encode(Call("K", hint_ms=7)) == payload
