"""A test entity with a log, whose plain field `total` always equals the sum of its kept entries."""

from __future__ import annotations

from collections.abc import AsyncIterator

import parti
from parti.entities.stores import Store
from tests.parti.entities.kinds import GATES


class Ledger(parti.Entity):
    total: int = 0
    amounts: parti.Log[int]

    async def add(self, *amounts: int) -> int:
        self.total += sum(amounts)
        self.amounts.extend(amounts)
        return self.amounts.end

    async def note(self) -> int:
        """Append without changing a plain field."""
        return self.amounts.append(0)

    async def add_then(self, amount: int, then: str) -> None:
        await self.add(amount)
        if then == "error":
            raise parti.EntityError("declared")
        if then == "bug":
            raise KeyError(then)
        await GATES[then].pass_through()

    async def add_next(self) -> int:
        """Append one more than the last entry, which must be read from the database."""
        await self.add(sum(await self.amounts.read(-1)) + 1)
        return self.total

    async def drop(self, position: int, *amounts: int) -> None:
        await self.add(*amounts)
        first = self.amounts.first
        self.total -= sum(await self.amounts.read(first, max(0, position - first)))
        self.amounts.drop_before(position)

    async def erase(self, *amounts: int) -> list[int]:
        self.amounts.append(-1)
        self.delete_state()
        await self.add(*amounts)
        return await self.amounts.read(0)

    async def peek(self, start: int, limit: int | None, *amounts: int) -> list[int]:
        await self.add(*amounts)
        return await self.amounts.read(start, limit)

    @parti.shared
    async def page(self, start: int = 0, limit: int | None = None) -> list[int]:
        return await self.amounts.read(start, limit)

    @parti.shared
    async def audit(self, gate: str = "") -> tuple[int, int, list[int]]:
        if gate:
            await GATES[gate].pass_through()
        return self.total, self.amounts.first, await self.amounts.read(self.amounts.first)

    @parti.shared
    async def ends(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield self.amounts.end


async def entry_rows(store: Store) -> int:
    return len(await store.keys("~entry", limit=1 << 30))
