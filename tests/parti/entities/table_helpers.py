"""A kind for query tables, and the commands that fill and inspect them."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from decimal import Decimal

import msgspec
from click.testing import CliRunner

import parti
from parti.entities.__main__ import main
from parti.entities.stores import Fence, Saved, Write
from tests.parti.entities.tapped import select

PAST = datetime(2020, 1, 1, tzinfo=UTC)


class Account(parti.Entity):
    history: parti.Log[str]
    owed: Decimal = Decimal(0)
    due: datetime | None = None

    async def bill(self, owed: int, due: datetime | None = None) -> None:
        self.owed, self.due = Decimal(owed), due
        self.history.append("billed")

    async def close(self) -> None:
        self.delete_state()


async def command(*arguments, exit_code=0):
    """Run `python -m parti.entities`; return its standard output, or its error."""
    result = await asyncio.to_thread(CliRunner().invoke, main, arguments)
    assert result.exit_code == exit_code, result.output
    return result.stderr if exit_code else result.stdout


async def printed(*arguments, exit_code=0):
    """Like `command`, but return both outputs together."""
    result = await asyncio.to_thread(CliRunner().invoke, main, arguments)
    assert result.exit_code == exit_code, result.output
    return result.output


async def save(store, states, kind="K"):
    """Commit states, each given as its data, as a dict, or as None for a deletion."""
    packed = {k: msgspec.msgpack.encode(x) if type(x) is dict else x for k, x in states.items()}
    rows = {(kind, key): data and Saved(1, data) for key, data in packed.items()}
    await store.take("c", [fence := Fence(1, 0, 1, 0)])
    assert await store.commit([Write(fence, rows)])


async def triggers(url):
    if url.startswith("sqlite"):
        return await select(url, "SELECT name FROM sqlite_master WHERE type = 'trigger'")
    return await select(url, "SELECT 1 FROM pg_trigger WHERE tgrelid = 'parti_entity'::regclass")
