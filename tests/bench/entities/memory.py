"""Measures a worker's memory with entities asleep and awake, and the latency of a first call."""

import statistics
import time

import parti
from tests.bench.entities.cluster import cluster_on, each
from tests.bench.entities.workers import Basket
from tests.bench.usage import resident_mb
from tests.support.postgres import Postgres


async def asleep_and_awake(postgres: Postgres, count: int) -> str:
    with cluster_on(postgres.fresh_url(), members=1) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:

            async def read_ms(key: int) -> float:
                begun = time.perf_counter()
                assert await client.entity(Basket, str(key)).total() == 5
                return (time.perf_counter() - begun) * 1000

            await client.entity(Basket, "0").fill()
            empty = resident_mb(cluster.member("m1").worker.pid)
            fill = '{"call": "Basket.fill"}'  # without an id, so that no receipts are counted
            await each(count, lambda key: client.send(key=str(key), payload=fill, idempotent=True))
            cluster.reload_workers()
            await read_ms(0)
            asleep = resident_mb(cluster.member("m1").worker.pid)
            pairs = [(await read_ms(key), await read_ms(key)) for key in range(1, count // 100)]
            first, second = map(statistics.median, zip(*pairs, strict=True))
            await each(count, read_ms)
            awake = resident_mb(cluster.member("m1").worker.pid)
    return (
        f"a worker takes {empty:.0f} MB with one entity, {asleep:.0f} MB when it starts with "
        f"{count:,} asleep, {awake:.0f} MB with all awake; first read {first:.2f} ms, second "
        f"{second:.2f} ms (medians)"
    )
