"""Each id has one effect and keeps its first answer. `PARTI_SEED=7` draws one history again."""

import asyncio
import contextlib
import random

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime import indexed_receipts, packed_table
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_common.net.backoff import Schedule
from tests.parti.entities.databases import on_both, with_servers
from tests.parti.entities.receipts import till
from tests.parti.entities.receipts.till import METHODS, Till, sale
from tests.released.programs import TODAY, released
from tests.support.seeds import chosen_seeds

KEYS = "abcdef"


class History:
    """Makes first calls and repeats, and compares their answers with the entities' states."""

    def __init__(self, client, seed):
        self.client, self.draw = client, random.Random(seed)
        self.replay = f"replay: PARTI_SEED={seed}"
        self.calls, self.answers, self.tasks = [], [], []

    def begin(self, count):
        for _ in range(count):
            call = (str(len(self.calls)), self.draw.choice(METHODS), self.draw.choice(KEYS))
            self.calls.append(call)
            for one in (call, self.draw.choice(self.calls), self.draw.choice(self.calls[-3:])):
                self.tasks.append(asyncio.create_task(self._call(*one)))

    async def check(self):
        await asyncio.gather(*self.tasks)
        assert len(self.answers) > len(self.tasks) / 2, self.replay
        last = await asyncio.gather(*(sale(self.client, *call) for call in self.calls))
        expected = [(call[0], answer) for call, answer in zip(self.calls, last, strict=True)]
        sales = [one for key in KEYS for one in await self.client.entity(Till, key).read()]
        assert sorted(sales) == sorted(expected), self.replay
        assert set(self.answers) <= set(expected), self.replay

    async def _call(self, name, method, key):
        with contextlib.suppress(parti.UnknownOutcome):  # as for a stream that a crash cuts
            self.answers.append((name, await sale(self.client, name, method, key)))


async def lose_answer(real):
    await real()
    raise ConnectionError("the answer was lost")


async def disturb(box, store, draw):
    partition = box.sidecar.partition_of(draw.choice(KEYS))
    match draw.choice(["move", "split", "crash", "restart", "outage", "lost answer", "time"]):
        case "split" if box.sidecar.partitions < 8:
            await box.sidecar.split(box.sidecar.partitions * draw.choice([2, 3]))
        case "move" | "split":
            await box.sidecar.move(partition)
        case "crash":
            box.sidecar.cut_off(partition)
            await box.sidecar.assign(partition)
        case "restart":
            await box.restart()
        case "outage":
            store.away = True
            await asyncio.sleep(0.03)
            store.away = False
        case "lost answer":
            store.once[draw.choice(["commit", "read", "page", "moduli"])] = lose_answer
        case "time":
            await box.advance(10)


@pytest.mark.slow
@on_both
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(3, new=10))
async def test_a_generated_history_with_a_tiny_cache_and_colliding_hashes(store, monkeypatch, seed):
    monkeypatch.setattr(packed_table, "hash", lambda key: key[0] % 4, raising=False)
    monkeypatch.setattr(indexed_receipts, "PackedTable", lambda: packed_table.PackedTable(1))
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 1_000)
    monkeypatch.setattr(limits, "RECEIPT_PAGE_ROWS_MAX", 3)
    monkeypatch.setattr(limits, "RECEIPT_PAGE_BYTES", 400)
    monkeypatch.setattr(limits, "DATABASE_RETRIES", Schedule(5, 10))
    monkeypatch.setattr(limits, "GIVE_BACK_S", 0.01)
    async with Sandbox(Till, store=store, partitions=2) as box:
        history = History(box.client, seed)
        for _ in range(25):
            history.begin(4)
            await asyncio.wait([history.draw.choice(history.tasks[-16:])])
            await disturb(box, store, history.draw)
        await history.check()
    assert store.calls["read"]
    assert not store.calls["receipts"]


@with_servers
@on_both
async def test_a_roll_from_the_last_release_and_back_with_splits_and_kills(url):
    old = released()
    async with FakeSidecar(partitions=2) as sidecar, parti.Client(sidecar.address) as client:
        history = History(client, 0)
        for number, programs in enumerate((old, TODAY, old, TODAY)):
            command = (programs.python, "-E", till.__file__, sidecar.address, url)
            worker = await asyncio.create_subprocess_exec(*command)
            try:
                history.begin(20)
                await history.check()
                history.begin(10)
                await sidecar.split(2 * sidecar.partitions)
                await history.check()
                if number < 3:  # these calls are under way when the worker ends
                    history.begin(10)
                    await history.tasks[-30]
            finally:
                (worker.kill if number % 2 else worker.terminate)()
                await worker.wait()
