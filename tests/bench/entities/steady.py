"""Measures entities whose workers remember many answers: rate, memory, and pauses.

Every call has an id of its own, and the workers have the default `remember_calls`. With a release,
both clusters run at once and take turns, so that other load on the machine affects them equally.
"""

import asyncio
import contextlib
import functools
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on, each, sides
from tests.bench.entities.primary import server_cpu_s
from tests.bench.entities.speed import KEYS, pids_of, rate_of
from tests.bench.entities.workers import Counter
from tests.bench.stats import Ratio, Spread
from tests.bench.usage import cpu_s, resident_mb
from tests.support.postgres import Postgres

IN_FLIGHT: Final = 64
ROUNDS: Final = 16  # of calls, and of moves
TIMEOUT_S: Final = 600  # an answer is kept past its deadline, so none expires during a run
# One key for each partition after the split.
PROBES: Final = {parti.partition_of(str(key), 2 * PARTITIONS): key for key in range(KEYS)}


@dataclass
class Side:
    """One cluster of three members, and its measurements."""

    cluster: DevCluster
    client: parti.Client
    figures: dict[str, list[float]] = field(default_factory=dict)

    def note(self, name: str, value: float) -> None:
        self.figures.setdefault(name, []).append(value)

    async def call(self, number: int, call_id: str = "") -> int:
        key, call_id = str(number % KEYS), call_id or uuid.uuid4().hex
        return await self.client.entity(Counter, key, call_id=call_id, timeout=TIMEOUT_S).add()

    async def check_first_answers(self) -> None:
        """Make the first call of some entities, or repeat it."""
        for key in PROBES.values():
            assert await self.call(key, "first") == 1, f"the first call of {key} ran again"

    def note_memory(self, when: str) -> None:
        workers = (self.cluster.member(name).worker for name in self.cluster.running())
        self.note(f"MB of the largest worker {when}", max(resident_mb(x.pid) for x in workers))

    async def measure_calls(self, postgres: Postgres, seconds: float) -> None:
        pids = pids_of(self.cluster)
        server_s, members_s, begun = server_cpu_s(postgres), cpu_s(pids), time.monotonic()
        rate = await rate_of(self.call, IN_FLIGHT, seconds)
        count = rate * (time.monotonic() - begun)
        members_s, server_s = cpu_s(pids) - members_s, server_cpu_s(postgres) - server_s
        self.note("calls a second", rate)
        self.note("µs of CPU for a call, in the members", members_s / count * 1e6)
        self.note("µs of CPU for a call, with PostgreSQL", (members_s + server_s) / count * 1e6)

    async def measure_pause(self, name: str, event: Callable[[], None], at: Iterable[int]) -> None:
        """Call some partitions until an event is over, and note the slowest call."""

        async def slowest_ms(key: int) -> float:
            slowest_s, is_last = 0.0, False
            while not is_last:
                is_last, begun = happening.done(), time.monotonic()
                await self.call(key)
                slowest_s = max(slowest_s, time.monotonic() - begun)
            return slowest_s * 1000

        happening = asyncio.ensure_future(asyncio.to_thread(event))
        _, *pauses_ms = await asyncio.gather(happening, *(slowest_ms(PROBES[x]) for x in at))
        self.note(f"ms of pause in a {name}", max(pauses_ms))

    def move(self, partition: int, shift: int = 1) -> None:
        """Pin a partition to the same member on each side, because shares change the costs."""
        members = [self.cluster.status(name).member_id for name in self.cluster.running()]
        target = members[(partition + shift) % len(members)]
        request = admin_pb2.MoveRequest(partition=partition, to_member=target)
        with self.cluster.admin("m1", WAIT_S) as admin:
            admin.call(admin.stub.Move, request)
        self._until(lambda owners: owners[partition] == target)

    def split(self) -> None:
        with self.cluster.admin("m1", WAIT_S) as admin:
            admin.call(admin.stub.Split, admin_pb2.SplitRequest(partitions=len(PROBES)))
        self._until(lambda owners: len(owners) == len(PROBES) and all(owners))

    def crash(self) -> None:
        """Kill a follower other than the client's member."""
        status = self.cluster.status("m2")
        self.cluster.kill("m3" if status.leader == status.member_id else "m2")

    def _owners(self) -> list[int]:
        return [0 if one.unborn else one.owner for one in self.cluster.partitions("m1")]

    def _until(self, is_done: Callable[[list[int]], bool]) -> None:
        deadline = time.monotonic() + WAIT_S
        while not is_done(owners := self._owners()):
            assert time.monotonic() < deadline, f"the owners are still {owners}"
            time.sleep(0.05)


async def compare(
    postgres: Postgres, answers: int, seconds: float, release: str | None = None
) -> str:
    """Return each figure's median and extremes, and its ratio to that of the release."""
    async with contextlib.AsyncExitStack() as stack:
        measured = []
        for programs in sides(release).values():
            cluster = stack.enter_context(cluster_on(postgres.fresh_url(), programs=programs))
            client = await stack.enter_async_context(parti.Client(cluster.addresses("m1").app))
            measured.append(Side(cluster, client))
        await _measure(measured, postgres, answers, seconds)
    lines = [f"after {answers:,} remembered answers in {PARTITIONS} partitions:"]
    for name, ours in measured[0].figures.items():
        lines.append(f"{name}: {Spread.of(ours)}")
        if release:
            theirs = measured[1].figures[name]
            ratio = Ratio.of([*zip(ours, theirs, strict=True)])
            lines[-1] += f"; {release}: {Spread.of(theirs)}; ratio {ratio}"
    return "\n".join(lines)


async def _measure(measured: list[Side], postgres: Postgres, answers: int, seconds: float) -> None:
    for side in measured:
        for partition in range(PARTITIONS):
            await asyncio.to_thread(side.move, partition, 0)
        await side.check_first_answers()
        side.note_memory("at the start")
        await each(answers, side.call, IN_FLIGHT)
        side.note_memory("with the answers")
    rounds = [(n, side) for n in range(ROUNDS) for side in measured[:: 1 if n % 2 else -1]]
    # The moves come first, while both sides still have the same number of answers.
    for partition, side in rounds:
        await side.measure_pause("move", functools.partial(side.move, partition), [partition])
    for _, side in rounds:
        await side.measure_calls(postgres, seconds / ROUNDS)
    for side in measured:
        await side.measure_pause("split", side.split, PROBES)
        await side.measure_pause("crash", side.crash, PROBES)
        side.note_memory("after the crash")
        await side.check_first_answers()
