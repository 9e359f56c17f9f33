"""User code that cancels its own task, as a watchdog does, counts as failed and is retried."""

import asyncio
import sys
from collections.abc import AsyncGenerator
from subprocess import PIPE, run

import pytest

import parti
from parti.feeds import Feed, Gap, Record
from parti.testing import FakeSidecar
from tests.feeds.memory import Memory, Seen, stored


@pytest.mark.slow_cases
@pytest.mark.parametrize("place", ["open", "read", "lag", "positions", "dead_letters", "handler"])
async def test_a_feed_continues_after_user_code_cancels_its_own_task(
    sidecar: FakeSidecar, place: str
) -> None:
    places = {place}

    async def cancel_once(here: str) -> None:
        if here in places and (task := asyncio.current_task()):
            places.clear()
            task.cancel()
            await asyncio.Event().wait()

    class Watched(Memory):
        async def open(self) -> None:
            await cancel_once("open")

        async def read(self, partition: int, after: str) -> AsyncGenerator[Record | Gap]:
            await cancel_once("read")
            for record in self.logs[partition][int(after or 0) :]:
                yield record

        async def lag(self, partition: int, after: str) -> int:
            await cancel_once("lag")
            return 0

    async def take_over(*_: object) -> None:
        await cancel_once("positions")

    async def put_aside(*_: object) -> None:
        await cancel_once("dead_letters")

    async def handle(message: parti.Message) -> None:
        await cancel_once("handler")
        await seen(message)

    source, seen = Watched(), Seen()
    source.add("a", 1, 2)
    seen.failing = {"1"}
    feed = Feed(source, positions=take_over, dead_letters=put_aside, attempts=1)
    async with asyncio.timeout(60), parti.Worker(handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: (one.position, one.dead_letters, one.lag) == ("2", 1, 0))
    assert (places, seen.texts) == (set(), ["2"])


LEAVES_ITS_WORKER_RUNNING = """
import asyncio, os, sys
import parti
from parti.feeds import Record, Source

class One(Source):
    name, partitions = "one", 1

    async def read(self, partition, after):
        yield Record("1", b"", b"")
        await asyncio.Event().wait()

def tell():
    print(worker.counts.handler_failures, flush=True)
    os._exit(0)

async def handle(message):
    begun.set()
    try:
        await asyncio.Event().wait()
    finally:
        asyncio.get_running_loop().call_soon(tell)

async def main():
    await worker.__aenter__()
    await begun.wait()

begun, worker = asyncio.Event(), parti.Worker(handle, sys.argv[1], sources=[One()])
asyncio.run(main())
"""


@pytest.mark.slow
async def test_event_loop_shutdown_is_not_counted_as_a_handler_failure(
    sidecar: FakeSidecar,
) -> None:
    command = [sys.executable, "-c", LEAVES_ITS_WORKER_RUNNING, sidecar.address]
    ended = await asyncio.to_thread(run, command, stdout=PIPE, timeout=60, check=True)
    assert ended.stdout == b"0\n"
