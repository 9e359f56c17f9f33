"""Races in which a call could run twice, be lost or stall, tested on SQLite and PostgreSQL."""

from __future__ import annotations

import asyncio
from asyncio import gather

import pytest

from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.kinds import Log, lines_of
from tests.parti.entities.shared_races import *  # noqa: F403 - tests
from tests.parti.entities.shared_races import (
    KEYS,
)
from tests.parti.entities.tapped import Tapped

pytestmark = on_both


@pytest.mark.slow
async def test_each_partition_scans_from_its_own_lower_bound(
    box: Sandbox, store: Tapped, monkeypatch: pytest.MonkeyPatch
) -> None:
    away = box.sidecar.partition_of("a")
    other = next(key for key in KEYS if box.sidecar.partition_of(key) != away)
    await box.entity(Log, "a").add_later("old", 10)
    await box.sidecar.revoke(away)
    await box.advance(100)
    monkeypatch.setattr(box.worker._calls.scheduler, "rescan", lambda: None)
    for _ in range(2):
        store.calls.clear()
        await box.entity(Log, other).add_later("new", 0)
        await box.advance()
    assert any(window.from_ms for windows, _ in store.calls["due"] for window in windows)
    await box.sidecar.assign(away)
    await box.advance()
    assert await lines_of(box, ["a"]) == [["old"]]


@pytest.mark.slow
async def test_a_new_cluster_of_any_size_adopts_everything(store: Tapped) -> None:
    async with Sandbox(Log, store=store, partitions=4) as old:
        await old.move(KEYS[0])
        await gather(*(old.entity(Log, key, call_id="1").add() for key in KEYS))
        await gather(*(old.entity(Log, key).add_later("later", 3600) for key in KEYS))
    await store.adopt("fake")
    async with Sandbox(Log, store=store, partitions=6) as new:
        await asyncio.gather(*(new.entity(Log, key, call_id="1").add() for key in KEYS))
        await new.advance(3600)
        assert await lines_of(new, KEYS) == [["x", "later"]] * len(KEYS)
