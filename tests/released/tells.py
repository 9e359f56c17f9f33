"""Blocked tells and kept call ids: `python -m tests.released.tells URL`."""

from __future__ import annotations

import asyncio
import dataclasses
import sys

import parti
from parti.entities.testing import Sandbox
from tests.released.shop import NOW

SENDERS = "abc"
LETTERS = 5


class Box(parti.Entity):
    sent: int = 0
    got: dict[str, list[int]] = dataclasses.field(default_factory=dict)

    async def send(self, count: int) -> int:
        for number in range(self.sent, self.sent + count):
            self.tell(Box.receive, "all", self.key, number)
        self.sent += count
        return self.sent

    async def receive(self, sender: str, number: int) -> None:
        if number == 1 and self.attempt == 1:
            raise parti.RetryAfter(7_200)
        self.got.setdefault(sender, []).append(number)

    @parti.shared
    async def read(self) -> dict[str, list[int]]:
        return self.got


async def write(url: str) -> None:
    """Leave each sender's second tell pausing, the later ones parked, and no receipt."""
    async with Sandbox(Box, store=url, now=NOW) as box:
        for key in SENDERS:
            await box.entity(Box, key, call_id="first").send(LETTERS - 1)
            await box.move(key)
            await box.entity(Box, key).send(1)
        await box.run_for(600)


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
