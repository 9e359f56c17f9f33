"""The application of `cpu.py`: `python -m ... URL`."""

from __future__ import annotations

import sys
from typing import Generic, TypeVar

import parti
from tests.bench.entities.workers import Counter

K = TypeVar("K")
V = TypeVar("V")


class Ledger(parti.Entity, Generic[K, V]):
    rows: dict[K, V] = {}
    history: parti.Log[V]

    async def fill(self, rows: dict[K, V]) -> None:
        self.rows.update(rows)

    async def put(self, key: K, row: V) -> None:
        self.rows[key] = row
        self.history.append(row)

    @parti.shared
    async def get(self, key: K) -> V | None:
        return self.rows.get(key)


class Scores(Ledger[int, int]):
    pass


class Tenant(parti.Entity):
    orders: int = 0

    async def order(self) -> str:
        self.orders += 1
        return f"{self.orders:4000}"


if __name__ == "__main__":
    parti.EntityWorker(Counter, Scores, Tenant, store=sys.argv[1]).run_forever()
