"""Calls a second with one durable write each: entities beside a handler that writes by hand."""

from __future__ import annotations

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
from tests.bench.entities.cluster import WAIT_S, cluster_on, each
from tests.bench.entities.workers import Counter
from tests.support.postgres import Postgres

IN_FLIGHT: Final = (1, 64, 512)
KEYS: Final = 1_024
ROUNDS: Final = 3  # the sides take turns, so that other work on the machine meets all

Call = Callable[[int], Awaitable[object]]


async def beside_by_hand(postgres: Postgres, seconds: float, members: int = 3) -> str:
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        with closing(sqlite3.connect(f"{folder}/both.db")) as database:
            database.execute("PRAGMA journal_mode = WAL")
        urls = {"SQLite": f"sqlite:///{folder}/both.db", "PostgreSQL": postgres.fresh_url()}
        lines = []
        for database, url in urls.items():
            for in_flight, rates in (await _compare(url, seconds, members)).items():
                ours = rates.pop("entities")
                others = "".join(f", {k} {v:,.0f}/s ({ours / v:.1f}x)" for k, v in rates.items())
                lines.append(f"{database}, {in_flight} in flight: entities {ours:,.0f}/s{others}")
        return "\n".join(lines)


async def _compare(url: str, seconds: float, members: int) -> dict[int, dict[str, float]]:
    with cluster_on(url, "entities", members) as one, cluster_on(url, "by-hand", members) as other:
        async with (
            parti.Client(one.addresses("m1").app) as ours,
            parti.Client(other.addresses("m1").app) as theirs,
        ):
            send = functools.partial(theirs.send, timeout=WAIT_S, idempotent=True)
            calls: dict[str, Call] = {
                "entities": lambda key: ours.entity(Counter, str(key), timeout=WAIT_S).add(),
                "by hand": lambda key: send(key=str(key), payload=uuid.uuid4().hex),
            }
            if url.startswith("postgres"):
                calls["as one statement"] = lambda k: send(
                    key=f"tuned{k}", payload=uuid.uuid4().hex
                )
            for call in calls.values():
                await each(KEYS, call)
            rates = {in_flight: dict.fromkeys(calls, 0.0) for in_flight in IN_FLIGHT}
            for in_flight, _, side in itertools.product(IN_FLIGHT, range(ROUNDS), calls):
                rate = await _rate(calls[side], in_flight, seconds / ROUNDS)
                rates[in_flight][side] += rate / ROUNDS
            return rates


async def _rate(call: Call, in_flight: int, seconds: float) -> float:
    numbers, begun = itertools.count(), time.monotonic()

    async def caller() -> None:
        await call(next(numbers) % KEYS)
        while time.monotonic() < begun + seconds:
            await call(next(numbers) % KEYS)

    await asyncio.gather(*(caller() for _ in range(in_flight)))
    return next(numbers) / (time.monotonic() - begun)
