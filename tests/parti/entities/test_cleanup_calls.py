"""A move does not wait for a `finally` block whose call waits for that move."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.support.waiting import until

# Two keys of partition 0, and one of partition 1.
OWN, BESIDE, *_ = (key for key in "abcdefghij" if parti.partition_of(key, 2) == 0)
OTHER = next(key for key in "abcdefghij" if parti.partition_of(key, 2) == 1)
STEPS: list[str] = []


class Room(parti.Entity):
    @parti.shared
    async def note(self, step: str) -> None:
        STEPS.append(step)

    @parti.shared
    async def follow(self, target: str, size: int = 0, after: str = "") -> AsyncIterator[str]:
        STEPS.append("joined")
        try:
            yield ""
            for _ in range(3 * bool(size)):
                STEPS.append("large")
                yield "x" * size
            await asyncio.Future()
        finally:
            STEPS.append("leaving")
            await until(lambda: not after or after in STEPS)
            await self.entity(Room, target, timeout=100).note("left")
            STEPS.append("cleaned")

    @parti.shared
    async def visit(self) -> None:
        await self.entity(Room, self.key).note("joined")
        try:
            STEPS.append("waiting")
            await until(lambda: "left" in STEPS)
        finally:
            await self.entity(Room, self.key).note("left")


@pytest.fixture
async def box(monkeypatch):
    STEPS.clear()
    monkeypatch.setattr(limits, "MUTUAL_CLEANUP_S", 0.001)
    async with Sandbox(Room, partitions=2) as sandbox:
        yield sandbox


@pytest.mark.slow_cases
@pytest.mark.parametrize("target", [OWN, BESIDE])
@pytest.mark.parametrize("size", [0, 100_000], ids=["at an await", "at a yield"])
async def test_the_call_runs_at_the_next_owner_and_the_reader_continues(box, target, size, caplog):
    async def read_all():
        async for _ in chunks:
            pass

    async with aclosing(box.entity(Room, OWN).follow(target, size)) as chunks:
        await anext(chunks)
        await until(lambda: not size or STEPS.count("large") == 2)
        await box.move(OWN)
        await until(lambda: "left" in STEPS)
        reading = asyncio.create_task(read_all())
        await until(lambda: STEPS.count("joined") == 2 or reading.done())
        assert not box.worker.counts.handler_failures, caplog.text
        assert reading.cancel()
        await asyncio.wait([reading])
    await until(lambda: "cleaned" in STEPS)
    assert STEPS.count("left") == 2


async def test_a_call_of_another_partition_is_awaited(box):
    async with aclosing(box.entity(Room, OWN).follow(OTHER)) as chunks:
        await anext(chunks)
        await box.sidecar.revoke(1)
        moving = asyncio.create_task(box.move(OWN))
        await until(lambda: box.sidecar.parked_count)
        done, _ = await asyncio.wait([moving], timeout=0.05)
        assert not done
        await box.sidecar.assign(1)
        await moving
        assert STEPS == ["joined", "leaving", "left", "cleaned"]


async def test_two_moves_do_not_wait_for_each_other(box):
    async with (
        aclosing(box.entity(Room, OWN).follow(OTHER)) as first,
        aclosing(box.entity(Room, OTHER).follow(OWN)) as second,
    ):
        assert await anext(first) == await anext(second)
        await asyncio.gather(box.move(OWN), box.move(OTHER))
        await until(lambda: STEPS.count("left") == 2)


async def test_a_move_that_begins_after_the_reader_has_left_does_not_wait(box):
    async with aclosing(box.entity(Room, OWN).follow(OWN, after="moving")) as chunks:
        await anext(chunks)
    await until(lambda: "leaving" in STEPS)
    STEPS.append("moving")
    await box.move(OWN)
    await until(lambda: "left" in STEPS)


async def test_neither_does_a_move_wait_for_a_shared_method(box):
    visit = asyncio.create_task(box.entity(Room, OWN, timeout=100).visit())
    await until(lambda: "waiting" in STEPS)
    await box.move(OWN)
    await visit
    assert STEPS.count("joined") == STEPS.count("left") == 2  # once for each run
