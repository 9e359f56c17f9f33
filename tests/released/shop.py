"""Entities that a release stores and today's code reads: `python -m tests.released.shop URL`."""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

from __future__ import annotations

import asyncio
import enum
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import parti
from parti.entities.testing import Sandbox

NOW = datetime(2026, 1, 1, tzinfo=UTC)
KEYS = ["alice", "zoë", *map(str, range(6))]


class Status(enum.Enum):
    OPEN = "open"
    PAID = "paid"


@dataclass
class Line:
    price: Decimal
    tags: set[str]
    status: Status
    at: datetime
    day: date
    id: UUID
    photo: bytes | None


LINE = Line(Decimal("1.10"), {"a", "ü"}, Status.PAID, NOW, NOW.date(), UUID(int=7), b"\0\xff")


class Ledger(parti.Entity):
    lines: list[Line] = []

    async def book(self, line: Line) -> None:
        self.lines.append(line)

    @parti.shared
    async def read(self) -> list[Line]:
        return self.lines


class Order(parti.Entity, name="order"):
    lines: dict[int, Line] = {}
    events: list[str] = []

    async def add(self, line: Line) -> tuple[int, Line]:
        self.lines[len(self.lines)] = line
        self.tell(Ledger.book, "all", line)
        self.remind(Order.note, "once", after=timedelta(hours=1), name="once")
        self.remind(Order.note, "daily", every=timedelta(days=1))
        return len(self.lines), line

    async def note(self, event: str) -> None:
        self.events.append(event)

    @parti.shared
    async def read(self) -> tuple[dict[int, Line], list[str]]:
        return self.lines, self.events


async def write(url: str) -> None:
    """Store states, receipts, reminders, and tells that wait because no worker has `Ledger`."""
    async with Sandbox(Order, store=url, now=NOW) as box:
        for key in KEYS:
            await box.entity(Order, key, call_id="first").add(LINE)
        await box.advance()


if __name__ == "__main__":
    asyncio.run(write(sys.argv[1]))
