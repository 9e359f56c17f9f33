"""An application with generic annotations, which runs unchanged with release 0.8 and today."""
# ruff: noqa: RUF012 - each entity gets its own copy of a default

import sys
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, TypeVar

import pydantic
from typing_extensions import TypeAliasType

import parti
from parti_common.version import VERSION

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

    async def release(self) -> str:
        return VERSION

    @parti.shared
    async def read(self) -> tuple[list[U], ById[U], Pages[U], list[U]]:
        return self.rows, self.by_id, self.pages, await self.history.read(0)


class Shop(Table[Order]):
    pass


if __name__ == "__main__":
    from tests.process.upgrades import generic_app  # callers know the classes under this name

    parti.EntityWorker(generic_app.Shop, store=sys.argv[1]).run_forever()
