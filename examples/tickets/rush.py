"""Thirty buyers compete for the ten seats of a show."""

import asyncio
from collections import Counter

import parti
from examples.tickets.tickets import Account, Order, Show


async def buy(client: parti.Client, buyer: str, seat: int) -> str:
    await client.entity(Account, buyer).deposit(100)
    order = client.entity(Order, f"premiere for {buyer}")
    await order.place(buyer, "premiere", [seat])
    return [status async for status in order.follow()][-1]


async def main() -> None:
    async with parti.Client() as client, asyncio.timeout(60):
        show = client.entity(Show, "premiere")
        await show.announce(seats=10, price=25)
        ends = await asyncio.gather(*(buy(client, f"fan {n}", n % 10 + 1) for n in range(30)))
        for status, count in sorted(Counter(ends).items()):
            print(f"{status}: {count} orders")
        print("sold:", *sorted((await show.seating()).sold))


if __name__ == "__main__":
    asyncio.run(main())
