"""Measure warm moves: `python -m tests.bench.warm [cache] [pauses]`.

`cache` counts the hits of a full cache with Zipf keys during a rolling restart of three members,
with and without memory. `pauses` measures the pause of a move by the size of its memory.
"""

import asyncio
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.bench.stats import Pauses
from tests.process.partitions.cache_load import CACHE_WORKER, CacheLoad
from tests.support.clusters import wait_settled

KEYS = 20_000
MOVES = 9


@contextmanager
def cache_cluster(members: int, partitions: int, *options: str) -> Iterator[DevCluster]:
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch)) as cluster,
    ):
        worker, flags = [*CACHE_WORKER, *options], ["--lease-ttl-ms=10000"]
        cluster.up(members, partitions=partitions, worker=worker, sidecar_arguments=flags)
        wait_settled(cluster)
        yield cluster


async def rolling_restart(cluster: DevCluster) -> tuple[Counter[str], Counter[str]]:
    """Return the outcomes during the restart, and those of one request per key after it."""
    load = CacheLoad(KEYS)
    await load.read_all(cluster)
    await load.rolling_restart(cluster, pause_s=0.001)
    return load.outcomes, await load.read_all(cluster)


async def pauses(cluster: DevCluster) -> Pauses:
    """Move one partition back and forth; a pause is the slowest reply during a move."""
    names = cluster.running()
    ids = [cluster.status(name).member_id for name in names]
    found = []
    async with parti.Client(cluster.addresses(names[0]).app) as client:
        for _ in range(MOVES):
            reply = await client.send(key="key", payload="value")
            owner = (await client.locate(partition=0)).owner
            request = admin_pb2.MoveRequest(partition=0, to_member=ids[owner == ids[0]])
            with cluster.admin(names[0]) as admin:
                moving = asyncio.create_task(
                    asyncio.to_thread(admin.call, admin.stub.Move, request)
                )
                epoch, longest_s = reply.epoch, 0.0
                while reply.epoch == epoch:
                    await asyncio.sleep(0.001)
                    begun = time.perf_counter()
                    reply = await client.send(key="key", payload="value")
                    longest_s = max(longest_s, time.perf_counter() - begun)
                await moving
            assert reply.payload, "the move was cold"
            found.append(longest_s * 1000)
    return Pauses.of(found, 0)


def main() -> None:
    parts = sys.argv[1:] or ["cache", "pauses"]
    print(f"load average {os.getloadavg()[0]:.1f}")
    for options in ((), ("--cold",)) if "cache" in parts else ():
        with cache_cluster(3, 64, *options) as cluster:
            during, after = uvloop.run(rolling_restart(cluster))
        kind = "without" if options else "with"
        print(f"{kind} memory: during the restart {dict(during)}, each key after it {dict(after)}")
    for megabytes in (0, 1, 16) if "pauses" in parts else ():
        with cache_cluster(2, 1, f"--padding={megabytes * 1_000_000}") as cluster:
            print(f"pause with {megabytes} MB: {uvloop.run(pauses(cluster))}")


if __name__ == "__main__":
    main()
