"""Logs that a release stores, and today's code reads.

`python -m tests.released.chat URL` stores them.
The entries include a union of records, which early releases saved without a table of members.
"""

from __future__ import annotations

import asyncio
import sys
from dataclasses import dataclass
from typing import Any

import parti
from parti.entities.testing import Sandbox
from tests.released.shop import KEYS, LINE, NOW, Line


@dataclass
class Remark:
    text: str
    attached: Any = None


# The tuple does not survive plain MessagePack under `Any`, so its entry is saved in the exact form.
ENTRIES = [Remark("dropped"), LINE, Remark("é"), Remark("exact", (1, LINE.price))]


class Chat(parti.Entity):
    entries: parti.Log[Line | Remark]

    async def add(self, entry: Line | Remark) -> int:
        self.entries.append(entry)
        return self.entries.end

    async def drop_first(self) -> None:
        self.entries.drop_before(self.entries.first + 1)

    async def read(self) -> tuple[int, list[Line | Remark]]:
        return self.entries.first, await self.entries.read(self.entries.first)


async def write(url: str) -> None:
    """Store logs whose first entry was dropped."""
    async with Sandbox(Chat, store=url, now=NOW) as box:
        for key in KEYS:
            for entry in ENTRIES:
                await box.entity(Chat, key).add(entry)
            await box.entity(Chat, key).drop_first()


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
