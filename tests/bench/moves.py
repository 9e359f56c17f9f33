"""(e) How long a partition pauses in a graceful move, and after kill -9 of its owner.

A loop sends to every partition through a surviving member. The pause is the longest gap between two
replies of the moved partition, minus the loop's normal gap. When one partition moves, only that one
is probed rapidly: probing all would saturate a slow machine and measure CPU contention instead.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Container, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.bench.stats import Pauses
from tests.support.clusters import wait_settled

PARTITIONS = 96
_STEADY_S = 0.004  # from a reply to the next message, for watched partitions
_ASIDE_S = 0.1  # the same for all other partitions
ECHO = [sys.executable, "-m", "tests.bench.echo_worker"]


class Probe:
    """Keeps sending to every partition and records the times of the replies."""

    def __init__(self, client: parti.Client) -> None:
        self._client = client
        self.watched: Container[int] = range(PARTITIONS)
        self.answers: dict[int, list[float]] = defaultdict(list)
        self.failed = 0
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        self._tasks = [asyncio.create_task(self._loop(p)) for p in range(PARTITIONS)]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _loop(self, partition: int) -> None:
        while True:
            try:
                await self._client.send(
                    partition=partition, payload=b"probe", timeout=20, idempotent=True
                )
            except parti.PartiError:
                self.failed += 1
            else:
                self.answers[partition].append(time.perf_counter())
            await asyncio.sleep(_STEADY_S if partition in self.watched else _ASIDE_S)

    def pause_ms(self, partition: int, since: float) -> float:
        """Return the longest gap between replies after `since`, minus the loop's own sleep."""
        times = [since, *(t for t in self.answers[partition] if t >= since)]
        longest = max((b - a for a, b in pairwise(times)), default=0.0)
        return max(0.0, longest - _STEADY_S) * 1000


async def graceful_pauses(cluster: DevCluster, moves: int) -> Pauses:
    """Move partitions one at a time by pinning them, and return the pauses."""
    names = [member.name for member in cluster.members()]
    ids = {name: cluster.status(name).member_id for name in names}
    pauses: list[float] = []
    async with parti.Client(cluster.addresses(names[0]).app) as client:
        probe = Probe(client)
        probe.start()
        await asyncio.sleep(1)
        for number in range(moves):
            partition = number % PARTITIONS
            owner = (await client.locate(partition=partition)).owner
            target = next(i for i in ids.values() if i != owner)
            probe.watched = (partition,)
            await asyncio.sleep(2 * _ASIDE_S)
            since = time.perf_counter()
            await asyncio.to_thread(_move, cluster, names[0], partition, target)
            await _until_owned(client, partition, target)
            await asyncio.sleep(0.05)
            pauses.append(probe.pause_ms(partition, since))
        await probe.stop()
        return Pauses.of(pauses, probe.failed)


def _move(cluster: DevCluster, at: str, partition: int, target: int) -> None:
    with cluster.admin(at) as admin:
        admin.call(admin.stub.Move, admin_pb2.MoveRequest(partition=partition, to_member=target))


async def _until_owned(client: parti.Client, partition: int, owner: int) -> None:
    deadline = time.perf_counter() + 10
    while (await client.locate(partition=partition)).owner != owner:
        assert time.perf_counter() < deadline, f"partition {partition} did not move"
        await asyncio.sleep(0.01)


async def _crash(cluster: DevCluster, victim: str, entry: str) -> tuple[list[float], int]:
    """Kill a member; return the pause of each partition that it owned, and the failure count."""
    victim_id = cluster.status(victim).member_id
    async with parti.Client(cluster.addresses(entry).app) as client:
        probe = Probe(client)
        probe.start()
        # A member that has just restarted gets its partitions back only after a while.
        deadline = time.perf_counter() + 30
        while not any(p.owner == victim_id for p in cluster.partitions(entry)):
            assert time.perf_counter() < deadline, f"{victim} owns no partition"
            await asyncio.sleep(0.2)
        await asyncio.sleep(1)
        owned = [p.partition for p in cluster.partitions(entry) if p.owner == victim_id]
        since = time.perf_counter()
        await asyncio.to_thread(cluster.kill, victim)
        killed = time.perf_counter()
        while any(probe.answers[p][-1] < killed + 0.3 for p in owned):
            assert time.perf_counter() < since + 15, "the partitions are not served again"
            await asyncio.sleep(0.05)
        await probe.stop()
        return [probe.pause_ms(p, since) for p in owned], probe.failed


def crash_pauses(cluster: DevCluster, least: int, *, leader: bool) -> Pauses:
    """Repeatedly kill and restart the leader, or another owner, until `least` pauses are
    measured.
    """
    pauses: list[float] = []
    failed = 0
    while len(pauses) < least:
        statuses = {member.name: cluster.status(member.name) for member in cluster.members()}
        victim = next(
            name
            for name, status in statuses.items()
            if (status.member_id == status.leader) is leader
        )
        entry = next(name for name in statuses if name != victim)
        more, lost = uvloop.run(_crash(cluster, victim, entry))
        pauses += more
        failed += lost
        cluster.restart(victim)
        wait_settled(cluster)
    return Pauses.of(pauses, failed)


@contextmanager
def moving_cluster() -> Iterator[DevCluster]:
    """Start three members with echo workers."""
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch)) as cluster,
    ):
        cluster.up(3, partitions=PARTITIONS, worker=ECHO)
        wait_settled(cluster)
        yield cluster
