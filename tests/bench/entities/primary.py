"""Measures how many turns one PostgreSQL primary saves for each second of its CPU time.

The stores commit directly, without workers, so that the database does most of the work.
"""

import asyncio
import itertools
import os
import time
from typing import Final

from parti.entities.stores import Fence, Saved, Store, Write, store_at
from tests.bench.usage import cpu_with_ended_s, descendants
from tests.support.postgres import Postgres

STORES: Final = (10, 90)
TURNS_PER_COMMIT: Final = (1, 8, 64)
PARTITIONS_PER_STORE: Final = 16
KEYS_PER_STORE: Final = 256
STATE_BYTES: Final = 200
RECEIPT_BYTES: Final = 50
CONNECTIONS: Final = (
    "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'"
)


class Owner:
    """A store with its partitions. Each turn changes an entity and saves a receipt."""

    def __init__(self, store: Store, number: int, owners: int) -> None:
        first, modulus = number * PARTITIONS_PER_STORE, owners * PARTITIONS_PER_STORE
        partitions = range(first, first + PARTITIONS_PER_STORE)
        self.store = store
        self.fences = [Fence(modulus, partition, 1, partition << 32) for partition in partitions]
        self._keys = itertools.cycle(range(KEYS_PER_STORE))

    async def commit(self, turns: int) -> None:
        writes: dict[int, Write] = {}
        for key in itertools.islice(self._keys, turns):
            at = key % PARTITIONS_PER_STORE
            write = writes.setdefault(at, Write(self.fences[at]))
            name = ("Counter", f"{write.fence.partition}/{key}")
            write.states[name] = Saved(1, os.urandom(STATE_BYTES))
            write.receipts += os.urandom(RECEIPT_BYTES)
        saved = await self.store.commit([*writes.values()])
        assert saved == {write.fence.token for write in writes.values()}
        for at, write in writes.items():
            self.fences[at] = write.fence._replace(token=write.fence.token + 1)

    async def commit_until(self, turns: int, end_s: float) -> int:
        """Commit without a pause, and return the number of saved turns."""
        total = 0
        while time.monotonic() < end_s:
            await self.commit(turns)
            total += turns
        return total


async def ceiling(postgres: Postgres, seconds: float) -> str:
    return "\n".join(
        [line for count in STORES for line in await _measure(postgres, count, seconds)]
    )


async def _measure(postgres: Postgres, count: int, seconds: float) -> list[str]:
    url, lines = postgres.fresh_url(), []
    owners = [Owner(store_at(url), number, count) for number in range(count)]
    for owner in owners:
        await owner.store.take("bench", owner.fences)
        for _ in range(8):  # creates the rows, and lets the connection cache its plans
            await owner.commit(KEYS_PER_STORE // 8)
    for turns in TURNS_PER_COMMIT:
        cpu_s, began_s = server_cpu_s(postgres), time.monotonic()
        totals = await asyncio.gather(*(x.commit_until(turns, began_s + seconds) for x in owners))
        await owners[0].store.prune(1)  # deleting receipts is part of a turn's cost
        cpu_s, wall_s = server_cpu_s(postgres) - cpu_s, time.monotonic() - began_s
        lines.append(
            f"{count} stores, {turns} turns in a commit: {sum(totals) / cpu_s:,.0f} turns/s for "
            f"each core ({sum(totals) / wall_s:,.0f}/s on {cpu_s / wall_s:.2f} cores); "
            f"{postgres.sql(CONNECTIONS)} connections; "
            f"the slowest store had {min(totals) * count / sum(totals):.0%} of the mean"
        )
    for owner in owners:
        await owner.store.close()
    return lines


def server_cpu_s(postgres: Postgres) -> float:
    """Return the CPU time of the server's processes, including those that have ended."""
    server = (postgres.folder / "data" / "postmaster.pid").read_text().split()[0]
    return cpu_with_ended_s([int(server), *descendants(int(server))])
