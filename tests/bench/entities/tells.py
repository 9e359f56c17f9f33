"""Measures tells and call ids on PostgreSQL: their rates beside a release, and their scaling.

Both sides run at once and take turns, so that other load on the machine affects them equally.
"""

import asyncio
import contextlib
import functools
import itertools
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.member_processes import processes_of
from parti_proto import admin_pb2
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on, each, sides
from tests.bench.entities.hosted import applications
from tests.bench.entities.primary import server_cpu_s
from tests.bench.entities.senders import Node
from tests.bench.entities.workers import Counter
from tests.bench.stats import Ratio, Spread
from tests.bench.usage import cpu_s, resident_mib
from tests.released.programs import TODAY, Programs
from tests.support.postgres import Postgres, make_due

IN_FLIGHT: Final = 64
HOT: Final = "hot"  # the entity with the backlogs
RETRIES: Final = 50
# Ids whose receipts have expired, as nearly all of a day's have.
OLD_IDS: Final = """INSERT INTO {}.parti_call
SELECT sha256(n::text::bytea), 1::bigint << 50, '1234567890', 'an answer'
FROM generate_series(1, {}) AS n"""
_IDS: Final = itertools.count()


@dataclass
class Side:
    """A cluster with its client."""

    cluster: DevCluster
    client: parti.Client
    schema: str
    hosted: Sequence[str]

    def node(self, key: str) -> Node:
        return self.client.entity(Node, key, timeout=WAIT_S)

    def cpu_s(self) -> float:
        members = self.cluster.members()
        return cpu_s(x.pid for member in members for _, x in processes_of(member, Part.ALL))

    async def tell(self, plan: Mapping[str, list[str]], count: int) -> int:
        """Let each sender tell its receivers until `count` tells have run; return their number."""
        before, size = await self.node("watch").until_runs(0), sum(map(len, plan.values()))
        for _ in range(rounds := max(1, count // size)):
            await asyncio.gather(*(self.node(x).send(receivers) for x, receivers in plan.items()))
        return await self.node("watch").until_runs(before + rounds * size) - before

    async def chain(self, count: int) -> int:
        before = await self.node("watch").until_runs(0)
        await self.node("link").pass_on(count - 1)
        return await self.node("watch").until_runs(before + count) - before

    async def call(self, count: int, in_flight: int, *, chosen: bool) -> int:
        def add(number: int) -> Awaitable[int]:
            call_id = f"order-{next(_IDS)}" if chosen else None
            key = str(number % IN_FLIGHT)
            return self.client.entity(Counter, key, call_id=call_id, timeout=WAIT_S).add()

        return len(await each(count, add, in_flight))

    async def call_from_sdk(self, count: int) -> int:
        """Let the hosted application's program make calls, with the ids that its SDK generates."""
        url = {"PARTI_URL": f"http://{self.cluster.addresses('m1').http}"}
        command = (*self.hosted, "call", str(count // IN_FLIGHT), str(IN_FLIGHT))
        caller = await asyncio.create_subprocess_exec(*command, env=os.environ | url)
        assert await caller.wait() == 0
        return count // IN_FLIGHT * IN_FLIGHT

    async def move_ms(self) -> float:
        """Move the partition of `HOT` to the other member, and return the slowest call's time."""
        partition = parti.partition_of(HOT, PARTITIONS)
        members = {self.cluster.status(name).member_id for name in self.cluster.running()}
        (target,) = members - {self.cluster.partitions("m1")[partition].owner}

        def move() -> None:
            with self.cluster.admin("m1", WAIT_S) as admin:
                admin.call(
                    admin.stub.Move, admin_pb2.MoveRequest(partition=partition, to_member=target)
                )
            deadline = time.monotonic() + WAIT_S
            while self.cluster.partitions("m1")[partition].owner != target:
                assert time.monotonic() < deadline, "the partition has not moved"
                time.sleep(0.05)
            time.sleep(0.3)  # the new owner's first work may delay calls too

        moving, slowest_s = asyncio.ensure_future(asyncio.to_thread(move)), 0.0
        while not moving.done():
            begun = time.monotonic()
            await self.client.entity(Counter, HOT, timeout=WAIT_S).add()
            slowest_s = max(slowest_s, time.monotonic() - begun)
        await moving
        return slowest_s * 1000


Load = Callable[[Side], Awaitable[int]]


@contextlib.asynccontextmanager
async def _side(
    postgres: Postgres, members: int, programs: Programs = TODAY, hosted: Sequence[str] = ()
) -> AsyncIterator[Side]:
    url = postgres.fresh_url()
    with cluster_on(url, "senders", members, programs, hosted) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:
            yield Side(cluster, client, url.rpartition("=")[2], hosted)


async def rates(postgres: Postgres, release: str | None, rounds: int, count: int) -> str:
    """Measure about `count` tells or calls of Python in each round."""
    width = min(count, 1_000)
    plans = {
        "tells of one pair": {"sender": ["one"] * width},
        "tells, fan-out": {"sender": [f"out{number}" for number in range(width)]},
        "tells, fan-in": {f"in{number}": ["one"] * 10 for number in range(width // 10)},
    }
    loads: dict[str, Load] = {
        name: functools.partial(Side.tell, plan=plan, count=count) for name, plan in plans.items()
    }
    loads["tells in a chain"] = functools.partial(Side.chain, count=count // 20)
    for (ids, chosen), (callers, calls) in itertools.product(
        {"generated": False, "chosen": True}.items(), {IN_FLIGHT: count, 1: count // 10}.items()
    ):
        load = functools.partial(Side.call, count=calls, in_flight=callers, chosen=chosen)
        loads[f"calls with {ids} ids, {callers} in flight"] = load
    return await _compared(postgres, release, rounds, loads)


async def hosted_rates(postgres: Postgres, release: str | None, rounds: int, count: int) -> str:
    """Measure calls of today's TypeScript and Go SDKs, through each side's sidecar and host."""
    load = functools.partial(Side.call_from_sdk, count=count)
    lines = [
        await _compared(postgres, release, rounds, {f"{name}, generated ids": load}, command)
        for name, command in applications().items()
    ]
    return "\n".join(lines)


async def _compared(
    postgres: Postgres,
    release: str | None,
    rounds: int,
    loads: Mapping[str, Load],
    hosted: Sequence[str] = (),
) -> str:
    lines = []
    async with contextlib.AsyncExitStack() as stack:
        measured = {
            name: await stack.enter_async_context(_side(postgres, 1, programs, hosted))
            for name, programs in sides(release).items()
        }
        for title, load in loads.items():
            runs = defaultdict(list)
            for number in range(rounds + 1):  # the first round loads the entities
                for name, side in [*measured.items()][:: (-1) ** number]:
                    runs[name].append(await _measure(postgres, side, load))
            figures = {name: [*zip(*found[1:], strict=True)] for name, found in runs.items()}
            units = ("a second", "µs in the member", "µs in PostgreSQL")
            lines.append(title)
            for at, unit in enumerate(units):
                ours = figures["today"][at]
                ratio = f", {_ratio(ours, figures[release][at])} times {release}" if release else ""
                lines.append(f"  {Spread.of(ours).median:,.0f} {unit}{ratio}")
    return "\n".join(lines)


async def _measure(postgres: Postgres, side: Side, load: Load) -> tuple[float, float, float]:
    """Return a load's rate, and its CPU time in µs in the members and in PostgreSQL."""
    members_s, server_s, begun = side.cpu_s(), server_cpu_s(postgres), time.monotonic()
    count = await load(side)
    rate = count / (time.monotonic() - begun)
    server_s = max(server_cpu_s(postgres) - server_s, 1e-3)  # its clock ticks every 10 ms
    return rate, (side.cpu_s() - members_s) / count * 1e6, server_s / count * 1e6


async def scaling(postgres: Postgres, rounds: int, ids: int, behind: int, senders: int) -> str:
    """Compare a thousandth of `ids` with all, a retry with and without tells `behind` it, and
    measure a move with blocked `senders`.
    """
    async with _side(postgres, 2) as few, _side(postgres, 2) as many:
        for side, count in ((few, ids // 1_000), (many, ids)):
            vacuum = f"VACUUM ANALYZE {side.schema}.parti_call"
            for statement in (OLD_IDS.format(side.schema, count), vacuum, "CHECKPOINT"):
                await asyncio.to_thread(postgres.sql, statement)
            await side.call(1_000, IN_FLIGHT, chosen=True)
            await side.move_ms()
        pauses = await _paired(rounds, Side.move_ms, many, few)
        memory = [max(resident_mib(x.worker.pid) for x in y.cluster.members()) for y in (many, few)]
        lines = [
            f"{ids:,} ids beside {ids // 1_000:,}: a move pauses {_described(pauses, 'ms')}",
            f"  a worker has {memory[0]:.0f} MiB, {memory[0] / memory[1]:.2f} times as much",
        ]
        for side, count in ((few, 0), (many, behind)):
            await side.node("sender").block(HOT, 0)
            for sent in range(0, count, 1_000):
                await side.node("sender").send([HOT] * min(1_000, count - sent))
            await _until_parked(postgres, side, count)
        retries = await _paired(rounds, functools.partial(_retry_us, postgres), many, few)
        lines.append(f"a retry with {behind:,} tells behind it: {_described(retries, 'µs of CPU')}")
        await each(senders, lambda n: few.node(f"blocked{n}").block(HOT, 1), IN_FLIGHT)
        await _until_parked(postgres, few, senders)
        pause = Spread.of([await few.move_ms() for _ in range(rounds)])
        lines.append(f"a move with {senders:,} blocked senders pauses {pause} ms")
    return "\n".join(lines)


async def _retry_us(postgres: Postgres, side: Side) -> float:
    """Return the CPU time of a retry, in the members and in PostgreSQL."""
    hot = side.node(HOT)
    await hot.retry_quickly(on=True)
    make_due(postgres, side.schema, "at_ms > 1")
    before = await hot.until_runs(await hot.until_runs(0) + 1)

    async def retries(_: Side) -> int:
        return await hot.until_runs(before + RETRIES) - before

    _, members_us, server_us = await _measure(postgres, side, retries)
    await hot.retry_quickly(on=False)
    await asyncio.sleep(0.1)  # its last attempt pauses it for a day
    return members_us + server_us


async def _until_parked(postgres: Postgres, side: Side, count: int) -> None:
    query = f"SELECT count(*) FROM {side.schema}.parti_due WHERE at_ms = 1"
    async with asyncio.timeout(WAIT_S + count / 100):
        while int(postgres.sql(query)) < count:  # noqa: ASYNC110
            await asyncio.sleep(0.5)


async def _paired(
    rounds: int, measure: Callable[[Side], Awaitable[float]], *both: Side
) -> tuple[list[float], list[float]]:
    found: tuple[list[float], list[float]] = [], []
    for number in range(rounds):
        for at in (0, 1)[:: (-1) ** number]:
            found[at].append(await measure(both[at]))
    return found


def _described(figures: tuple[list[float], list[float]], unit: str) -> str:
    return f"{Spread.of(figures[0]).median:,.0f} {unit}, {_ratio(*figures)} times as much"


def _ratio(ours: Sequence[float], theirs: Sequence[float]) -> Ratio:
    return Ratio.of([*zip(ours, theirs, strict=True)])
