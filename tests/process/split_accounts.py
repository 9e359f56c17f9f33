"""Numbered messages per key, senders that retry unknown outcomes, and a fenced database.

The database does not check the numbers: it stores whatever passes the fence. Workers detect
duplicates from the state loaded in `on_assigned`, so a write by a former owner shows up as a
duplicate effect.
"""

import asyncio
import contextlib
import sqlite3
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from typing import Any

import parti
from tests.support.waiting import eventually

KEYS = 48
IN_FLIGHT = 3  # per key
PAUSE_S = 0.25
END_S = 90.0

_TABLES = """CREATE TABLE fences (partition PRIMARY KEY, epoch);
CREATE TABLE effects (key, number);
CREATE INDEX of_key ON effects (key, number)"""
_RAISE = """INSERT INTO fences VALUES (?, ?)
ON CONFLICT (partition) DO UPDATE SET epoch = max(epoch, excluded.epoch)"""
_WRITE = "INSERT INTO effects SELECT ?, ? FROM fences WHERE partition = ? AND epoch = ?"


class Accounts:
    def __init__(self) -> None:
        self.acknowledged = {f"account-{number}": 0 for number in range(KEYS)}
        self.counts = Counter[str]()
        self._holders: dict[str, str] = {}  # the member that last loaded each key
        self._enough = False
        self._database = sqlite3.connect(":memory:", isolation_level=None)
        self._database.executescript(_TABLES)

    def close(self) -> None:
        self._database.close()

    async def answer(self, member: str, verb: str, *values: Any) -> object:
        """Handle a worker's "write", or its "take_over" of a partition and its ancestors."""
        if verb == "write":
            stored = self._database.execute(_WRITE, values).rowcount
            self.counts["effects" if stored else "fenced"] += 1
            return stored
        partition, count, fences = values
        self._database.executemany(_RAISE, fences)
        keys = [key for key in self.acknowledged if parti.partition_of(key, count) == partition]
        self._holders |= dict.fromkeys(keys, member)
        return {key: max(self._effects(key), default=0) for key in keys}

    async def taken_from(self, member: str) -> None:
        await eventually(lambda: member not in self._holders.values(), f"{member} holds no key")

    @contextlib.asynccontextmanager
    async def sending(self, addresses: Sequence[str]) -> AsyncIterator[None]:
        """Send while the block runs, then assert that each key has every effect once, in order."""
        async with contextlib.AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(parti.Client(one, retry=False)) for one in addresses
            ]
            for client in clients:
                await client.ready()
            async with asyncio.timeout(None) as deadline, asyncio.TaskGroup() as senders:
                for number, key in enumerate(self.acknowledged):
                    senders.create_task(self._count_up(clients[number % len(clients)], key))
                yield
                self._enough = True
                deadline.reschedule(asyncio.get_running_loop().time() + END_S)
        for key, last in self.acknowledged.items():
            assert self._effects(key) == [*range(1, last + 1)], (key, last, self._effects(key))

    def _effects(self, key: str) -> list[int]:
        query = "SELECT number FROM effects WHERE key = ? ORDER BY rowid"
        return [number for (number,) in self._database.execute(query, (key,))]

    async def _count_up(self, client: parti.Client, key: str) -> None:
        while not self._enough:
            last = self.acknowledged[key]
            left = [*range(last + 1, last + 1 + IN_FLIGHT)]
            while left:
                done = await asyncio.gather(*(self._send(client, key, number) for number in left))
                left = [number for number, is_done in zip(left, done, strict=True) if not is_done]
                self.counts["repeated"] += len(left)
                await asyncio.sleep(PAUSE_S)
            self.acknowledged[key] += IN_FLIGHT

    async def _send(self, client: parti.Client, key: str, number: int) -> bool:
        try:
            await client.send(key=key, headers={"number": str(number)})
        except parti.PartiError as error:
            self.counts["unknown"] += isinstance(error, parti.UnknownOutcome)
            return False
        return True
