"""Random tells under random faults in a sandbox, against the model of `generator.py`."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random

import pytest

from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.parti.entities.tells.couriers import RUNS, Log
from tests.parti.entities.tells.generator import KEYS, Traffic, differences
from tests.parti.entities.tells.hosted_couriers import Couriers
from tests.parti_host.hosted import Hosted
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until

FAULTS = {"error": 0.03, "declined": 0.02, "pause": 0.04, "slow": 0.02, "stuck": 0.003}
CROWDED = {"DUE_ENTITIES_PER_PARTITION_MAX": 2, "DUE_PLACE_MS": 0, "DUE_PER_ENTITY_MAX": 16}
STEPS = 25
CATCH_UPS_MAX = 200


class Disturbances:
    """What may happen to a sandbox between two rounds of sending."""

    def __init__(self, box, store, chance):
        self._box, self._store, self._chance = box, store, chance

    async def any(self):
        usual = (self.clock, self.clock, self.slow_commit, self.lost_answer, self.move)
        await self._chance.choice([*usual, *usual, self.restart, self.kill, self.split])()

    async def clock(self):
        self._box._now_s += self._chance.choice([-2.5, 0.06, 0.3, 1, 3])

    async def slow_commit(self):
        async def late(real):
            await asyncio.sleep(0.01)
            self._box._now_s += 2  # more than the overlap of polls
            return await real()

        self._store.once["commit"] = late

    async def lost_answer(self):
        self._store.hold_answer("commit", lose=True).open.set()

    async def move(self):
        await self._box.move(self._chance.choice(KEYS))

    async def restart(self):
        await self._box.restart(after=self._chance.choice([-2, 0, 2]))

    async def kill(self):
        attaches = self._box.worker.counts.attaches
        self._box.sidecar.drop_worker()
        await until(lambda: self._box.worker.counts.attaches > attaches)
        await self._box.sidecar.wait_started(60)

    async def split(self):
        if self._box.sidecar.partitions < 4:
            await self._box.sidecar.split(2 * self._box.sidecar.partitions)


@contextlib.asynccontextmanager
async def sandbox_for(code, store):
    if code == "python":
        async with Sandbox(Log, store=store, partitions=1) as box:
            yield box
        return
    await (application := Couriers()).start()
    try:
        async with Hosted(application, store=store, partitions=1) as box:
            yield box
    finally:
        await application.stop()


@pytest.mark.seeded
@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "url"),
    [("python", ""), ("host", ""), pytest.param("python", "postgres", marks=pytest.mark.process)],
    indirect=["url"],
)
@pytest.mark.parametrize("seed", chosen_seeds(4, new=20))
async def test_each_tell_runs_once_and_in_order_and_none_starves(
    seed, code, store, monkeypatch, caplog
):
    caplog.set_level(logging.CRITICAL, "parti.entities")
    RUNS.clear()
    for name, value in CROWDED.items() if seed % 2 else ():
        monkeypatch.setattr(limits, name, value, raising=False)
    traffic, chance = Traffic(seed, FAULTS), random.Random(seed)
    async with sandbox_for(code, store) as box:
        disturbances = Disturbances(box, store, chance)
        for _ in range(STEPS):
            await traffic.send(box.client)
            await asyncio.sleep(chance.choice([0, 0.003, 0.02]))
            await disturbances.any()
        for _ in range(CATCH_UPS_MAX):
            was_complete = traffic.is_complete(await traffic.received(box.client))
            await box.advance(600)
            if was_complete:
                break
        found = differences(await traffic.received(box.client), traffic.expected())
    assert not found, f"replay it with PARTI_SEED={seed}"
