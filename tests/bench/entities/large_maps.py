"""Measures whether a turn's cost, the workers' memory or a move's pause grows with a map."""

import asyncio
import collections
import itertools
import statistics
import time
from typing import Final

import asyncpg

import parti
from parti.entities._model.maps import new_header, place_of
from parti.entities._model.wire import pack
from parti.entities._runtime.logs import Row
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.sized_maps import Sized, Usage
from tests.bench.usage import cpu_s, resident_mb
from tests.support.postgres import Postgres

SMALL: Final = 100
ROUNDS: Final = 4  # the sizes alternate, so that other load affects them equally
MEMBERS: Final = ("m1", "m2")


async def small_and_large(postgres: Postgres, entries: int, turns: int = 300) -> str:
    """Time turns that read 20 entries and change two, one turn after the other."""
    url, sizes = postgres.fresh_url(), (SMALL, entries)
    cpu_ms, memory_mb, pauses_ms = collections.Counter(), {}, collections.defaultdict(list)
    with cluster_on(url, "sized_maps", members=len(MEMBERS)) as cluster:
        for size in sizes:
            await fill(url, "Sized", size)
        workers = [cluster.member(name).worker.pid for name in MEMBERS]
        async with parti.Client(cluster.addresses("m1").app) as client:
            for _ in MEMBERS:  # warms up each worker
                await _moved(cluster, client, SMALL)
                for _ in range(turns):
                    await _add(client, SMALL)
            for _, size in itertools.product(range(ROUNDS), sizes):
                before_s = cpu_s(workers)
                for _ in range(turns):
                    await _add(client, size)
                cpu_ms[size] += (cpu_s(workers) - before_s) * 1000 / turns / ROUNDS
                memory_mb.setdefault(size, sum(map(resident_mb, workers)))
                pauses_ms[size].append(await _moved(cluster, client, size))
    figures = (
        f"at {size:,} entries a turn takes {cpu_ms[size]:.2f} ms of CPU, two workers have "
        f"{memory_mb[size]:.1f} MB, and a move pauses {statistics.median(pauses_ms[size]):.0f} ms"
        for size in sizes
    )
    return f"{'; '.join(figures)}; CPU ratio {cpu_ms[entries] / cpu_ms[SMALL]:.2f}"


async def _add(client: parti.Client, size: int) -> None:
    await client.entity(Sized, str(size), timeout=WAIT_S).add()


async def _moved(cluster: DevCluster, client: parti.Client, size: int) -> float:
    """Move an entity to the other member, and return its longest call meanwhile in milliseconds."""

    def move() -> None:
        [other] = {*MEMBERS} - {before.owner_name}
        member = cluster.status(other, WAIT_S).member_id
        with cluster.admin(other) as admin:
            request = admin_pb2.MoveRequest(partition=before.partition, to_member=member)
            admin.call(admin.stub.Move, request)

    before, longest_s, has_moved = await client.locate(key=str(size)), 0.0, False
    moving = asyncio.ensure_future(asyncio.to_thread(move))
    async with asyncio.timeout(WAIT_S):
        while not has_moved:
            has_moved = (await client.locate(key=str(size))).epoch != before.epoch
            began_s = time.perf_counter()
            await _add(client, size)
            longest_s = max(longest_s, time.perf_counter() - began_s)
    await moving
    return longest_s * 1000


async def fill(url: str, kind: str, size: int) -> None:
    """Insert an entity whose key is its number of entries. SQL is much quicker than turns."""
    header = new_header("entries", 1)._replace(end=size)
    row = Row(None, {"entries": header}).encoded()
    link = await asyncpg.connect(url)
    try:
        await link.execute(
            "INSERT INTO parti_entity VALUES ($1, $2, $3, $4)", kind, str(size), *row
        )
        await link.execute(
            """INSERT INTO parti_entity SELECT $1, $2 || md5(n::text), 1, $3
            FROM generate_series(0, $4 - 1) AS n ORDER BY md5(n::text) COLLATE "C" """,
            *place_of((kind, str(size)), header),
            pack({"entries": Usage()}),
            size,
        )
    finally:
        await link.close()
