"""An application whose `amounts` are a list under release 0.3, and a log since then."""

import sys

import parti

if hasattr(parti, "Log"):

    class Ledger(parti.Entity):
        amounts: parti.Log[int]

        async def add(self, amount: int) -> int:
            return self.amounts.append(amount) + 1

        async def drop(self, position: int) -> None:
            self.amounts.drop_before(position)

        async def erase(self) -> None:
            self.delete_state()

        @parti.shared
        async def read(self) -> list[int]:
            return await self.amounts.read(self.amounts.first)

else:

    class Ledger(parti.Entity):
        amounts: list[int] = []  # noqa: RUF012 - each entity gets a copy

        async def add(self, amount: int) -> int:
            self.amounts.append(amount)
            return len(self.amounts)

        async def erase(self) -> None:
            self.delete_state()


if __name__ == "__main__":
    parti.EntityWorker(Ledger, store=sys.argv[1]).run_forever()
