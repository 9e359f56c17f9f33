"""Handlers and callbacks that are plain functions, when all threads are busy."""

import asyncio
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from parti import Client, Message, Worker
from parti._limits import HANDLER_THREADS
from parti.testing import FakeSidecar
from tests.parti.recording import send_and_let_expire

WAIT_S = 10.0

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


class Busy:
    """Run a worker whose threads are all busy with messages until released."""

    def __init__(self) -> None:
        self.started: list[bytes] = []
        self.go = threading.Event()
        self.worker: Worker | None = None

    def handle(self, message: Message) -> bytes:
        self.started.append(message.payload)
        assert self.go.wait(WAIT_S)
        return message.payload

    @asynccontextmanager
    async def serve(self, sidecar: FakeSidecar, eventually: Eventually) -> AsyncIterator[Client]:
        plain = lambda _partition, _epoch: None  # noqa: E731
        worker = Worker(
            self.handle, sidecar.address, concurrency="free", on_assigned=plain, on_revoked=plain
        )
        async with worker, Client(sidecar.address, retry=False) as client:
            await sidecar.wait_started()
            sends = [asyncio.create_task(client.send(partition=0)) for _ in range(HANDLER_THREADS)]
            await eventually(lambda: len(self.started) == HANDLER_THREADS)
            self.worker = worker
            yield client
            self.go.set()
            await asyncio.gather(*sends)


async def test_no_thread_takes_a_message_after_the_lease(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    busy = Busy()
    async with busy.serve(sidecar, eventually) as client:
        sending = asyncio.create_task(client.send(partition=0, payload=b"waits"))
        await sidecar.wait_until(lambda: sidecar.running_count == HANDLER_THREADS + 1, 5)
        sidecar.set_lease(-1)
        assert await sidecar.move(7) == 2  # whose Assign follows the lease on the same stream
        busy.go.set()
        await sidecar.wait_until(lambda: sidecar.running_count == 1, 5)
        assert await sidecar.move(7) == 3
        assert b"waits" not in busy.started
        sidecar.set_lease(60_000)
        assert (await sending).payload == b"waits"


@pytest.mark.slow
async def test_no_thread_takes_a_message_after_its_deadline(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    busy = Busy()
    async with busy.serve(sidecar, eventually) as client:
        await send_and_let_expire(client, sidecar)
    assert b"late" not in busy.started


async def test_a_partition_moves_while_others_keep_all_threads_busy(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    busy = Busy()
    async with busy.serve(sidecar, eventually), asyncio.timeout(WAIT_S / 2):
        assert await sidecar.move(7) == 2
        assert not busy.go.is_set()


async def test_a_move_does_not_wait_for_messages_queued_for_a_thread(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    busy = Busy()
    async with busy.serve(sidecar, eventually) as client, asyncio.timeout(WAIT_S):
        sending = asyncio.create_task(client.send(partition=7, payload=b"waits"))
        await sidecar.wait_until(lambda: sidecar.running_count == HANDLER_THREADS + 1, 5)
        moving = asyncio.create_task(sidecar.move(7))
        await eventually(lambda: busy.worker is not None and 7 not in busy.worker.partitions)
        busy.go.set()
        await moving
        assert (await sending).epoch == 2
