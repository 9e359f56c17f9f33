"""The tickets example with the mistake that the guide warns of: a call in place of a tell."""

import asyncio
import os

import parti
from examples.tickets import tickets
from examples.tickets.tickets import Account, Show


class Order(tickets.Order, name="Order"):
    async def begin(self, buyer: str, show: str, seats: list[int]) -> None:
        self._begin(buyer, show, seats)

    @parti.shared
    async def place(self, buyer: str, show: str, seats: list[int]) -> None:
        if self.status == "new":
            await self.entity(Order, self.key).begin(buyer, show, seats)
            await asyncio.sleep(0.3)  # a check for fraud; without it, a sale loses only few orders
            await self.entity(Show, show).hold(self.key, seats)


if __name__ == "__main__":
    parti.EntityWorker(Show, Account, Order, store=os.environ["STORE"]).run_forever()
