"""Exactly one effect, with the position in the application's database."""

from typing import Any

import pytest

import parti
from parti.feeds import Feed
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.database import Database
from tests.feeds.memory import Memory, stored
from tests.support.waiting import eventually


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


@pytest.mark.slow_cases
@pytest.mark.parametrize(("stores", "effects"), [(True, [1, 3, 4]), (False, [1, 2, 4])])
async def test_a_skip_lasts_only_if_the_handler_stores_positions(
    sidecar: FakeSidecar, database: Database, effects: list[int], *, stores: bool
) -> None:
    source = Memory()
    source.add("a", 1)

    async def handle(message: Any) -> None:
        if stores or message.position != "3":
            await database.handle(message)

    feed = Feed(source, positions=database.take_over)
    async with parti.Worker(handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: one.position == "1")
        await sidecar.revoke(0)
        source.add("a", 2, 3)
        at = f"--partition 0 --addr {sidecar.address}"
        await parti_command(f"feeds set-position log --after 2 {at}")
        await sidecar.assign(0)
        await stored(sidecar, lambda one: one.position == "3")
        await sidecar.move(0)
        source.add("a", 4)
        await stored(sidecar, lambda one: one.position == "4")
    assert [number for _, number in database.effects] == effects


async def test_children_fence_their_parent_and_continue_from_its_last_effect(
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
