"""A real cluster that reads real brokers under steady load, and the faults to inject into it."""

import asyncio
import contextlib
import json
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import patch

from parti.nats import NatsStream
from parti_cli.dev import launching
from parti_cli.dev.cluster import Part
from parti_proto import app_pb2
from tests.feeds.commands import parti_command
from tests.feeds.ledger import Ledger, Tally
from tests.feeds.servers import Broker
from tests.feeds.sources import source_of
from tests.process.forking import spawn
from tests.process.harness import POLL_S, WAIT_S
from tests.process.insisting import PatientHarness, insist, shorten_cooldown
from tests.process.line import answering
from tests.support.waiting import eventually

KEYS_PER_PARTITION = 3
BURSTS_PER_S = 20
CATCH_UP_S = 90.0
# After this long in `caught_up`, publishing pauses. On a busy machine the fullest partition runs
# records more slowly than they arrive, and its backlog would grow from fault to fault.
LOADED_CATCH_UP_S = 5.0
MAY_REPEAT = ("kill", "freeze")


async def publish_once(source: Any, key: str, number: int) -> None:
    """Publish a record exactly once. NATS may time out under load, so retry with a message id."""
    if not isinstance(source, NatsStream):
        await source.publish(key, str(number))
        return

    async def stored() -> bool:
        try:
            await source.publish(key, str(number), {"Nats-Msg-Id": f"{key}-{number}"})
        except ConnectionError:
            return False
        return True

    await eventually(stored, "NATS has stored a record")


class Run(PatientHarness):
    def __init__(self, folder: Path, members: int, partitions: int) -> None:
        super().__init__(folder)
        self.size, self.partitions = members, partitions
        self.keys = KEYS_PER_PARTITION * partitions
        self.positions: Sequence[str] = ("cluster", "database")
        self.flags: list[str] = []
        self.ledger = Ledger()
        self.command: list[str] = []
        self.published = 0  # to each source
        self.publishing: asyncio.Task[None] | None = None
        self.enough = False
        self.overloaded = False

    @property
    def worker_command(self) -> list[str]:
        return [sys.executable, "-m", *self.command]

    def record(self, number: int) -> tuple[str, int]:
        return f"k{number % self.keys}", number // self.keys

    async def publish(self, sources: Sequence[Any], rate: int) -> None:
        assert rate // BURSTS_PER_S <= self.keys, "within a burst there is no order"
        while not self.enough:
            if self.overloaded:
                await asyncio.sleep(1 / BURSTS_PER_S)
                continue
            burst = range(self.published, self.published + rate // BURSTS_PER_S)
            records = [
                publish_once(one, key, n) for key, n in map(self.record, burst) for one in sources
            ]
            await asyncio.gather(asyncio.sleep(1 / BURSTS_PER_S), *records)
            self.published = burst.stop

    async def caught_up(self, more: int = 0) -> None:
        """Wait until every feed has run the records published so far, and `more` further ones."""
        wanted = set(map(self.record, range(self.published + more)))
        pause_at_s = time.monotonic() + LOADED_CATCH_UP_S

        def all_ran() -> bool:
            if self.publishing.done():
                self.publishing.result()
            self.overloaded = self.published >= len(wanted) and time.monotonic() > pause_at_s
            return all(wanted <= one.done for one in self.ledger.tallies.values())

        try:
            await eventually(all_ran, f"nothing is lost after {self.ledger.fault}", CATCH_UP_S)
        except AssertionError as error:
            missing = {feed: len(wanted - one.done) for feed, one in self.ledger.tallies.items()}
            error.add_note(f"of {len(wanted)} records, these have not run: {missing}")
            raise
        finally:
            self.overloaded = False

    @contextlib.asynccontextmanager
    async def fault(self, name: str) -> AsyncIterator[None]:
        self.ledger.fault = name
        yield
        await self.caught_up(more=self.keys)

    async def admin(self, line: str) -> None:
        await parti_command(f"{line} --addr {self.cluster.addresses('m1').admin}")

    async def wait_spread(self, members: int, partitions: int = 0) -> None:
        """Wait until partitions are spread evenly. A larger cluster gets more time and fewer
        polls.
        """
        fair = {partitions // members, -(-partitions // members)}

        async def is_even() -> bool:
            await asyncio.sleep(POLL_S * members)
            table = await self.table(self.cluster.running()[0])
            owned = Counter(row.owner for row in table if row.phase == app_pb2.PHASE_OWNED)
            whole = (len(owned), owned.total()) == (members, partitions)
            return whole and set(owned.values()) <= fair

        await eventually(is_even, "the partitions are spread evenly", WAIT_S * members)

    async def spread(self) -> None:
        await self.wait_spread(self.size, self.partitions)
        await self.wait_settled()

    async def move(self, partition: int, member: str, asked: str) -> None:
        member_id = (await self.status(member)).member_id
        await insist(self, asked, "Move", partition=partition, to_member=member_id)

    async def next_to_replace(self, left: list[str]) -> list[str]:
        return left[:1]

    async def replace(self, member: str) -> None:
        """Restart a member and wait until its worker is attached, as in a rolling update."""

        async def attached() -> bool:
            await asyncio.sleep(POLL_S * 5)
            return (await self.status(member)).worker_attached

        await asyncio.to_thread(self.cluster.restart, member, timeout_s=2 * CATCH_UP_S)
        await eventually(attached, f"the worker of {member} is attached", CATCH_UP_S)

    async def start_again(self, member: str) -> None:
        await asyncio.to_thread(self.cluster.restart, member)
        await self.spread()

    # --- faults; run graceful ones first, so that a late repetition is not attributed to them ---

    async def graceful_faults(self) -> None:
        async with self.fault("drain"):
            await self.admin("drain m2")
        async with self.fault("rebalance"):
            await self.admin("uncordon m2")
            await self.spread()
        async with self.fault("stop"):
            await self.start_again("m3")

    async def moves(self, count: int) -> None:
        async with self.fault("moves"):
            for number in range(count):
                await self.move(0, member := f"m{1 + number % 2}", "m1")
                await self.wait_owner(0, member, "m1")

    async def split(self, factor: int) -> None:
        async with self.fault("split"):
            self.partitions *= factor
            await insist(self, "m1", "Split", partitions=self.partitions)
            await self.spread()

    async def rolling_update(self) -> float:
        """Replace every member, and return the duration in seconds."""
        began = time.monotonic()
        async with self.fault("update"):
            left = self.cluster.running()
            while left:
                members = await self.next_to_replace(left)
                await asyncio.gather(*map(self.replace, members))
                left = [name for name in left if name not in members]
            await self.spread()
            return time.monotonic() - began

    async def crash(self) -> None:
        async with self.fault("kill"):
            await self.kill("m2")
        await self.start_again("m2")

    async def crash_in(self, call: str) -> None:
        """Kill a worker after an "effect", its final commit ("revoked"), or a release
        ("assigned").
        """
        async with self.fault("kill"):
            source, target = ("m1", "m2") if call == "assigned" else ("m2", "m1")
            await self.move(0, source, "m1")
            await self.wait_owner(0, source, "m1")
            await self.caught_up(more=10)
            self.ledger.fatal = "m2", call
            await self.move(0, target, "m1")
            await eventually(lambda: self.ledger.fatal is None, f"the worker has died in {call}")
            await self.kill("m2", part=Part.WORKER)
            await self.start_again("m2")

    async def freeze(self, seconds: float, part: Part = Part.ALL) -> None:
        async with self.fault("freeze"):
            self.pause("m3", part)
            await asyncio.sleep(seconds)
            self.resume("m3", part)
            await self.spread()

    def violations(self) -> list[str]:
        found = []
        for feed, tally in self.ledger.tallies.items():
            allowed = () if feed.endswith("database") else MAY_REPEAT
            repeated = {fault: n for fault, n in tally.repeated.items() if fault not in allowed}
            if repeated or tally.out_of_order:
                found.append(f"{feed}: {tally.out_of_order} out of order, repeated: {repeated}")
        return found


@contextlib.asynccontextmanager
async def started(run: Run, lease_ms: int) -> AsyncIterator[None]:
    arguments = ["--lease-ttl-ms", str(lease_ms), *run.flags]
    arguments += ["--worker-silence-ms", str(max(lease_ms, 5_000))]
    with patch.object(launching, "spawn", spawn):
        try:
            await run.open(run.size, arguments, run.partitions)
            await shorten_cooldown(run, "m1")
            yield
        except BaseException as error:
            error.add_note(run.logs())
            raise
        finally:
            await run.close()


@contextlib.asynccontextmanager
async def under_load(
    run: Run, brokers: Sequence[Broker], *, rate: int = 200, lease_ms: int = 2_000
) -> AsyncIterator[Run]:
    """Run a cluster under load. On exit, fail if a record was lost, reordered or wrongly
    repeated.
    """
    partitions = run.partitions
    streams = [(one.kind, one.address, await one.stream(partitions), partitions) for one in brokers]
    for kind, *_ in streams:
        run.ledger.tallies |= {f"{kind}-{place}": Tally() for place in run.positions}
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(contextlib.closing(run.ledger.database))
        port = await stack.enter_async_context(answering(run.ledger.answer))
        run.command = ["tests.feeds.worker", str(port), json.dumps(streams), *run.positions]
        sources = [await stack.enter_async_context(source_of(*one)) for one in streams]
        await stack.enter_async_context(started(run, lease_ms))
        run.publishing = asyncio.create_task(run.publish(sources, rate))
        try:
            await run.caught_up(more=run.keys)
            yield run
        finally:
            run.enough = True
            await run.publishing
        await run.caught_up()
        assert not run.violations(), run.violations()
