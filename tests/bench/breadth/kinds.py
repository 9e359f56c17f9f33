"""The entities in Python, and their worker. The programs in TypeScript and Go have `Book` too."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass, make_dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal, get_type_hints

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


@dataclass
class Remark:
    text: str


def _like_record(name: str, *, slots: bool = False, **hints: Any) -> type:
    """Return a variant of `Record`. A subclass would also change the cost of `Record` itself."""
    fields = (get_type_hints(Record) | hints).items()
    return make_dataclass(name, fields, slots=slots, module=__name__)


Item = _like_record("Item")
Checked = _like_record("Checked", price=pydantic.PositiveFloat)
Slotted = _like_record("Slotted", slots=True)
Noted = _like_record("Noted", note=Literal["order", "Zoë"] | None)


@dataclass
class WithDefaults:
    id: int
    name: str
    price: float
    at: datetime
    tags: list[str]
    paid: bool = False
    note: str | None = None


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
    by_key: parti.Map[str, Record]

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

    async def store(self, records: list[Record]) -> int:
        for number, record in enumerate(records):
            self.by_key[str(number)] = record
        return len(records)

    async def store_next(self, record: Record) -> int:
        self.by_key[str(await self.add())] = record
        return len(await self.by_key.page(limit=1))

    async def edit(self, keys: list[str]) -> int:
        found = await self.by_key.get_many(keys)
        for record in found.values():
            record.id += 1
        return len(found)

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
    async def look_up(self, keys: list[str]) -> list[Record]:
        found = await self.by_key.get_many(keys)
        return [found[key] for key in keys]

    @parti.shared
    async def page(self) -> list[Record]:
        return [*(await self.by_key.page(limit=1_000)).values()]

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


def list_of(name: str, record: type, **options: Any) -> type[parti.Entity]:
    """Return a kind that has only a list of records."""

    async def fill(self, records):
        self.records = records

    async def touch(self) -> int:
        self.records[0].id += 1
        return len(self.records)

    fill.__annotations__ = {"records": list[record], "return": None}
    body = {"__annotations__": {"records": list[record]}, "__module__": record.__module__}
    body |= {"records": [], "fill": fill, "touch": touch, "version": 1 + len(options)}
    return type(name, (parti.Entity,), body, **options)


Shelf = list_of("Shelf", Item)
LISTS = [list_of(f"{x.__name__}List", x) for x in (Model, Checked, Slotted, Noted)]


class Inbox(parti.Entity):
    async def plain(self, records: list[Record]) -> int:
        return len(records)

    async def union(self, records: list[Record | Remark]) -> int:
        return len(records)

    async def defaults(self, records: list[WithDefaults]) -> int:
        return len(records)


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
    kinds = Book, Zoned, Refunds, Untyped, Queue, *LISTS
    parti.EntityWorker(*kinds, store=sys.argv[1], blocked_after=None).run_forever()
