"""Plain handlers that send a message and wait for its reply, when they have taken all threads."""

import asyncio
import threading
from contextlib import asynccontextmanager

import pytest

from parti import Client, HandlerFailed, Outgoing, Reply, SyncClient, Worker
from parti import _limits as limits

THREADS = 4


class Forwarder:
    """Sends each message on without its key's first byte, until that is not a `>`."""

    def __init__(self):
        self.timeout = 20
        self.go = threading.Event()
        self.outer = set()
        self.outer_counts = []

    def handle(self, message):
        if message.payload:
            self.outer.add(message.key)
            self.outer_counts.append(len(self.outer))
        assert self.go.wait(30)
        if message.key.startswith(b">"):
            self.client.send(key=message.key[1:], timeout=self.timeout)
        self.outer.discard(message.key)

    @asynccontextmanager
    async def serving(self, sidecar, concurrency):
        self.client = await asyncio.to_thread(SyncClient(sidecar.address).__enter__)
        try:
            worker = Worker(self.handle, sidecar.address, concurrency=concurrency, threads=THREADS)
            async with worker, Client(sidecar.address) as client:
                await sidecar.wait_started()
                yield client
        finally:
            await asyncio.to_thread(self.client.close)


@pytest.mark.slow_cases
@pytest.mark.parametrize("concurrency", ["key", "free"])
@pytest.mark.parametrize(("count", "depth"), [(THREADS, 1), (5 * THREADS, 1), (2 * THREADS, 3)])
async def test_all_are_answered_and_no_more_outer_handlers_run(
    sidecar, eventually, concurrency, count, depth
):
    forwarder = Forwarder()
    async with forwarder.serving(sidecar, concurrency) as client:
        messages = [Outgoing(key=f"{'>' * depth}{n}", payload="outer") for n in range(count)]
        sending = asyncio.create_task(client.send_many(messages))
        await eventually(lambda: len(forwarder.outer_counts) == THREADS)
        forwarder.go.set()
        assert [type(each) for each in await sending] == [Reply] * count
    assert max(forwarder.outer_counts) == THREADS


@pytest.mark.slow
async def test_further_threads_are_limited(sidecar, monkeypatch):
    monkeypatch.setattr(limits, "NESTED_THREADS_MAX", 2)
    forwarder = Forwarder()
    forwarder.go.set()
    async with forwarder.serving(sidecar, "key") as client:
        await client.send(key=">" * (THREADS + 1) + "fits")
        forwarder.timeout = 1
        with pytest.raises(HandlerFailed, match="DEADLINE_EXCEEDED"):
            await client.send(key=">" * (THREADS + 2) + "too deep")
