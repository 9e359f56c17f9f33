"""Maps that a release stores, and today's code reads.

`python -m tests.released.meters URL` stores them.
"""

import asyncio
import sys

import parti
from parti.entities.testing import Sandbox
from tests.released.chat import ENTRIES, Remark
from tests.released.shop import KEYS, LINE, NOW, Line

ASSIGNED = dict(zip(["a", "a/b", "é", "\U0001f600"], ENTRIES, strict=True))
MOVED = {"line": LINE, "remark": Remark("plain")}


class DictMeter(parti.Entity, name="Meter"):
    entries: dict[str, Line | Remark] = parti.field(dict)

    async def fill(self) -> None:
        self.entries = {**MOVED}


class Meter(parti.Entity):
    entries: parti.Map[str, Line | Remark]
    cleared: parti.Map[str, int]

    async def fill(self) -> None:
        for key, value in ASSIGNED.items():
            self.entries[key] = value
        self.cleared["old"] = 1

    async def start_over(self) -> None:
        self.cleared.clear()
        self.cleared["new"] = 2

    async def read(self) -> tuple[dict[str, Line | Remark], int, dict[str, int]]:
        return await self.entries.page(), await self.entries.count(), await self.cleared.page()


async def write(url: str) -> None:
    """Store entries that were items of a dict, assigned ones, and some that await deletion."""
    async with Sandbox(DictMeter, store=url, now=NOW) as box:
        for key in KEYS:
            await box.entity(DictMeter, key).fill()
        await box.restart(Meter)
        for key in KEYS:
            await box.entity(Meter, key).fill()
            await box.entity(Meter, key).start_over()


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
