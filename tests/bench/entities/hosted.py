"""Entities in TypeScript and Go: their cost beside Python's, and their exactness under faults."""

import asyncio
import collections
import contextlib
import itertools
import json
import logging
import os
import random
import shlex
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import parti
from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.member_processes import processes_of
from tests.bench.entities.cluster import WAIT_S, cluster_on, each
from tests.bench.entities.faults import (
    CALLS_PER_ROUND,
    KEYS,
    Faults,
    check_journals,
    until_nothing_is_due,
)
from tests.bench.entities.workers import Counter
from tests.bench.usage import cpu_with_ended_s, resident_mb
from tests.support.postgres import Postgres, Replicated
from tests.support.sdks import go_app, typescript_app

logger = logging.getLogger(__name__)

HERE: Final = Path(__file__).parent
TALLIES: Final = 64  # as in the applications
REMINDS_EVERY: Final = 7  # the same
ROUNDS: Final = 3  # the languages alternate, so that other load affects them equally
DETACHED_S: Final = 14.0  # half of it is longer than a host waits for an absent application


def applications() -> dict[str, list[str]]:
    return {"TypeScript": typescript_app(HERE / "typescript"), "Go": go_app(HERE / "go")}


async def cost(postgres: Postgres, calls: int) -> str:
    """Compare the CPU time of a durable call: host plus application, against a Python worker."""
    async with contextlib.AsyncExitStack() as stack:
        clusters = {
            name: stack.enter_context(cluster_on(postgres.fresh_url(), members=1, hosted=command))
            for name, command in {"Python": [], **applications()}.items()
        }
        idle_mb = resident_mb(clusters["Go"].member("m1").host.pid)
        clients = {
            name: await stack.enter_async_context(parti.Client(cluster.addresses("m1").app))
            for name, cluster in clusters.items()
        }

        async def spent_us(name: str, in_flight: int) -> float:
            def add(number: int) -> Any:
                return clients[name].entity(Counter, str(number % 1_024), timeout=WAIT_S).add()

            before_s = _cpu_s(clusters[name])
            await each(calls, add, in_flight)
            used_us = (_cpu_s(clusters[name]) - before_s) / calls * 1e6
            logger.info("%s, %d in flight: %.0f µs", name, in_flight, used_us)
            return used_us

        for name in clusters:
            await spent_us(name, 512)  # loads the entities and warms up the JIT compiler
        lines = []
        for in_flight in (64, 512):
            spent = collections.Counter[str]()
            for _, name in itertools.product(range(ROUNDS), clusters):
                spent[name] += await spent_us(name, in_flight) / ROUNDS
            figures = (f"{x} {us:.0f} µs ({us / spent['Python']:.2f}x)" for x, us in spent.items())
            lines.append(f"{in_flight} in flight, CPU per call: {', '.join(figures)}")
        busy_mb = resident_mb(clusters["Go"].member("m1").host.pid)
    lines.append(f"a host takes {idle_mb:.0f} MB when idle, {busy_mb:.0f} MB after these calls")
    return "\n".join([*lines, f"load average {os.getloadavg()[0]:.1f}"])


def _cpu_s(cluster: DevCluster) -> float:
    """Return the CPU time of the first member's processes, apart from its sidecar."""
    parts = processes_of(cluster.member("m1"), Part.ALL)
    return cpu_with_ended_s(process.pid for part, process in parts if part is not Part.SIDECAR)


class HostFaults(Faults):
    """The faults of `Faults`, and those of a host and its application."""

    def plan(self, calls: int) -> list[Callable[[str], None]]:
        kills = [self.kill_worker, self.kill_host, self.kill, self.lose_worker]
        freezes = [self.freeze_worker, self.freeze_host, self.freeze, self.freeze_worker_for_long]
        mixed = [fault for pair in zip(kills, freezes, strict=True) for fault in pair]
        plan = [self.move, *mixed, self.database_fault(), self.move] * max(
            1, calls // CALLS_PER_ROUND
        )
        plan.insert(len(plan) // 2, self.split)
        return plan

    def kill_host(self, name: str) -> None:
        self.kill(name, Part.HOST)

    def lose_worker(self, name: str) -> None:
        self.cluster.kill(name, Part.WORKER)
        time.sleep(DETACHED_S / 2)
        self.kill(name, Part.WORKER)

    def freeze_host(self, name: str) -> None:
        self.freeze(name, Part.HOST)

    def freeze_worker(self, name: str) -> None:
        self.freeze(name, Part.WORKER)

    def freeze_worker_for_long(self, name: str) -> None:
        self.freeze(name, Part.WORKER, DETACHED_S)


class Caller:
    """Calls entities through the call route of one member after the other, until one answers."""

    def __init__(self, addresses: list[str], statuses: collections.Counter[int]) -> None:
        self._addresses = itertools.cycle(addresses)
        self._statuses = statuses
        self._link: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def call(self, title: str, key: object, call_id: object, *args: object) -> Any:
        target = f"/v1/entities/{title}?key={key}&id={call_id}&timeout_ms=10000"
        async with asyncio.timeout(3 * WAIT_S):
            while True:
                status, body = 0, b""  # 0: the connection to the sidecar failed
                with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                    status, body = await self._post(target, json.dumps(args))
                self._statuses[status] += 1
                if status == 200:
                    return json.loads(body)
                assert status in (0, 429, 503, 504), body
                self.close()
                await asyncio.sleep(0.1)

    def close(self) -> None:
        if self._link is not None:
            self._link[1].close()
        self._link = None

    async def _post(self, target: str, body: str) -> tuple[int, bytes]:
        if self._link is None:
            self._link = await asyncio.open_connection(*next(self._addresses).split(":"))
        reader, writer = self._link
        head = f"POST {target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}"
        writer.write(f"{head}\r\n\r\n{body}".encode())
        answer = (await reader.readuntil(b"\r\n\r\n")).lower()
        length = int(answer.partition(b"content-length: ")[2].split()[0])
        return int(answer.split()[1]), await reader.readexactly(length)


@dataclass
class Calls:
    ended: threading.Event = field(default_factory=threading.Event)
    answers: list[list[int]] = field(default_factory=lambda: [[] for _ in range(KEYS)])
    written: list[list[tuple[int, int]]] = field(default_factory=lambda: [[] for _ in range(KEYS)])
    calls: int = 0

    async def call_until(self, caller: Caller, end: asyncio.Future[None]) -> None:
        while not end.done():
            serial = self.calls = self.calls + 1
            count = await caller.call("Counter/add_and_tell", serial % KEYS, serial, serial)
            self.answers[serial % KEYS].append(count)
            count = await caller.call("Journal/write", serial % KEYS, serial, serial)
            self.written[serial % KEYS].append((count, serial))

    async def check(self, caller: Caller, postgres: Postgres | Replicated, schema: str) -> None:
        """Assert that each key answered 1, 2, 3 ..., and that each tell and reminder ran once."""
        await until_nothing_is_due(postgres, schema, self.calls)
        journals = [await caller.call("Journal/journal", key, "read") for key in range(KEYS)]
        check_journals(
            self.written, [(x["digest"], x["serials"]) for x in journals], postgres, schema
        )
        serials = range(1, self.calls + 1)
        for key, answers in enumerate(self.answers):
            last = await caller.call("Counter/add", key, "last")
            assert [*sorted(answers), last] == list(range(1, len(answers) + 2)), f"key {key}"
            rung = [x for x in serials[(key - 1) % KEYS :: KEYS] if x % REMINDS_EVERY == 0]
            assert await caller.call("Counter/read", key, "read") == [len(rung), sum(rung)], key
        for key in range(TALLIES):
            told = serials[(key - 1) % TALLIES :: TALLIES]
            assert await caller.call("Tally/read", key, "read") == [len(told), sum(told)], key


async def exact_under_faults(
    postgres: Postgres | Replicated, count: int, in_flight: int = 768
) -> str:
    """Run TypeScript at m1 and m3 and Go at m2, so that entities also change their language."""
    url, calls, statuses = postgres.fresh_url(), Calls(), collections.Counter[int]()
    typescript, go = map(shlex.join, applications().values())
    command = [
        "sh",
        "-c",
        f'[ "$PARTI_MEMBER" = m2 ] && exec {go} journal; exec {typescript} journal',
    ]
    with cluster_on(url, hosted=command) as cluster, contextlib.ExitStack() as stack:
        addresses = [member.addresses.http for member in cluster.members()]
        callers = [Caller(addresses[n % 3 :] + addresses, statuses) for n in range(in_flight)]
        for caller in callers:
            stack.callback(caller.close)
        faults = HostFaults(cluster, postgres, random.Random(1))
        breaking = asyncio.ensure_future(asyncio.to_thread(faults.run, calls, count))
        try:
            await asyncio.gather(*(calls.call_until(caller, breaking) for caller in callers))
        finally:
            calls.ended.set()
            await breaking
        await calls.check(callers[0], postgres, url.rpartition("=")[2])
    return (
        f"{calls.calls:,} calls, as many tells and entries, {calls.calls // REMINDS_EVERY:,} "
        f"reminders, all exact; statuses (0: no connection): {dict(statuses)}; faults: "
        f"{dict(faults.done)}"
    )
