"""The sandbox waits for a due turn without asking the database again and again."""

from __future__ import annotations

import asyncio

import parti
from parti.entities import _limits as limits
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from tests.parti.entities.tapped import Tapped

TICKS = 5


class Clock(parti.Entity):
    ticks: int = 0

    async def tick(self) -> None:
        await asyncio.sleep(10 * limits.POLL_PAUSE_S)
        self.ticks += 1
        self.remind(Clock.tick, after=60)

    async def count(self) -> int:
        return self.ticks


async def test_a_due_time_takes_few_queries_however_long_its_turn_runs(monkeypatch):
    monkeypatch.setattr(limits, "SETTLE_RESCAN_S", 3_600)  # a missed wake-up times out
    store = Tapped(MemoryStore())
    async with Sandbox(Clock, store=store, partitions=1) as box:
        clock = box.entity(Clock, "a")
        await clock.tick()
        store.calls.clear()
        await box.run_for(60 * TICKS)
        assert len(store.calls["due"]) <= 8 * TICKS
        assert await clock.count() == 1 + TICKS
