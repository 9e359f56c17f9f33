"""A worker's lineage in a split, and the fencing recipe of docs/run/split.md."""

import asyncio
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import parti
from parti.testing import FakeSidecar

DOCS = Path(__file__).parents[2] / "docs"


async def nothing(_message: parti.Message) -> None:
    pass


def page() -> dict[str, Any]:
    """Run all Python blocks of the page."""
    names: dict[str, Any] = {}
    for code in re.findall(r"```python\n(.*?)```", (DOCS / "run/split.md").read_text(), re.DOTALL):
        exec(code, names)
    return names


async def test_the_recipe_fences_every_former_owner_and_no_present_one() -> None:
    recipe = page()
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE fences (partition INTEGER PRIMARY KEY, epoch BIGINT)")
        database.execute("CREATE TABLE accounts (id TEXT, balance INTEGER)")
        database.executemany("INSERT INTO accounts VALUES (?, 1)", [(n,) for n in range(100)])
        recipe.update(database=database, handle=nothing)
        await recipe["test_a_split_keeps_every_account"]()
        assert sum(map(len, recipe["balances"].values())) == 100

        database.execute("DELETE FROM fences")  # as if the ancestors' own owners never started
        ancestors = (parti.Ancestor(19, 5, 64), parti.Ancestor(3, 2, 16))
        await recipe["on_assigned"](83, 9, parti.Lineage(83, (16, 64, 256), ancestors))
        writers = [(3, 1), (19, 4), (3, 2), (19, 5)]
        assert [recipe["raise_fence"](*one) for one in writers] == [False, False, True, True]


async def test_a_plain_callback_receives_the_lineage(sidecar: FakeSidecar) -> None:
    reported: dict[int, parti.Lineage] = {}

    def on_assigned(partition: int, _epoch: int, lineage: parti.Lineage) -> None:
        reported[partition] = lineage

    async with parti.Worker(nothing, sidecar.address, on_assigned=on_assigned) as worker:
        await sidecar.wait_started()
        await sidecar.split(16)
        await sidecar.split(48, only=[11])
        ancestors = (parti.Ancestor(11, 3, 16), parti.Ancestor(3, 2, 8))
        assert reported[43] == worker.lineage(43) == parti.Lineage(43, (8, 16, 48), ancestors)
        assert (reported[3], worker.partition_count) == (parti.Lineage(3, (8, 16)), 48)
        for key in map(str, range(200)):
            assert [p for p, one in reported.items() if one.owns(key)] == [
                sidecar.partition_of(key)
            ]
        with pytest.raises(ValueError, match="not over"):
            await sidecar.split(96)


def test_only_a_callback_that_names_the_lineage_follows_splits() -> None:
    callbacks: list[Any] = [None, lambda _p, _e, lineage: lineage, lambda _p, _e, own=1: own, max]
    sent = [parti.Worker(nothing, on_assigned=one)._hello().follows_splits for one in callbacks]
    assert sent == [True, True, False, False]


async def test_a_child_waits_for_its_parent_that_was_cut_off(sidecar: FakeSidecar) -> None:
    may_end = asyncio.Event()

    async def on_revoked(partition: int, _epoch: int) -> None:
        if partition == 0:
            await may_end.wait()

    async with parti.Worker(nothing, sidecar.address, on_revoked=on_revoked) as worker:
        await sidecar.wait_started()
        await sidecar.split(16, only=[])
        sidecar.cut_off(0)
        assigning = asyncio.create_task(sidecar.assign(0))
        await sidecar.move(1)  # its assignment follows that of partition 0
        serving, winding_up = worker.partitions, worker.lineage(0)
        may_end.set()
        await assigning
        await sidecar.wait_started()
        assert (8 in serving, 9 in serving) == (False, True)
        assert (winding_up.partitions, worker.lineage(0).partitions) == (8, 16)


async def test_the_fake_passes_parked_messages_to_the_children_in_order(
    sidecar: FakeSidecar,
) -> None:
    seen: list[parti.Message] = []

    async def handle(message: parti.Message) -> None:
        seen.append(message)

    async with parti.Worker(handle, sidecar.address), parti.Client(sidecar.address) as client:
        await sidecar.wait_started()
        sidecar.hold()
        sends = asyncio.gather(*(client.send(key=f"k{n % 9}", payload=str(n)) for n in range(45)))
        await sidecar.wait_until(lambda: sidecar.parked_count == 45, 10)
        await sidecar.split(32)
        sidecar.resume()
        await sends
    assert all(one.partition == parti.partition_of(one.key, 32) for one in seen)
    for n in range(9):
        assert [int(one.payload) for one in seen if one.key == b"k%d" % n] == list(range(n, 45, 9))
