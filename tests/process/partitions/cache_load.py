"""Requests with Zipf keys to `cache_worker`, which count hits, misses and stale values."""

import asyncio
import random
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import accumulate

import parti
from parti_cli.dev.cluster import DevCluster
from tests.support.waiting import eventually

CACHE_WORKER = [sys.executable, "-m", "tests.process.partitions.cache_worker"]
CALLERS = 4
TIMEOUT_S = 60.0


class CacheLoad:
    """The only writer of the cache. Each request stores a key's next version."""

    client: parti.Client  # replaced when its member restarts

    def __init__(self, keys: int) -> None:
        self.outcomes: Counter[str] = Counter()
        self._versions = [0] * keys
        self._weights = list(accumulate(1 / rank for rank in range(1, keys + 1)))
        self._busy: set[int] = set()
        self._running = False

    async def read_all(self, cluster: DevCluster) -> Counter[str]:
        """Request every key once; return the outcomes of these requests only."""
        keys = range(len(self._versions))
        outcomes: Counter[str] = Counter()
        async with parti.Client(cluster.addresses("m1").app) as self.client:
            for first in keys[::1_000]:
                requests = map(self._request, keys[first : first + 1_000])
                outcomes.update(await asyncio.gather(*requests))
        return outcomes

    async def rolling_restart(self, cluster: DevCluster, pause_s: float) -> None:
        """Restart each member under load, as soon as the worker of the previous one is attached."""
        names = cluster.running()
        for name, entry in zip(names, [*names[1:], names[0]], strict=True):
            client = parti.Client(cluster.addresses(entry).app)
            async with client as self.client, self._load(pause_s):
                await asyncio.to_thread(cluster.restart, name)
                await eventually(partial(_is_attached, cluster, name), f"{name} has a worker")

    @asynccontextmanager
    async def _load(self, pause_s: float) -> AsyncIterator[None]:
        """Send requests during the block, and count them in `outcomes`. A failure is raised."""
        self._running = True
        async with asyncio.TaskGroup() as group:
            for seed in range(CALLERS):
                group.create_task(self._call(random.Random(seed), pause_s))
            try:
                yield
            finally:
                self._running = False

    async def _call(self, rng: random.Random, pause_s: float) -> None:
        while self._running:
            (key,) = rng.choices(range(len(self._versions)), cum_weights=self._weights)
            if key not in self._busy:
                outcome = await self._request(key)
                self.outcomes[outcome] += 1
            await asyncio.sleep(pause_s)

    async def _request(self, key: int) -> str:
        self._busy.add(key)
        newest = self._versions[key]
        self._versions[key] += 1
        reply = await self.client.send(key=f"k{key}", payload=str(newest + 1), timeout=TIMEOUT_S)
        self._busy.remove(key)
        if not reply.payload:
            return "miss"
        return "hit" if int(reply.payload) == newest else "stale"


async def _is_attached(cluster: DevCluster, name: str) -> bool:
    return (await asyncio.to_thread(cluster.status, name)).worker_attached
