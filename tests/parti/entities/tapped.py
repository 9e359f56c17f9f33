"""A store wrapper that lets a test pause, fail and inspect the calls to a real store."""

from __future__ import annotations

import asyncio
import sqlite3
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import asyncpg

from parti.entities.stores import Store

Real = Callable[[], Awaitable[Any]]


class Gate:
    def __init__(self) -> None:
        self.reached, self.open = asyncio.Event(), asyncio.Event()

    async def pass_through(self) -> None:
        self.reached.set()
        await self.open.wait()


class Tapped:
    def __init__(self, real: Store) -> None:
        self.real = real
        self.calls: dict[str, list[Any]] = defaultdict(list)
        self.once: dict[str, Callable[[Real], Awaitable[Any]]] = {}  # replaces the next call
        self.away = False

    def __getattr__(self, name: str) -> Any:
        return self._tapped(name, lambda: self.real)

    def receipt_rows(self):
        rows = self.real.receipt_rows()
        reads = {name: self._tapped(name, lambda: rows) for name in ("moduli", "page", "read")}
        return SimpleNamespace(number_of=rows.number_of, **reads)

    def _tapped(self, name, owner):
        async def call(*args: Any, **kwargs: Any) -> Any:
            if self.away and name != "close":
                raise ConnectionError("the database is away")
            self.calls[name].append(args)
            instead = self.once.pop(name, lambda real: real())
            return await instead(lambda: getattr(owner(), name)(*args, **kwargs))

        return call

    def hold_call(self, name: str) -> Gate:
        gate = Gate()

        async def held(real: Real) -> Any:
            await gate.pass_through()
            return await real()

        self.once[name] = held
        return gate

    def hold_answer(self, name: str, *, lose: bool = False) -> Gate:
        gate = Gate()

        async def held(real: Real) -> Any:
            result = await real()
            await gate.pass_through()
            if lose:
                raise ConnectionError("the answer was lost")
            return result

        self.once[name] = held
        return gate


async def execute(url: str, statement: str) -> None:
    """Run SQL on a separate connection, as a database administrator would."""
    if url.startswith("sqlite"):

        def run() -> None:
            with closing(sqlite3.connect(url.removeprefix("sqlite:///"), timeout=60)) as database:
                database.executescript(statement)

        await asyncio.to_thread(run)
        return
    link = await asyncpg.connect(url)
    try:
        await link.execute(statement)
    finally:
        await link.close()


async def select(url: str, query: str) -> list[tuple[Any, ...]]:
    """Return the rows of a query, as any other program would get them."""
    if url.startswith("sqlite"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as database:
            return database.execute(query).fetchall()
    link = await asyncpg.connect(url)
    try:
        return [*map(tuple, await link.fetch(query))]
    finally:
        await link.close()
