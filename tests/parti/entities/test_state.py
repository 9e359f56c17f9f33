"""Fields: their types, their versions, and how long they stay in memory."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import pydantic
import pytest

import parti
from parti.entities.stores import store_at
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import Log
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until


class Address(pydantic.BaseModel):
    since: datetime


@dataclass
class Order:
    price: Decimal
    tags: set[int]
    limit: float
    address: Address | None


class Shop(parti.Entity):
    orders: list[Order] = parti.field(list)

    async def place(self, *orders: Order) -> list[Order]:
        self.orders += orders
        return self.orders


class Wider(Log, name="Log"):
    stars: int = 0

    async def star(self) -> int:
        self.stars += 1
        return self.stars


class Newer(parti.Entity, name="Log"):
    version = 2
    text: str = ""

    @classmethod
    def upgrade(cls, raw: dict[str, Any], version: int) -> dict[str, Any]:
        return {"text": "".join(raw["lines"])}

    async def add(self, line: str = "x") -> int:
        self.text += line
        return len(self.text)


class Unfit(Log, name="Log"):
    lines: int = 0


TASKS: list[asyncio.Task[Any]] = []


class Restless(parti.Entity):
    def __init__(self) -> None:
        self._timer = asyncio.create_task(asyncio.sleep(3600))
        self._calls = 0
        TASKS.append(self._timer)

    async def count(self) -> int:
        self._calls += 1
        return self._calls


async def test_typed_values_survive_a_restart() -> None:
    order = Order(Decimal("0.10"), {3, 1}, float("inf"), Address(since=datetime.now(UTC)))
    async with Sandbox(Shop) as box:
        await box.entity(Shop, "a").place(order)
        await box.restart()
        assert await box.entity(Shop, "a").place(order) == [order, order]
        assert await box.entity(Shop, "b").place() == []


@pytest.mark.slow
async def test_older_code_keeps_a_field_that_it_does_not_know(box: Sandbox) -> None:
    for count in (1, 2):
        await box.restart(Wider)
        assert await box.entity(Wider, "a").star() == count
        await box.restart(Log)
        assert await box.entity(Log, "a").add() == count


@pytest.mark.slow
async def test_delete_state_drops_unknown_fields_even_if_the_turn_writes_again(
    box: Sandbox,
) -> None:
    await box.restart(Wider)
    await box.entity(Wider, "a").star()
    await box.restart(Log)
    await box.entity(Log, "a").add("closed")
    await box.entity(Log, "a").erase("closed")
    await box.restart(Wider)
    assert await box.entity(Wider, "a").star() == 1


@pytest.mark.slow
async def test_older_code_waits_for_newer_code_to_serve_upgraded_state(box: Sandbox) -> None:
    await box.entity(Log, "a").add("abc")
    await box.restart(Newer)
    assert await box.entity(Newer, "a").add() == 4
    await box.restart(Log)
    call = asyncio.ensure_future(box.entity(Log, "a").add())
    await until(lambda: box.worker.entity_counts.busy)
    await box.restart(Newer)
    assert await call == 5


async def test_the_error_for_incompatible_state_names_the_remedy(box: Sandbox) -> None:
    await box.entity(Log, "a").add()
    await box.restart(Unfit)
    with pytest.raises(parti.HandlerFailed, match="define `upgrade`"):
        await box.entity(Unfit, "a").add()


async def test_deleted_and_only_read_entities_have_no_row(box: Sandbox, store: Tapped) -> None:
    log = box.entity(Log, "a")
    await log.add()
    await log.erase()
    assert await log.read() == await store.keys("Log") == []
    assert await log.add() == 1


async def test_least_recently_used_and_idle_entities_are_evicted() -> None:
    TASKS.clear()
    async with Sandbox(Restless, awake_max=2) as box:
        assert [await box.entity(Restless, key).count() for key in "abacab"] == [1, 1, 2, 1, 3, 1]
        await box.advance(300)
        assert box.worker.entity_counts.awake == 0
        await until(lambda: all(task.cancelled() for task in TASKS))


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        ({"__annotations__": {"count": int}}, "needs a default"),
        ({"__annotations__": {"count": int}, "count": None}, "not as annotated"),
        ({"__annotations__": {"version": int}, "version": 0}, "needs another name"),
        ({}, "two kinds are called Log"),
    ],
)
def test_a_wrong_class_is_refused_at_the_start(body: dict[str, Any], cause: str) -> None:
    with pytest.raises((TypeError, ValueError), match=cause):
        parti.EntityWorker(Log, type("Log", (parti.Entity,), body), store="sqlite:///unused.db")


@pytest.mark.parametrize(
    "given", [None, "", "mysql://me:secret@a", "sqlite://", "sqlite:///no/a", "sqlite:///a?b=1"]
)
def test_a_wrong_store_is_refused_without_its_password(given: Any) -> None:
    with pytest.raises((TypeError, ValueError)) as raised:
        parti.EntityWorker(Log, store=given)
    assert "secret" not in str(raised.value)


async def test_a_password_that_breaks_the_url_is_not_quoted() -> None:
    with pytest.raises(ValueError, match="percent-encode") as raised:
        await store_at("postgresql://localhost:secret/x@localhost/shop").keys("Log")
    assert "secret" not in str(raised.value)


@pytest.mark.slow
def test_entities_need_no_database_until_one_is_named() -> None:
    code = (
        "import sys; sys.modules.update(sqlite3=None, asyncpg=None); import parti;"
        "assert 'parti.entities' not in sys.modules; parti.EntityWorker(store='postgres://')"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False)
    assert done.stderr.endswith(b"pip install 'parti[postgres]'\n")
