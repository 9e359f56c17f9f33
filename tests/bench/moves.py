"""(e) How long a partition pauses in a graceful move, and after kill -9 of its owner.

A loop sends to every partition through a surviving member. The pause is the time from the last
reply of the old epoch to the first of the new one. A moved partition gets its messages without a
break, because a break would hide a pause that is shorter. The others get few, since probing all
would saturate a slow machine and measure CPU contention instead.

Each crash has a new cluster. In a used one, pins would keep partitions from the victim, and a
member that has been killed before would count as flapping.
"""

import asyncio
import sys
import tempfile
import time
from collections.abc import Container, Iterator
from contextlib import contextmanager
from pathlib import Path

import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.params.members import list_members
from parti_proto import admin_pb2
from tests.bench.stats import Pauses
from tests.support.clusters import wait_settled

MEMBERS = 3
PARTITIONS = 96
_CRASH_BREAK_S = 0.02  # from a reply to the next message, for a pause of seconds
_ASIDE_S = 0.1  # the same for the partitions that do not move
_WAIT_S = 60
ECHO = [sys.executable, "-m", "tests.bench.echo_worker"]


class Probe:
    """Keeps sending to every partition and records its pause when its epoch changes."""

    def __init__(self, client: parti.Client, watched_break_s: float) -> None:
        self._client = client
        self._watched_break_s = watched_break_s
        self.watched: Container[int] = range(PARTITIONS)
        self._pauses_ms: list[asyncio.Queue[float]] = [asyncio.Queue() for _ in range(PARTITIONS)]
        self.failed = 0
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        self._tasks = [asyncio.create_task(self._loop(p)) for p in range(PARTITIONS)]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _loop(self, partition: int) -> None:
        epoch, answered = 0, 0.0
        while True:
            try:
                reply = await self._client.send(
                    partition=partition, payload=b"probe", timeout=20, idempotent=True
                )
            except parti.PartiError:
                self.failed += 1
            else:
                before, answered = answered, time.perf_counter()
                if epoch not in (0, reply.epoch):
                    self._pauses_ms[partition].put_nowait((answered - before) * 1000)
                epoch = reply.epoch
            if break_s := self._watched_break_s if partition in self.watched else _ASIDE_S:
                await asyncio.sleep(break_s)

    async def pause_ms(self, partition: int) -> float:
        """Wait until a new epoch of the partition has replied, and return the pause before it."""
        return await asyncio.wait_for(self._pauses_ms[partition].get(), _WAIT_S)


async def graceful_pauses(cluster: DevCluster, moves: int) -> Pauses:
    """Move partitions one at a time by pinning them, and return the pauses."""
    with cluster.admin("m1") as admin:  # or the leader would even out each pin with another move
        policy = cluster.status("m1").policy
        policy.rebalance = False
        admin.call(admin.stub.SetPolicy, admin_pb2.SetPolicyRequest(policy=policy))
    names = [member.name for member in cluster.members()]
    ids = [cluster.status(name).member_id for name in names]
    pauses: list[float] = []
    async with parti.Client(cluster.addresses(names[0]).app) as client:
        probe = Probe(client, 0)
        probe.watched = ()
        probe.start()
        await asyncio.sleep(1)
        for number in range(moves):
            partition = number % PARTITIONS
            owner = (await client.locate(partition=partition)).owner
            target = ids[(ids.index(owner) + 1) % MEMBERS]
            probe.watched = (partition,)
            await asyncio.sleep(2 * _ASIDE_S)
            await asyncio.to_thread(_move, cluster, names[0], partition, target)
            pauses.append(await probe.pause_ms(partition))
        await probe.stop()
        return Pauses.of(pauses, probe.failed)


def _move(cluster: DevCluster, at: str, partition: int, target: int) -> None:
    with cluster.admin(at) as admin:
        admin.call(admin.stub.Move, admin_pb2.MoveRequest(partition=partition, to_member=target))


async def _crash(cluster: DevCluster, victim: str, entry: str) -> tuple[list[float], int]:
    """Kill a member; return the pause of each partition that it owned, and the failure count."""
    victim_id = cluster.status(victim).member_id
    owned = [p.partition for p in cluster.partitions(entry) if p.owner == victim_id]
    async with parti.Client(cluster.addresses(entry).app) as client:
        probe = Probe(client, _CRASH_BREAK_S)
        probe.start()
        await asyncio.sleep(1)
        await asyncio.to_thread(cluster.kill, victim)
        pauses = [await probe.pause_ms(partition) for partition in owned]
        await probe.stop()
        return pauses, probe.failed


def crash_pauses(least: int, *, leader: bool) -> Pauses:
    """Kill the leader, or another owner, of new clusters until `least` pauses are measured."""
    pauses: list[float] = []
    failed = 0
    while len(pauses) < least:
        with moving_cluster() as cluster:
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
    return Pauses.of(pauses, failed)


@contextmanager
def moving_cluster() -> Iterator[DevCluster]:
    """Start three members with echo workers, and wait until all vote and have equal shares."""
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch)) as cluster,
    ):
        cluster.up(MEMBERS, partitions=PARTITIONS, worker=ECHO)
        deadline, even = time.monotonic() + _WAIT_S, [("voter", PARTITIONS // MEMBERS)] * MEMBERS
        while (found := _roles_and_shares(cluster)) != even:
            assert time.monotonic() < deadline, f"the members' roles and shares are {found}"
            time.sleep(0.2)
        wait_settled(cluster)
        yield cluster


def _roles_and_shares(cluster: DevCluster) -> list[tuple[str, int]]:
    with cluster.admin("m1") as admin:
        return [(each.role, each.partitions_owned) for each in list_members(admin)]
