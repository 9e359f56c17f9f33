"""Checks that calls, tells and log entries count once while members and the database fail."""

import asyncio
import collections
import contextlib
import logging
import random
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import parti
from parti_cli.dev.cluster import DevCluster, Part
from parti_proto import admin_pb2
from tests.bench.entities.cluster import PARTITIONS, WAIT_S, cluster_on
from tests.bench.entities.journals import Journal, folded
from tests.bench.entities.workers import Tally
from tests.support.postgres import Postgres, Replicated, make_due, through_pgbouncer

logger = logging.getLogger(__name__)

KEYS: Final = 200
CALLS_PER_ROUND: Final = 100_000
FROZEN_S: Final = 3.5  # longer than a lease


@dataclass
class Faults:
    cluster: DevCluster
    postgres: Postgres | Replicated
    chance: random.Random
    done: collections.Counter[str] = field(default_factory=collections.Counter)

    def run(self, callers: Callers, calls: int) -> None:
        """Spread the faults evenly over `calls` calls, so that each hits a busy cluster."""
        plan = self.plan(calls)
        for number, fault in enumerate(plan, 1):
            after = max(calls * number // len(plan), callers.calls + KEYS)
            while callers.calls < after:
                if callers.ended.wait(0.02):
                    return
            logger.info("%s after %d calls", fault.__name__, callers.calls)
            fault(self.chance.choice(["m1", "m2", "m3"]))
            self.done[fault.__name__] += 1

    def plan(self, calls: int) -> list[Callable[[str], None]]:
        each = [self.move, self.database_fault(), self.kill_worker, self.freeze, self.kill]
        plan = each * max(1, calls // CALLS_PER_ROUND)
        plan.insert(len(plan) // 2, self.split)
        return plan

    def database_fault(self) -> Callable[[str], None]:
        return self.fail_over if isinstance(self.postgres, Replicated) else self.crash_database

    def move(self, name: str) -> None:
        member = self.cluster.status(name, WAIT_S).member_id
        for partition in self.chance.sample(range(PARTITIONS), 4):
            self._admin_call(
                name, "Move", admin_pb2.MoveRequest(partition=partition, to_member=member)
            )

    def split(self, name: str) -> None:
        self._admin_call(name, "Split", admin_pb2.SplitRequest(partitions=2 * PARTITIONS))

    def crash_database(self, _: str) -> None:
        self.postgres.crash()
        self.postgres.start()

    def fail_over(self, _: str) -> None:
        self.postgres.fail_over()

    def kill_worker(self, name: str) -> None:
        self.kill(name, Part.WORKER)

    def kill(self, name: str, part: Part = Part.ALL) -> None:
        self.cluster.kill(name, part)
        self.cluster.start_ended(timeout_s=WAIT_S)
        assert not self.cluster.workers_ended(timeout_s=WAIT_S)

    def freeze(self, name: str, part: Part = Part.ALL, seconds: float = FROZEN_S) -> None:
        self.cluster.pause(name, part)
        time.sleep(seconds)
        self.cluster.resume(name, part)

    def _admin_call(self, name: str, method: str, request: Any) -> None:
        """Send an admin request, retrying until the cluster has recovered from the last fault."""
        deadline = time.monotonic() + WAIT_S
        while True:
            try:
                with self.cluster.admin(name) as admin:
                    admin.call(getattr(admin.stub, method), request)
            except Exception:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
            else:
                return


async def until_nothing_is_due(postgres: Postgres | Replicated, schema: str, calls: int) -> None:
    """Wait for all tells and reminders. Those that delete dropped entries are made due at once."""
    make_due(postgres, schema, "position('~delete-entries' IN encode(call, 'escape')) > 0")
    async with asyncio.timeout(WAIT_S + calls / 200):
        while postgres.sql(f"SELECT 1 FROM {schema}.parti_due LIMIT 1"):  # noqa: ASYNC110
            await asyncio.sleep(0.3)


def check_journals(
    answers: list[list[tuple[int, int]]], journals: list[Any], postgres: Any, schema: str
) -> None:
    """Assert that each key's entries are its calls in the order of their answers, and that the
    database has no other entry. `answers` has each call's count and serial number.
    """
    for key, (calls, (digest, kept)) in enumerate(zip(answers, journals, strict=True)):
        serials = [serial for _, serial in sorted(calls)]
        removed = serials[: len(serials) - len(kept)]
        assert (digest, removed + kept) == (folded(0, removed), serials), f"the log of key {key}"
    rows = postgres.sql(f"SELECT count(*) FROM {schema}.parti_entity WHERE kind = '~entry'")
    assert int(rows) == sum(len(kept) for _, kept in journals), "orphaned entries"


@dataclass
class Callers:
    clients: list[parti.Client]
    ended: threading.Event = field(default_factory=threading.Event)
    answers: list[list[tuple[int, int]]] = field(default_factory=lambda: [[] for _ in range(KEYS)])
    calls: int = 0
    repeats: int = 0
    slowest_s: float = 0

    async def call_until(self, end: asyncio.Future[None]) -> None:
        while not end.done():
            serial = self.calls = self.calls + 1
            begun = time.monotonic()
            self.answers[serial % KEYS].append((await self._until_answered(serial), serial))
            self.slowest_s = max(self.slowest_s, time.monotonic() - begun)

    async def _until_answered(self, serial: int) -> int:
        for attempt in range(int(WAIT_S)):
            client = self.clients[(serial + attempt) % len(self.clients)]
            counter = client.entity(Journal, str(serial % KEYS), call_id=str(serial), timeout=2)
            with contextlib.suppress(parti.NotExecuted, parti.UnknownOutcome):
                return await counter.add_and_tell(serial)
            self.repeats += 1
            await asyncio.sleep(min(1.0, attempt / 20))
        raise TimeoutError(f"call {serial} was never answered")

    async def check(self, postgres: Postgres | Replicated, schema: str) -> None:
        """Assert that each key answered 1, 2, 3 ... once each, and that every tell ran once."""
        await until_nothing_is_due(postgres, schema, self.calls)
        client = self.clients[0]
        journals = [await client.entity(Journal, str(key)).journal() for key in range(KEYS)]
        check_journals(self.answers, journals, postgres, schema)
        for key, answers in enumerate(self.answers):
            last = await client.entity(Journal, str(key)).add()
            assert [*sorted(x for x, _ in answers), last] == [*range(1, len(answers) + 2)], (
                f"key {key}"
            )
        tally = await client.entity(Tally, "all").read()
        assert tally == (self.calls, sum(range(self.calls + 1))), (tally, self.calls)


async def exact_under_faults(
    postgres: Postgres | Replicated, calls: int, in_flight: int = 1_024, *, pooled: bool = False
) -> str:
    url = postgres.fresh_url()
    async with contextlib.AsyncExitStack() as stack:
        if pooled:
            url = stack.enter_context(through_pgbouncer(url))
        cluster = stack.enter_context(cluster_on(url, "journals"))
        clients = [parti.Client(member.addresses.app) for member in cluster.members()]
        callers = Callers([await stack.enter_async_context(one) for one in clients])
        faults = Faults(cluster, postgres, random.Random(1))
        breaking = asyncio.ensure_future(asyncio.to_thread(faults.run, callers, calls))
        try:
            await asyncio.gather(*(callers.call_until(breaking) for _ in range(in_flight)))
        finally:
            callers.ended.set()
            await breaking
        await callers.check(postgres, url.rpartition("=")[2])
    return (
        f"{callers.calls:,} calls, as many tells and entries, all exact; {callers.repeats:,} "
        f"repeats by hand; slowest call {callers.slowest_s:.1f} s; faults: {dict(faults.done)}"
    )
