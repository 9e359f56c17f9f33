"""Runs the traffic of `generator.py` in a sandbox, under random delays, moves and kills."""

import asyncio
import random

from parti.entities import _limits as limits
from tests.parti.entities.maps.generator import ENTITIES, MAPS
from tests.support.waiting import until

ROUNDS = 3


class Delayed:
    """A store whose commits and queries overtake each other, and which loses some replies."""

    def __init__(self, real, seed):
        self._real, self._chance = real, random.Random(seed)

    def __getattr__(self, name):
        method = getattr(self._real, name)
        if name not in ("commit", "load", "keys_between"):
            return method

        async def delayed(*arguments):
            await self._disturb(0.006 if name == "commit" else 0.002)
            result = await method(*arguments)
            await self._disturb(0.003)
            return result

        return delayed

    async def _disturb(self, delay_s):
        if self._chance.random() < 0.25:
            await asyncio.sleep(delay_s)
        if self._chance.random() < 0.008:
            raise ConnectionError("the request or its reply was lost")


class Disturbances:
    """What may happen to a sandbox while calls run."""

    def __init__(self, box, traffic, seed):
        self._box, self._traffic, self._chance = box, traffic, random.Random(seed)

    async def any(self):
        await asyncio.sleep(self._chance.choice([0, 0.004, 0.01]))
        usual = [self.nothing, self.move, self.clock] * 2
        await self._chance.choice([*usual, self.kill, self.split])()

    async def nothing(self):
        pass

    async def clock(self):
        """Let the rows of cleared maps be deleted."""
        self._traffic.clock_jumps += 1
        await self._box.advance(limits.DROPPED_ENTRIES_KEPT_MS / 1000)

    async def move(self):
        await self._box.move(ENTITIES[0])

    async def kill(self):
        attaches = self._box.worker.counts.attaches
        self._box.sidecar.drop_worker()
        await until(lambda: self._box.worker.counts.attaches > attaches)
        await self._box.sidecar.wait_started(60)

    async def split(self):
        if self._box.sidecar.partitions < 4:
            await self._box.sidecar.split(2 * self._box.sidecar.partitions)


async def run_disturbed(box, store, traffic, seed, upgrade):
    """Send and check all rounds. `upgrade` deploys the next version, and runs during one."""
    disturbances = Disturbances(box, traffic, seed)
    async with traffic.watching(box.client):
        for number in range(ROUNDS):
            other = upgrade() if number == seed % (3 * ROUNDS) else disturbances.any()
            await asyncio.gather(traffic.send(box.client), other)
    await disturbances.clock()
    entries = await traffic.check(box.client)
    rows = [key for name in MAPS for key in await store.keys(f"~Shelf.{name}")]
    assert len(rows) == entries, "rows are left over"
