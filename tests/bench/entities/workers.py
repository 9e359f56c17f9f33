"""The applications that are measured: entities, and the same counter written by hand.

python -m tests.bench.entities.workers entities|by-hand URL
"""

from __future__ import annotations

import asyncio
import sqlite3
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal

import asyncpg
import uvloop

import parti

FIRST_DUE = datetime(2030, 1, 1, tzinfo=UTC)


class Tally(parti.Entity):
    count: int = 0
    total: int = 0

    async def note(self, serial: int) -> None:
        self.count += 1
        self.total += serial

    async def tell_each(self, entities: int, count: int) -> None:
        """Send `count` tells to each entity, and one more that it passes on to the key "done"."""
        for key in map(str, range(entities)):
            for serial in range(count):
                self.tell(Tally.note, key, serial)
            self.tell(Tally.report, key)

    async def report(self) -> None:
        self.tell(Tally.note, "done", 0)

    @parti.shared
    async def read(self) -> tuple[int, int]:
        return self.count, self.total


class Counter(parti.Entity):
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count

    async def add_and_tell(self, serial: int) -> int:
        self.tell(Tally.note, "all", serial)
        return await self.add()


class Account(parti.Entity):
    owed: Decimal = Decimal(0)
    due: datetime = FIRST_DUE
    email: str = "new@example.com"
    note: str = "x" * 120

    async def add(self) -> None:
        self.owed += Decimal("0.01")

    async def close(self) -> None:
        self.delete_state()


class Stock(parti.Entity):
    count: int = 0
    items: dict[str, int] = {}

    async def fill(self, articles: int) -> None:
        self.items = {f"article-{number:06}": 1 for number in range(articles)}

    async def add(self) -> int:
        self.count += 1
        return self.count


class Alarm(parti.Entity):
    late_s: list[float] = []

    async def set(self, at_s: float, count: int = 1) -> None:
        for number in range(count):
            due_s = at_s + number
            self.remind(Alarm.ring, due_s, after=due_s - time.time(), name=str(number))

    async def ring(self, due_s: float) -> None:
        self.late_s.append(time.time() - due_s)

    @parti.shared
    async def read(self) -> list[float]:
        return self.late_s


class Basket(parti.Entity):
    items: dict[str, int] = {}

    async def fill(self) -> None:
        self.items = {f"article-{number}": 1 for number in range(5)}

    @parti.shared
    async def total(self) -> int:
        return sum(self.items.values())


# The handwritten counter of docs/build/fencing.md: fence, id and effect in one transaction.
# Keys that begin with "tuned" do the same in a single statement.
TABLES = """
CREATE TABLE IF NOT EXISTS fences (partition INTEGER PRIMARY KEY, epoch BIGINT NOT NULL);
CREATE TABLE IF NOT EXISTS seen (id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS counts (key TEXT PRIMARY KEY, count BIGINT NOT NULL);
"""
FENCE = """INSERT INTO fences VALUES ($1, $2) ON CONFLICT (partition)
DO UPDATE SET epoch = excluded.epoch WHERE fences.epoch <= excluded.epoch"""
ADD = "ON CONFLICT (key) DO UPDATE SET count = counts.count + 1 RETURNING count"
ONE_STATEMENT = f"""WITH fence AS ({FENCE} RETURNING 1),
fresh AS (INSERT INTO seen SELECT $3 FROM fence ON CONFLICT DO NOTHING RETURNING 1)
INSERT INTO counts SELECT $4, 1 FROM fresh {ADD}"""

SEEN = "INSERT INTO seen VALUES ($1) ON CONFLICT DO NOTHING"

Add = Callable[[int, int, str, str], Awaitable[int]]


async def on_postgres(url: str) -> Add:
    async def no_reset(_: object) -> None:
        """Skip the pool's default reset, which costs each message a second round trip."""

    pool = await asyncpg.create_pool(url, min_size=8, max_size=8, reset=no_reset)
    await pool.execute(f"SELECT pg_advisory_xact_lock(1); {TABLES}")

    async def add(partition: int, epoch: int, name: str, key: str) -> int:
        if key.startswith("tuned"):
            return int(await pool.fetchval(ONE_STATEMENT, partition, epoch, name, key))
        async with pool.acquire() as link, link.transaction():
            assert await link.execute(FENCE, partition, epoch) == "INSERT 0 1"
            await link.execute(SEEN, name)
            return int(await link.fetchval(f"INSERT INTO counts VALUES ($1, 1) {ADD}", key))

    return add


def on_sqlite(path: str) -> Add:
    database = sqlite3.connect(path, timeout=100, isolation_level=None, check_same_thread=False)
    database.executescript(f"PRAGMA synchronous = FULL; {TABLES}")
    thread, fence = ThreadPoolExecutor(1), FENCE.replace("$1, $2", "?, ?")

    def add(partition: int, epoch: int, name: str, key: str) -> int:
        database.execute("BEGIN IMMEDIATE")
        with database:
            assert database.execute(fence, (partition, epoch)).rowcount
            database.execute(SEEN.replace("$1", "?"), (name,))
            ((count,),) = database.execute(f"INSERT INTO counts VALUES (?, 1) {ADD}", (key,))
        return int(count)

    return lambda *values: asyncio.wrap_future(thread.submit(add, *values))


async def by_hand(url: str) -> None:
    path = url.removeprefix("sqlite:///")
    add = await on_postgres(url) if path == url else on_sqlite(path)

    async def handle(got: parti.Message) -> str:
        return str(await add(got.partition, got.epoch, got.payload.decode(), got.key.decode()))

    await parti.Worker(handle, concurrency="key").run()


if __name__ == "__main__":
    if sys.argv[1] == "by-hand":
        uvloop.run(by_hand(sys.argv[2]))
    else:
        kinds = (Counter, Tally, Alarm, Basket, Stock, Account)
        parti.EntityWorker(*kinds, store=sys.argv[2]).run_forever()
