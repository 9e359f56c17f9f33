"""The entities in Python, and their worker. The programs in TypeScript and Go have `Book` too."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

import pydantic

import parti


@dataclass
class Record:
    id: int
    name: str
    price: float
    paid: bool
    note: str | None
    tags: list[str]
    at: datetime


@dataclass
class Refund(Record):
    reason: str = "late"


class Model(pydantic.BaseModel):
    id: int
    name: str
    price: float
    paid: bool
    note: str | None
    tags: list[str]
    at: datetime


class Book(parti.Entity):
    count: int = 0
    records: list[Record] = []
    entries: parti.Log[Record]

    async def add(self) -> int:
        self.count += 1
        return self.count

    async def fill(self, records: list[Record]) -> list[Record]:
        self.records = records
        return records

    async def multiply(self, times: int) -> None:
        self.records *= times

    async def touch(self) -> int:
        self.records[0].id += 1
        return len(self.records)

    async def append(self, records: list[Record]) -> int:
        self.entries.extend(records)
        return self.entries.end

    async def say(self, chunks: list[str]) -> AsyncIterator[str]:
        for chunk in chunks:
            yield chunk

    async def tell_all(self, texts: list[str]) -> None:
        for text in texts:
            self.tell(Book.note, f"{self.key}-to", (self.key, len(texts), text))

    async def remind_all(self, texts: list[str], apart_ms: int = 0) -> None:
        for number, text in enumerate(texts):
            note = self.key, len(texts), text
            self.remind(Book.note, note, after=number * apart_ms / 1000, name=str(number))

    async def note(self, note: tuple[str, int, str]) -> None:
        """Count a tell or a reminder. The last of them adds 1 to the entity KEY-done."""
        if await self.add() == note[1]:
            self.tell(Book.add, f"{note[0]}-done")

    @parti.shared
    async def read(self) -> list[Record]:
        return await self.entries.read(0)

    @parti.shared
    async def total(self) -> int:
        return self.count

    @parti.shared(fan_out=True)
    async def follow(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield self.count


class Zoned(Book):
    async def fill(self, records: list[Record]) -> list[Record]:
        records[-1].at = records[-1].at.astimezone(timezone(timedelta(hours=2)))
        return await super().fill(records)


class Refunds(Book):
    async def fill(self, records: list[Record]) -> list[Record]:
        return await super().fill([*records[:-1], Refund(**vars(records[-1]))])


class Untyped(parti.Entity):
    records: list[Any] = []

    async def fill(self, records: list[dict[str, Any]]) -> None:
        self.records = [*records[:-1], tuple(records[-1].values())]

    async def touch(self) -> int:
        self.records[0]["id"] += 1
        return len(self.records)


class Queue(parti.Entity):
    records: deque[Record] = deque()

    async def fill(self, records: list[Record]) -> None:
        self.records = deque(records)

    async def touch(self) -> int:
        self.records[0].id += 1
        return len(self.records)


class Models(parti.Entity):
    records: list[Model] = []

    async def fill(self, records: list[Model]) -> None:
        self.records = records

    async def touch(self) -> int:
        self.records[0].id += 1
        return len(self.records)


class Account(parti.Entity):
    name: str = ""
    price: float = 0
    last: Record | None = None
    entries: parti.Log[Record]

    async def book(self, records: list[Record]) -> None:
        self.last = records[-1]
        self.name, self.price = self.last.name, self.last.price
        self.entries.extend(records)


if __name__ == "__main__":
    kinds = Book, Zoned, Refunds, Untyped, Queue, Models
    parti.EntityWorker(*kinds, store=sys.argv[1], blocked_after=None).run_forever()
