"""The entities whose calls are counted: `python -m tests.bench.instructions.shop URL`."""

from __future__ import annotations

import dataclasses
import sys
from decimal import Decimal

import pydantic

import parti

ITEMS = 20


@dataclasses.dataclass
class Item:
    name: str
    price: Decimal
    quantity: int = 1
    gift: bool = False


class ModelItem(pydantic.BaseModel):
    name: str
    price: Decimal
    quantity: int = 1
    gift: bool = False


def _items(cls: type) -> dict:
    return {
        f"sku-{n}": cls(name=f"Article number {n}", price=Decimal(f"{n}.99")) for n in range(ITEMS)
    }


class Counter(parti.Entity):
    count: int = 0

    async def fill(self) -> None:
        self.count = 1_000

    async def change(self) -> int:
        self.count += 1
        return self.count

    async def change_and_tell(self) -> int:
        self.tell(Counter.change, f"to-{self.key}")
        return await self.change()

    async def change_and_remind(self) -> int:
        self.remind(Counter.change, after=0)
        return await self.change()

    @parti.shared
    async def read(self) -> int:
        return self.count


class Cart(parti.Entity):
    customer: str = ""
    items: dict[str, Item] = {}

    async def fill(self) -> None:
        self.customer, self.items = "ada@example.com", _items(Item)

    async def change(self) -> int:
        self.items["sku-7"].quantity += 1
        return len(self.items)

    @parti.shared
    async def read(self) -> int:
        return sum(item.quantity for item in self.items.values())


class ModelCart(parti.Entity):
    customer: str = ""
    items: dict[str, ModelItem] = {}

    async def fill(self) -> None:
        self.customer, self.items = "ada@example.com", _items(ModelItem)

    async def change(self) -> int:
        self.items["sku-7"].quantity += 1
        return len(self.items)

    @parti.shared
    async def read(self) -> int:
        return sum(item.quantity for item in self.items.values())


KINDS = {kind.__name__: kind for kind in (Counter, Cart, ModelCart)}

if __name__ == "__main__":
    parti.EntityWorker(*KINDS.values(), store=sys.argv[1], blocked_after=None).run_forever()
