"""A shopping cart that empties itself a day after its last change."""

import os
from datetime import timedelta

import parti


class Cart(parti.Entity):
    items: dict[str, int] = {}

    async def add(self, item: str, count: int = 1) -> int:
        self.items[item] = self.items.get(item, 0) + count
        self.remind(Cart.expire, after=timedelta(hours=24))
        return sum(self.items.values())

    async def expire(self) -> None:
        self.items.clear()

    @parti.shared
    async def total(self) -> int:
        return sum(self.items.values())


if __name__ == "__main__":
    parti.EntityWorker(Cart, store=os.environ.get("STORE", "sqlite:///carts.db")).run_forever()
