"""Calls a second with one durable write each: entities beside a handler that writes by hand."""

from __future__ import annotations

import asyncio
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
from tests.postgres import Postgres

IN_FLIGHT: Final = (1, 64, 512)
KEYS: Final = 1_024
ROUNDS: Final = 3  # the two take turns, so that other work on the machine meets both

Call = Callable[[int], Awaitable[object]]


async def beside_by_hand(postgres: Postgres, seconds: float, members: int = 3) -> str:
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        with closing(sqlite3.connect(f"{folder}/both.db")) as database:
            database.execute("PRAGMA journal_mode = WAL")
        urls = {"SQLite": f"sqlite:///{folder}/both.db", "PostgreSQL": postgres.fresh_url()}
        return "\n".join(
            [
                f"{name}, {in_flight} in flight: entities {ours:,.0f}/s, by hand {theirs:,.0f}/s: "
                f"{ours / theirs:.1f}x"
                for name, url in urls.items()
                for in_flight, (ours, theirs) in (await _compare(url, seconds, members)).items()
            ]
        )


async def _compare(url: str, seconds: float, members: int) -> dict[int, list[float]]:
    with cluster_on(url, "entities", members) as one, cluster_on(url, "by-hand", members) as other:
        async with (
            parti.Client(one.addresses("m1").app) as ours,
            parti.Client(other.addresses("m1").app) as theirs,
        ):
            calls: list[Call] = [
                lambda key: ours.entity(Counter, str(key), timeout=WAIT_S).add(),
                lambda key: theirs.send(
                    key=str(key), payload=uuid.uuid4().hex, timeout=WAIT_S, idempotent=True
                ),
            ]
            for call in calls:
                await each(KEYS, call)
            rates = {in_flight: [0.0, 0.0] for in_flight in IN_FLIGHT}
            for in_flight, _, side in itertools.product(IN_FLIGHT, range(ROUNDS), (0, 1)):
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
