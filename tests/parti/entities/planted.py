"""Input for type checkers, never run. They must report exactly the marked lines."""

from typing import assert_type

import parti
from examples.cart.cart import Cart


class Shop(parti.Entity):
    names: list[str] = parti.field(list)

    async def close(self, hour: int, why: str = "") -> None:
        self.tell(Cart.add, "alice", "apple", count=2)
        self.tell(Cart.add, "alice", 2)  # mistake
        self.remind(Shop.close, 18, after=5)
        self.remind(Shop.close, 18, "late", every=5)
        self.remind(Shop.close, "six", after=5)  # mistake
        self.remind(Cart.expire, after=5)  # mistake


async def use(client: parti.Client) -> str:
    cart = client.entity(Cart, "alice")
    assert_type(await cart.add("apple", 2), int)
    assert_type(await cart.total(), int)
    await cart.add("apple", "two")  # mistake
    await cart.ad("apple")  # mistake
    cart.add("apple")  # mistake
    return await cart.total()  # mistake
