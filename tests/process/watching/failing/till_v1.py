"""The first version of an application whose second version calls entities with a new argument."""

import sys
from dataclasses import dataclass

import parti


@dataclass
class Order:
    rebate: int = 0


class Till(parti.Entity):
    last: Order | None = None

    async def add(self, order: Order) -> None:
        self.last = order

    @parti.shared
    async def is_last(self, order: Order) -> bool:
        return self.last == order


if __name__ == "__main__":
    parti.EntityWorker(Till, store=sys.argv[1]).run_forever()
