"""The second version. Workers of the first refuse its calls of `is_last` until they are updated."""

import asyncio
import sys
from dataclasses import dataclass

import till_v1

import parti


@dataclass
class Order:
    discount: int = 0


class ClosedError(parti.EntityError):
    pass


class Till(parti.Entity, previous=till_v1.Till):
    version = 2
    last: Order | None = None

    async def add(self, order: Order) -> None:
        self.last = order

    @parti.shared
    async def is_last(self, order: Order) -> bool:
        return self.last == order

    @parti.shared
    async def act(self, how: str, other: str) -> None:
        def add(timeout):
            return self.entity(Till, other, timeout=timeout).is_last(Order(1))

        if how == "call":
            await add(0.3)
        elif how == "time out":
            await asyncio.wait_for(add(60), 0.1)
        elif how == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(add(0.3))
        elif how == "wrap":
            try:
                await add(0.3)
            except parti.PartiError:
                raise RuntimeError("no order") from None
        elif how == "decline":
            raise ClosedError
        else:
            raise ValueError("a bug")


@parti.converts(Till)
def order(old: till_v1.Order, new: Order) -> None:
    new.discount = old.rebate


if __name__ == "__main__":
    parti.EntityWorker(Till, store=sys.argv[1]).run_forever()
