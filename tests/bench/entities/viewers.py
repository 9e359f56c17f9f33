"""Measures what many readers of one entity cost its owner, and checks them across faults."""

import asyncio
import itertools
import sys
import time
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from subprocess import PIPE, Popen
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on
from tests.bench.entities.rooms import POPULAR, Room
from tests.bench.usage import cpu_s
from tests.support.postgres import Postgres

PROCESSES: Final = 4
CHANGES_PER_S: Final = 5
PARTITION: Final = parti.partition_of(POPULAR, PARTITIONS)
QUIET: Final = next(
    x for x in map(str, itertools.count()) if parti.partition_of(x, PARTITIONS) == PARTITION
)


@dataclass
class Audience:
    """The reader processes, which use the sidecar of m1 while other members own the room."""

    cluster: DevCluster
    client: parti.Client
    processes: list[Popen] = field(default_factory=list)
    posts: int = 0

    async def caught_up(self, readers: int) -> int:
        """Wait until all readers have the last state; return the most chunks in one process."""
        for process in self.processes:
            process.stdin.write(b"%d %d\n" % (readers // PROCESSES, self.posts))
        async with asyncio.timeout(WAIT_S):
            return max([int(await asyncio.to_thread(x.stdout.readline)) for x in self.processes])

    async def change(self, seconds: float) -> None:
        start_s = time.monotonic()
        for count in range(1, round(seconds * CHANGES_PER_S) + 1):
            self.posts = await self.client.entity(Room, POPULAR).say()
            await asyncio.sleep(start_s + count / CHANGES_PER_S - time.monotonic())

    async def visit_quiet_room(self, seconds: float) -> float:
        """Subscribe once a second, and return the longest wait for the first chunk."""
        longest_s = 0.0
        for _ in range(max(1, round(seconds))):
            start_s = time.monotonic()
            async with aclosing(self.client.entity(Room, QUIET).follow()) as chunks:
                await anext(chunks)
            longest_s = max(longest_s, time.monotonic() - start_s)
            await asyncio.sleep(start_s + 1 - time.monotonic())
        return longest_s

    async def traffic(self, seconds: float) -> str:
        _, wait_s = await asyncio.gather(self.change(seconds), self.visit_quiet_room(seconds))
        return f"the quiet room waited at most {wait_s * 1000:.0f} ms"

    async def cost(self, readers: int, seconds: float) -> str:
        await self.caught_up(readers)
        owner, start_s = self.cluster.member("m2"), time.monotonic()
        before = {x.pid: cpu_s([x.pid]) for x in (owner.worker, owner.sidecar)}
        quiet = await self.traffic(seconds)
        worker, sidecar = (
            (cpu_s([x]) - s) / (time.monotonic() - start_s) for x, s in before.items()
        )
        assert await self.owner() == "m2", "the room has moved during the measurement"
        return f"{readers:,} readers: worker {worker:.2%} of a core, sidecar {sidecar:.2%}; {quiet}"

    async def owner(self) -> str:
        return (await self.client.locate(key=POPULAR, timeout=WAIT_S)).owner_name

    async def move(self, name: str) -> None:
        member = self.cluster.status(name, WAIT_S).member_id
        with self.cluster.admin("m1", WAIT_S) as admin:
            request = admin_pb2.MoveRequest(partition=PARTITION, to_member=member)
            await asyncio.to_thread(admin.call, admin.stub.Move, request)
        async with asyncio.timeout(WAIT_S):
            while await self.owner() != name:  # noqa: ASYNC110
                await asyncio.sleep(0.02)

    async def kill(self, name: str) -> None:
        assert await self.owner() == name
        await asyncio.to_thread(self.cluster.kill, name)


async def few_and_many(postgres: Postgres, readers: int, seconds: float) -> str:
    with cluster_on(postgres.fresh_url(), "rooms") as cluster:
        address = cluster.addresses("m1").app
        async with parti.Client(address) as client, AsyncExitStack() as stack:
            audience = Audience(cluster, client)
            await audience.move("m2")
            for _ in range(PROCESSES):
                command = (sys.executable, "-m", Room.__module__, "read", address)
                # uvloop's subprocesses would run gRPC's fork hooks.
                process = Popen(command, bufsize=0, stdin=PIPE, stdout=PIPE)  # noqa: ASYNC220
                stack.enter_context(process)
                stack.callback(process.kill)
                audience.processes.append(process)
            await audience.traffic(1)
            lines = [await audience.cost(count, seconds) for count in (PROCESSES, readers)]
            for fault in (audience.move, audience.kill):
                quiet, _ = await asyncio.gather(audience.traffic(min(seconds, 4)), fault("m3"))
                await audience.change(1 / CHANGES_PER_S)
                chunks = await audience.caught_up(readers)
                lines.append(f"after a {fault.__name__}, all have the last state; {quiet}")
    return "\n".join([*lines, f"chunks in a process, with a reader that stopped reading: {chunks}"])
