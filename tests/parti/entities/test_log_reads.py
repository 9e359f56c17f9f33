"""Reads of logs share their queries, and load little more than they may return."""

from __future__ import annotations

import asyncio

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.support.waiting import until

DATABASES = ["sqlite", pytest.param("postgres", marks=pytest.mark.process)]
LARGE = 900_000


class Album(parti.Entity):
    photos: parti.Log[bytes]

    async def add(self, sizes: list[int]) -> None:
        self.photos.extend([bytes(size) for size in sizes])

    @parti.shared
    async def sizes(self, start: int = 0, limit: int | None = None) -> list[int]:
        return [*map(len, await self.photos.read(start, limit))]


def loaded(store) -> list[int]:
    """Return the positions of all entries that were loaded."""
    keys = [key for (ids,) in store.calls["load"] for kind, key in ids if kind == "~entry"]
    return [int(key[-16:], 16) for key in keys]


@pytest.mark.slow_cases
@pytest.mark.parametrize("url", DATABASES, indirect=True)
async def test_a_read_that_is_too_large_is_refused_before_most_of_it_is_loaded(store):
    sizes = [1] * 1_100 + [LARGE] * 60
    async with Sandbox(Album, store=store) as box:
        album = box.entity(Album, "a")
        await album.add(sizes[:1_100])
        for _ in range(4):
            await album.add([LARGE] * 15)
        with pytest.raises(parti.HandlerFailed, match="exceeds 16777216"):
            await album.sizes()
        assert sum(sizes[x] for x in loaded(store)) <= limits.LOG_READ_BYTES_MAX + LARGE
        store.calls.clear()
        assert await album.sizes(0, 1_118) == sizes[:1_118]
        assert loaded(store) == [*range(1_118)]
        assert len(store.calls["load"]) <= 2


@pytest.mark.slow
async def test_readers_share_a_query_which_a_reader_that_leaves_does_not_end(store):
    async with Sandbox(Album, store=store) as box:
        albums = [box.entity(Album, key) for key in "ab"]
        for size, album in enumerate(albums):
            await album.add([size])
        store.calls.clear()
        gate = store.hold_call("load")
        leaving = asyncio.ensure_future(albums[0].sizes())
        await gate.reached.wait()
        readers = asyncio.gather(*(album.sizes() for album in albums * 50))
        await until(lambda: len(box.worker._common.entries._waiting) == 100)
        leaving.cancel()
        await albums[0].add([7])
        gate.open.set()
        assert await readers == [[0], [1]] * 50
        assert [len(ids) for (ids,) in store.calls["load"]] == [1, 2]
