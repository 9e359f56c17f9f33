"""An owner that is frozen while it writes to PostgreSQL, and a database that does not answer."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from parti.entities.stores import Fence, Saved, Write, store_at
from tests.support.postgres import Postgres
from tests.support.waiting import until

pytestmark = pytest.mark.process
PAGE = (Path(__file__).parents[3] / "docs" / "build/fencing.md").read_text()
WAITING = "SELECT 1 FROM pg_locks WHERE NOT granted"
LOCK = "BEGIN; LOCK parti_entity"
FIRST, SECOND = Fence(1, 0, 1, 10), Fence(1, 0, 2, 20)
WRITE = Write(FIRST, {("K", "a"): Saved(1, b"")})


async def awaited(work: Awaitable[Any]) -> Any:
    return await work


def test_a_worker_that_is_frozen_in_a_commit_holds_no_lock(postgres: Postgres) -> None:
    url = postgres.fresh_url()
    former, successor = store_at(url), store_at(url)
    # An event loop that is not running behaves like a stopped process.
    with (
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as frozen,
        asyncio.Runner(loop_factory=asyncio.new_event_loop) as running,
    ):
        frozen.run(former.take("c", [FIRST]))
        obstacle = running.run(asyncpg.connect(url))
        running.run(obstacle.execute(LOCK))
        commit = frozen.get_loop().create_task(former.commit([WRITE]))
        frozen.run(until(lambda: postgres.sql(WAITING)))  # the commit has locked its fence
        running.run(obstacle.close())
        assert running.run(successor.take("c", [SECOND])).tokens
        assert running.run(successor.keys("K")) == ["a"]
        running.run(successor.close())
        frozen.run(awaited(commit))
        frozen.run(former.close())


async def test_a_commit_that_hangs_can_be_cancelled_and_retried(postgres: Postgres) -> None:
    url = postgres.fresh_url()
    store, obstacle = store_at(url), await asyncpg.connect(url)
    await store.take("c", [FIRST])
    await obstacle.execute(LOCK)
    commit = asyncio.ensure_future(store.commit([WRITE]))
    await until(lambda: postgres.sql(WAITING))
    commit.cancel()
    await asyncio.wait({commit})
    await obstacle.close()
    assert await store.commit([WRITE]) == {FIRST.token}
    await store.close()


async def test_the_setting_of_the_fencing_page_frees_the_next_owner(postgres: Postgres) -> None:
    create, fence, *_ = re.findall(r"```sql\n(.*?)```", PAGE, re.DOTALL)
    (setting,) = re.findall(r"```postgresql\n(.*?)```", PAGE, re.DOTALL)
    first, second = (fence.replace(":partition, :epoch", f"0, {epoch}") for epoch in (1, 2))
    url = postgres.fresh_url()
    former, successor = await asyncpg.connect(url), await asyncpg.connect(url)
    await former.execute(create)
    await former.execute(f"BEGIN; {first}")
    with pytest.raises(asyncpg.LockNotAvailableError):
        await successor.execute(f"SET LOCAL lock_timeout = 50; {second}")
    await former.execute(setting)
    assert await successor.execute(second) == "INSERT 0 1"
    await until(former.is_closed)
    await successor.close()
