"""Compare how fast three workers and a plain broker client read a backlog.

Run as a program, this module is one of the workers: `python -m tests.bench.feed_rate FOLDER
SOURCE_AS_JSON`. It starts reading once the file `go` exists, and counts records in a memory-mapped
file.
"""

import asyncio
import contextlib
import json
import mmap
import os
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import nats
import uvloop
from aiokafka import AIOKafkaConsumer
from redis.asyncio import Redis

import parti
from tests.feeds.run import Run, started
from tests.feeds.servers import Broker
from tests.feeds.sources import source_of
from tests.support.waiting import eventually

PAYLOAD = bytes(256)
BATCH = 100
WORKERS = 3


async def plain_nats(address: str, name: str, _partitions: int) -> AsyncIterator[int]:
    async with await nats.connect(address) as client:
        consumer = await client.jetstream().pull_subscribe("", "plain", stream=name)
        while True:
            messages = await consumer.fetch(BATCH, timeout=30)
            for message in messages:
                await message.ack()
            yield len(messages)


async def plain_redis(address: str, name: str, partitions: int) -> AsyncIterator[int]:
    streams = {f"{name}:{number}": ">" for number in range(partitions)}
    async with Redis.from_url(f"redis://{address}", protocol=2) as redis:
        for stream in streams:
            await redis.xgroup_create(stream, "plain", "0", mkstream=True)
        while True:
            found = await redis.xreadgroup("plain", "one", streams, BATCH)
            for stream, entries in found:
                await redis.xack(stream, "plain", *(entry[0] for entry in entries))
            yield sum(len(entries) for _, entries in found)


async def plain_kafka(address: str, name: str, _partitions: int) -> AsyncIterator[int]:
    options = {"group_id": "plain", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    async with AIOKafkaConsumer(name, bootstrap_servers=address, **options) as consumer:
        while True:
            found = await consumer.getmany(timeout_ms=30_000, max_records=BATCH)
            await consumer.commit({where: got[-1].offset + 1 for where, got in found.items()})
            yield sum(map(len, found.values()))


async def plain_rate(stream: tuple[str, str, str, int], records: int) -> float:
    """Return the plain client's records a second, excluding the connection and the first fetch."""
    read = {"nats": plain_nats, "redis": plain_redis, "kafka": plain_kafka}[stream[0]]
    async with contextlib.aclosing(read(*stream[1:])) as batches:
        timed = left = records - await anext(batches)
        began = time.monotonic()
        while left > 0:
            left -= await anext(batches)
        return timed / (time.monotonic() - began)


async def measure(
    folder: Path, broker: Broker, partitions: int, records: int
) -> tuple[float, float]:
    """Return the records a second of the workers and of the plain client."""
    stream = broker.kind, broker.address, await broker.stream(partitions), partitions
    async with source_of(*stream) as source:
        for first in range(0, records, BATCH):
            keys = (f"k{number % 5_000}" for number in range(first, first + BATCH))
            await asyncio.gather(*(source.publish(key, PAYLOAD) for key in keys))
    (folder / "counts").write_bytes(bytes(8 * WORKERS))
    run = Run(folder, WORKERS, partitions)
    run.command = [__name__, str(folder), json.dumps(stream)]
    with _counts(folder) as counts, contextlib.closing(run.ledger.database):
        async with started(run, lease_ms=30_000):
            await run.spread()
            began = time.monotonic()
            (folder / "go").touch()
            await eventually(lambda: sum(counts) >= records, "all records have run", 120)
            ours = records / (time.monotonic() - began)
    return ours, await plain_rate(stream, records)


@contextlib.contextmanager
def _counts(folder: Path) -> Iterator[memoryview]:
    with (
        (folder / "counts").open("r+b") as file,
        mmap.mmap(file.fileno(), 0) as mapped,
        memoryview(mapped).cast("Q") as counts,
    ):
        yield counts


async def _work(folder: Path, source: Any, counts: memoryview) -> None:
    me, read = int(os.environ["PARTI_MEMBER"][1:]) - 1, source.read

    async def read_later(partition: int, after: str) -> AsyncIterator[Any]:
        await eventually((folder / "go").exists, "the measurement begins", 120)
        async with contextlib.aclosing(read(partition, after)) as items:
            async for item in items:
                yield item

    async def handle(_message: parti.Message) -> None:
        counts[me] += 1

    source.read = read_later
    await parti.Worker(handle, sources=[source])._run_until_signal()


if __name__ == "__main__":
    with _counts(Path(sys.argv[1])) as shared:
        uvloop.run(_work(Path(sys.argv[1]), source_of(*json.loads(sys.argv[2])), shared))
