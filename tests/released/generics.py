"""Entities with generic annotations: `python -m tests.released.generics URL` stores them."""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

import asyncio
import sys
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, TypeVar
from zoneinfo import ZoneInfo

import pydantic
from typing_extensions import TypeAliasType

import parti
from parti.entities.testing import Sandbox

T, U = TypeVar("T"), TypeVar("U")


@dataclass
class Order:
    rebate: int
    at: datetime


class Page(pydantic.BaseModel, Generic[T]):
    items: list[T]


ById = TypeAliasType("ById", dict[str, T], type_params=(T,))
Pages = TypeAliasType("Pages", list[Page[U]], type_params=(U,))


class Table(parti.Entity, Generic[U]):
    rows: list[U] = []
    by_id: ById[U] = {}
    pages: Pages[U] = []
    history: parti.Log[U]

    async def put(self, row: U, page: Page[U]) -> U:
        self.rows.append(row)
        self.by_id[str(self.history.append(row))] = row
        self.pages.append(page)
        return row

    @parti.shared
    async def read(self) -> tuple[list[U], ById[U], Pages[U], list[U]]:
        return self.rows, self.by_id, self.pages, await self.history.read(0)


class Shop(Table[Order]):
    pass


ORDERS = [Order(n, datetime(2027, 3, 1, tzinfo=ZoneInfo("Europe/Berlin"))) for n in range(3)]


async def write(url: str) -> None:
    async with Sandbox(Shop, store=url) as box:
        for order in ORDERS[:-1]:
            await box.entity(Shop, "a").put(order, Page[Order](items=[order]))


if __name__ == "__main__":
    from tests.released import generics  # readers know the classes under this name

    asyncio.run(generics.write(sys.argv[1]))
