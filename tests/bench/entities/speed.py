"""Measures calls per second with one durable write each, beside a release or a plain handler."""

import asyncio
import functools
import itertools
import sqlite3
import tempfile
import time
import uuid
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster
from tests.bench.entities.cluster import WAIT_S, cluster_on, each
from tests.bench.entities.workers import Counter
from tests.bench.usage import cpu_s
from tests.released.programs import RUNNABLE, TODAY, released
from tests.support.postgres import Postgres

IN_FLIGHT: Final = (1, 64, 512)
KEYS: Final = 1_024
ROUNDS: Final = 6  # the sides alternate, so that other load on the machine affects them equally

Call = Callable[[int], Awaitable[object]]
Figures = dict[int, dict[str, float]]  # by the number of calls in flight, and by side


async def compare(
    postgres: Postgres, seconds: float, members: int = 3, release: str | None = None
) -> str:
    """Compare today's entities with those of a release, or else with a handwritten handler."""
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        paths = [f"{folder}/{side}.db" for side in range(2)]
        for path in paths:
            with closing(sqlite3.connect(path)) as database:
                database.execute("PRAGMA journal_mode = WAL")
        databases = {
            "SQLite": [f"sqlite:///{path}" for path in paths],
            "PostgreSQL": [postgres.fresh_url() for _ in paths],
        }
        lines = []
        for database, urls in databases.items():
            measured, costs_s = await _measure(urls, seconds, members, release)
            for in_flight, rates in measured.items():
                ours = rates.pop("entities")
                others = "".join(f", {k} {v:,.0f}/s ({ours / v:.2f}x)" for k, v in rates.items())
                if release:
                    ratio = costs_s[in_flight]["entities"] / costs_s[in_flight][release]
                    others += f", CPU of sidecars and workers for each call {ratio:.2f}x"
                lines.append(f"{database}, {in_flight} in flight: entities {ours:,.0f}/s{others}")
        return "\n".join(lines)


async def _measure(
    urls: list[str], seconds: float, members: int, release: str | None
) -> tuple[Figures, Figures]:
    """Return the calls per second, and the CPU seconds of each call."""
    application, programs = (
        ("entities", released(RUNNABLE[release])) if release else ("by-hand", TODAY)
    )
    with (
        cluster_on(urls[0], "entities", members) as one,
        cluster_on(urls[1], application, members, programs) as other,
    ):
        async with (
            parti.Client(one.addresses("m1").app) as ours,
            parti.Client(other.addresses("m1").app) as theirs,
        ):
            calls = {"entities": _entity_call(ours)}
            calls |= {release: _entity_call(theirs)} if release else _plain_calls(theirs, urls[1])
            for call in calls.values():
                await each(KEYS, call)
            rates = {in_flight: dict.fromkeys(calls, 0.0) for in_flight in IN_FLIGHT}
            costs_s = {in_flight: dict.fromkeys(calls, 0.0) for in_flight in IN_FLIGHT}
            for in_flight, _, side in itertools.product(IN_FLIGHT, range(ROUNDS), calls):
                pids = pids_of(one if side == "entities" else other)
                before_s, begun = cpu_s(pids), time.monotonic()
                rate = await rate_of(calls[side], in_flight, seconds / ROUNDS)
                rates[in_flight][side] += rate / ROUNDS
                count = rate * (time.monotonic() - begun)
                costs_s[in_flight][side] += (cpu_s(pids) - before_s) / count / ROUNDS
            return rates, costs_s


def pids_of(cluster: DevCluster) -> list[int]:
    return [each.pid for member in cluster.members() for each in (member.sidecar, member.worker)]


def _entity_call(client: parti.Client) -> Call:
    return lambda key: client.entity(Counter, str(key), timeout=WAIT_S).add()


def _plain_calls(client: parti.Client, url: str) -> dict[str, Call]:
    send = functools.partial(client.send, timeout=WAIT_S, idempotent=True)
    calls: dict[str, Call] = {"by hand": lambda key: send(key=str(key), payload=uuid.uuid4().hex)}
    if url.startswith("postgres"):
        calls["as one statement"] = lambda key: send(key=f"tuned{key}", payload=uuid.uuid4().hex)
    return calls


async def rate_of(call: Call, in_flight: int, seconds: float) -> float:
    numbers, begun = itertools.count(), time.monotonic()

    async def caller() -> None:
        await call(next(numbers) % KEYS)
        while time.monotonic() < begun + seconds:
            await call(next(numbers) % KEYS)

    await asyncio.gather(*(caller() for _ in range(in_flight)))
    return next(numbers) / (time.monotonic() - begun)
