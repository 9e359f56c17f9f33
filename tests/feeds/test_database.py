"""Exactly one effect, with the position in the application's database."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

import parti
from parti.feeds import Feed
from parti.testing import FakeSidecar
from tests.feeds.database import Database
from tests.feeds.memory import Memory, stored
from tests.process.world import eventually


@pytest.fixture
def database() -> Iterator[Database]:
    with closing(Database()) as made:
        yield made


async def test_an_error_after_the_commit_repeats_nothing(
    sidecar: FakeSidecar, database: Database
) -> None:
    source = Memory()
    source.add("a", 1, 2)

    async def handle(message: Any) -> None:
        await database.handle(message)
        raise ConnectionError

    feed = Feed(source, positions=database.take_over)
    async with parti.Worker(handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: one.position == "2")
    assert database.effects == [("a", 1), ("a", 2)]


async def test_a_start_at_new_holds_before_the_first_effect(
    sidecar: FakeSidecar, database: Database
) -> None:
    source = Memory()
    source.add("a", 1)
    feed = Feed(source, positions=database.take_over, start="new")

    async def handle(message: Any) -> None:
        if message.payload != b"no effect":
            await database.handle(message)

    async with parti.Worker(handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: one.position == "1")
        source.add("a", "no effect")
        await stored(sidecar, lambda one: one.position == "2")
        await sidecar.revoke(0)
        source.add("a", 2)
        await sidecar.assign(0)
        await stored(sidecar, lambda one: one.position == "3")
    assert database.effects == [("a", 2)]


async def test_children_fence_their_parent_and_go_on_from_its_last_effect(
    sidecar: FakeSidecar, database: Database
) -> None:
    source = Memory()
    feed = Feed(source, positions=database.take_over)
    async with parti.Worker(database.handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: one.epoch == 1)
        await sidecar.revoke(0)
        for key in "abcdefgh":
            source.add(key, 1)
        assert database.write("log/1/0", 1, "1", "a", 1), "the cluster never hears of this one"
        await sidecar.split(4)
        await sidecar.assign(0)
        await eventually(lambda: len(database.effects) >= 8, "all have run")
        assert not database.write("log/1/0", 1, "2", "b", 1)
    assert sorted(database.effects) == [(key, 1) for key in "abcdefgh"]
