"""Entities accept each limit, and refuse one more by name."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from decimal import Decimal
from typing import Any

import aiohttp
import pytest

import parti
from parti._limits import KEY_BYTES_MAX
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_host.limits import MANIFEST_BYTES_MAX
from parti_host.manifest import fetch_manifest
from parti_http1_client.dialling import Endpoint
from parti_sidecar.http_api.entities.requests import ID_BYTES_MAX
from tests.parti.entities.kinds import GATES, Log
from tests.parti_host.hosted import call_route
from tests.support.boundaries import Boundary
from tests.support.waiting import until

# What MessagePack adds to a large `bytes`: its header, and a map with one name of 2 or 4 letters.
ANSWER_OVERHEAD, FIELD_OVERHEAD = 9, 11
PIECE_BYTES = 1 << 19
ENTRY_OVERHEAD = FIELD_OVERHEAD + limits.ROW_BYTES


class Sized(parti.Entity):
    data: bytes = b""
    rows: parti.Log[bytes]

    async def keep(self, size: int) -> None:
        self.data = bytes(size)

    async def answer(self, size: int) -> bytes:
        return bytes(size)

    async def chunks(self, size: int) -> AsyncIterator[bytes]:
        yield bytes(PIECE_BYTES - ANSWER_OVERHEAD)
        yield bytes(size - PIECE_BYTES - ANSWER_OVERHEAD)

    async def keep_and_answer(self, size: int) -> bytes:
        self.data = bytes(size)
        return self.data

    async def keep_and_yield(self, size: int, count: int) -> AsyncIterator[str]:
        self.data = bytes(size)
        for _ in range(count):
            yield "x" * size

    async def size(self) -> int:
        return len(self.data)

    async def append(self, sizes: list[int]) -> None:
        for size in sizes:
            self.rows.append(bytes(size))

    async def count(self) -> int:
        return len(await self.rows.read(0))

    async def take(self, data: bytes) -> None: ...

    async def give(self, size: int) -> None:
        self.tell(Sized.take, "other", bytes(size))

    async def plan(self, name: str) -> None:
        self.remind(Sized.count, after=3_600, name=name)

    async def delay(self, span_s: int) -> None:
        self.remind(Sized.count, after=span_s)

    async def wake(self, count: int) -> None:
        for number in range(count):
            self.tell(Log.add_slowly, str(number), "due")

    @parti.shared
    async def nest(self, levels: int) -> None:
        if levels:
            await self.entity(Sized, self.key).nest(levels - 1)


@pytest.fixture
async def box():
    GATES.clear()
    async with Sandbox(Sized, Log, partitions=1, drain_timeout=5) as sandbox:
        yield sandbox


def entries_of(total: int) -> list[int]:
    """Return the sizes of entries that count as `total` bytes together."""
    counted = [PIECE_BYTES] * (total // PIECE_BYTES)
    counted[-1] += total % PIECE_BYTES
    return [size - ENTRY_OVERHEAD for size in counted]


async def read_log(box: Sandbox, total: int) -> None:
    entity, sizes = box.entity(Sized, str(total)), entries_of(total)
    await entity.append(sizes[:1])
    await entity.append(sizes[1:])
    assert await entity.count() == len(sizes)


async def read_chunks(box: Sandbox, size: int) -> None:
    assert len([chunk async for chunk in box.entity(Sized, "a").chunks(size)]) == 2


async def tell(box: Sandbox, size: int) -> None:
    """The envelope of a tell varies in size, so the first attempt stays a little below."""
    await box.entity(Sized, "a").give(size if size > limits.VALUE_BYTES_MAX else size - 256)


async def call_with_id(box: Sandbox, size: int) -> None:
    async with call_route(box.client, []) as url, aiohttp.ClientSession(url) as session:
        response = await session.post(f"/v1/entities/Sized/count?key=a&id={'i' * size}")
        if (text := await response.text()).strip() != "0":
            raise OSError(text)


async def serve_manifest(_box: Sandbox, size: int) -> None:
    body = (
        json.dumps({"protocol": 2, "kinds": {"A": {"methods": {"m": "turn"}}}}).encode().ljust(size)
    )

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (size, body))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        await fetch_manifest(Endpoint("127.0.0.1", server.sockets[0].getsockname()[1]))


async def serve_version(_box: Sandbox, number: int) -> None:
    class Versioned(parti.Entity):
        version = number
        count: int = 0

        async def add(self) -> None:
            self.count += 1

    async with Sandbox(Versioned, partitions=1) as box:
        await box.entity(Versioned, "a").add()


BOUNDARIES = {
    "version": Boundary(limits.VERSION_MAX, serve_version),
    "key": Boundary(KEY_BYTES_MAX, lambda box, n: box.entity(Sized, "k" * n).count()),
    "reminder name": Boundary(
        limits.NAME_BYTES_MAX, lambda box, n: box.entity(Sized, "a").plan("n" * n)
    ),
    "delay": Boundary(
        limits.SPAN_S_MAX, lambda box, n: box.entity(Sized, "a").delay(n), "1,000 years"
    ),
    "state": Boundary(
        limits.VALUE_BYTES_MAX, lambda box, n: box.entity(Sized, "a").keep(n - FIELD_OVERHEAD)
    ),
    "answer": Boundary(
        limits.VALUE_BYTES_MAX, lambda box, n: box.entity(Sized, "a").answer(n - ANSWER_OVERHEAD)
    ),
    "tell": Boundary(limits.VALUE_BYTES_MAX, tell),
    "entry": Boundary(
        limits.VALUE_BYTES_MAX, lambda box, n: box.entity(Sized, "a").append([n - FIELD_OVERHEAD])
    ),
    "chunks": Boundary(limits.CHUNKS_BYTES_MAX, read_chunks),
    "turn": Boundary(
        limits.TURN_BYTES_MAX, lambda box, n: box.entity(Sized, "a").append(entries_of(n))
    ),
    "read": Boundary(limits.LOG_READ_BYTES_MAX, read_log),
    "depth": Boundary(limits.DEPTH_MAX, lambda box, n: box.entity(Sized, "a").nest(n)),
    "http call id": Boundary(ID_BYTES_MAX, call_with_id),
    "manifest": Boundary(MANIFEST_BYTES_MAX, serve_manifest),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("case", BOUNDARIES)
async def test_the_limit_passes_and_one_more_is_refused_by_name(box: Sandbox, case: str) -> None:
    await BOUNDARIES[case].check(box)


class Loose(parti.Entity):
    values: list[Any] = []

    async def keep(self, count: int) -> int:
        before, self.values = len(self.values), [Decimal(n) for n in range(count)]
        return before


async def test_a_state_with_its_exact_forms_has_a_limit(monkeypatch) -> None:
    monkeypatch.setattr(limits, "EXACT_BYTES_MAX", 1_000)
    async with Sandbox(Loose, partitions=1) as box:
        await box.entity(Loose, "a").keep(10)
        with pytest.raises(parti.PartiError, match=r"\b1000\b"):
            await box.entity(Loose, "a").keep(200)
        assert await box.entity(Loose, "a").keep(0) == 10


@pytest.mark.slow
async def test_entities_beyond_the_limit_run_their_tells_later(box: Sandbox) -> None:
    most = limits.DUE_ENTITIES_PER_PARTITION_MAX
    await box.entity(Sized, "a").wake(most + 1)
    await until(lambda: box.sidecar.running_count >= most)
    await box.entity(Sized, "a").count()  # calls still pass
    assert box.sidecar.running_count == most
    GATES["due"].open.set()
    await box.worker.settle(60)
    lines = await asyncio.gather(*(box.entity(Log, str(key)).read() for key in range(most + 1)))
    assert lines == [["due"]] * (most + 1)


@pytest.fixture
async def small_box():
    sandbox = Sandbox(Sized, partitions=1)
    sandbox.sidecar = FakeSidecar(partitions=1, payload_bytes_max=1_000)
    async with sandbox:
        yield sandbox


async def test_a_turn_whose_answer_exceeds_a_lowered_payload_limit_is_not_saved(small_box) -> None:
    entity, most = small_box.entity(Sized, "a"), 1_000 - 7  # a shorter header than for 64 KiB
    assert await entity.keep_and_answer(most) == bytes(most)
    with pytest.raises(parti.PartiError, match="1001 bytes, the limit is 1000"):
        await entity.keep_and_answer(most + 1)
    assert await entity.size() == most


async def test_a_turn_whose_chunks_exceed_a_lowered_payload_limit_is_not_saved(small_box) -> None:
    entity = small_box.entity(Sized, "a")
    assert len([chunk async for chunk in entity.keep_and_yield(600, 2)]) == 2
    with pytest.raises(parti.PartiError, match="the limit is 1000"):
        await anext(aiter(entity.keep_and_yield(1_000, 1)))
    whole = json.dumps({"call": "Sized.keep_and_yield", "args": [700, 2]})
    with pytest.raises(parti.PartiError, match="exceed 936 bytes"):
        await small_box.client.send(key="a", payload=whole)
    assert await entity.size() == 600


@pytest.mark.parametrize("name", ["load", "commit"])
async def test_a_database_call_that_hangs_is_repeated(store, monkeypatch, caplog, name) -> None:
    async with Sandbox(Log, store=store, partitions=1) as box:
        monkeypatch.setattr(limits, "DATABASE_CALL_S_MAX", 0.2)
        store.hold_answer(name)
        assert await box.entity(Log, "a").add() == 1
        assert await box.entity(Log, "a").read() == ["x"]
    assert "the database failed: TimeoutError" in caplog.text
