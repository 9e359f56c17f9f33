"""Memory and `prepare`, as an HTTP worker sees them."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from parti_shard.ids import PartitionId
from parti_shard.messages.batches import WorkerOutput
from parti_shard.state_machine.splits import Splits
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_worker.answers import Answer, Verdict
from parti_sidecar.http_worker.schedule import PREPARES_MAX, Schedule
from tests.parti_sidecar.driver_harness import DEADLINE_S
from tests.parti_sidecar.http_rig import Received, Rig, running

FORMAT = "Parti-Memory-Format: carts-3\r\n"


@asynccontextmanager
async def serving(**settings: Any) -> AsyncIterator[Rig]:
    async with running(1, worker_partitions_path="/partitions", **settings) as rig:
        (await rig.app.next()).answer()
        sent = rig.send(0)
        (await rig.app.next()).answer()
        await sent
        yield rig


async def revoked(rig: Rig) -> Received:
    rig.revoke(0)
    request = await rig.app.next()
    assert request.line == "DELETE /partitions/0"
    return request


async def assigned(rig: Rig) -> tuple[str | None, bytes]:
    """Grant the released partition again; return the format and the body of its PUT."""
    await rig.grant_again()
    request = await rig.app.next()
    assert request.line == "PUT /partitions/0"
    return request.headers.get("parti-memory-format"), request.body


@pytest.mark.parametrize("size", [0, 600_000])
async def test_the_answer_to_delete_is_the_body_of_the_next_put(size: int) -> None:
    memory = random.Random(size).randbytes(size)
    async with serving(payload_bytes_max=1_000) as rig:
        (await revoked(rig)).answer(200, memory, FORMAT.lower())
        assert await assigned(rig) == ("carts-3", memory)


@pytest.mark.parametrize(
    ("status", "headers"), [(200, ""), (500, FORMAT), (200, "Parti-Memory-Format: two words\r\n")]
)
async def test_only_a_successful_answer_with_a_format_is_memory(status: int, headers: str) -> None:
    async with serving() as rig:
        (await revoked(rig)).answer(status, b"carts", headers)
        assert await assigned(rig) == (None, b"")


async def test_a_body_that_ends_with_its_connection_is_no_memory() -> None:
    async with serving() as rig:
        request = await revoked(rig)
        request.writer.write(f"HTTP/1.1 200 OK\r\n{FORMAT}\r\nhalf".encode())
        request.writer.close()
        assert await assigned(rig) == (None, b"")


async def test_memory_above_the_limit_is_dropped_and_counted() -> None:
    async with serving(memory_bytes_max=4) as rig:
        (await revoked(rig)).answer(200, b"carts", FORMAT)
        assert await assigned(rig) == (None, b"")
        assert sum(rig.router.stats.memory_dropped.values()) == 1


@pytest.mark.parametrize(("later_ms", "memory"), [(0, b""), (30_000, b"carts")])
async def test_memory_is_cold_while_a_request_may_still_run(later_ms: int, memory: bytes) -> None:
    async with serving() as rig:
        sent = rig.send(0)
        (await rig.app.next()).answer(504)
        await sent
        rig.lease(1_000_000)
        rig.passes(later_ms)
        (await revoked(rig)).answer(200, b"carts", FORMAT)
        assert (await assigned(rig))[1] == memory


@pytest.mark.parametrize("prepares", [True, False])
async def test_any_answer_ends_a_request_to_prepare(*, prepares: bool) -> None:
    async with serving(worker_prepares=prepares) as rig:
        rig.app.health = 404  # the answer to every request without an epoch
        done = asyncio.Event()
        rig.router.warm.prepare(PartitionId(0), 0, done.set)
        rig.sidecar.settle()
        await asyncio.wait_for(done.wait(), DEADLINE_S)
        assert rig.app.probes == ["POST /partitions/0/prepare"] * prepares


def test_requests_to_prepare_are_limited_and_withdrawn() -> None:
    config = SidecarConfig(data_dir=Path(), worker_url="localhost:1", worker_partitions_path="/p")
    schedule, splits = Schedule(config), Splits(8)
    orders = [(partition, True) for partition in range(PREPARES_MAX + 2)]
    schedule.follow(WorkerOutput(lease_until_ms=9, prepare=orders), splits, 0)
    running_calls = list(iter(lambda: schedule.next_request(0), None))
    assert len(running_calls) == PREPARES_MAX
    schedule.follow(WorkerOutput(prepare=[(PREPARES_MAX, False)]), splits, 0)
    schedule.ended(running_calls[0][0], Answer(Verdict.TIMED_OUT, 0, b""), 0)
    assert schedule.take_input().prepared == [0]
    following = [call.owned.partition for call, _ in iter(lambda: schedule.next_request(0), None)]
    assert following == [PREPARES_MAX + 1]
