"""A worker with entities, a feed and a lock: `idle_worker STORE BROKER ADDRESS STREAM`.

It needs the guide's `trace_methods.py`. After its start, it idles and then handles a call and a
record. Spans mark these phases.
"""

from __future__ import annotations

import asyncio
import sqlite3
import sys
from contextlib import closing

from opentelemetry import trace
from trace_methods import trace_methods

import parti
from parti.entities import _limits as entity_limits
from parti.feeds import Feed
from parti.feeds import _limits as feed_limits
from parti.testing import FakeSidecar
from tests.feeds.sources import source_of
from tests.support.waiting import until

IDLE_S = 2.0  # with the intervals below, each periodic task runs several times
feed_limits.POLL_EVERY_S = entity_limits.TIDY_EVERY_S = 0.2
tracer = trace.get_tracer("test")
HANDLED = []


def query():
    with closing(sqlite3.connect(":memory:")) as database:
        database.cursor().execute("SELECT 1")


class Counter(parti.Entity):
    count: int = 0

    async def add(self) -> None:
        self.count += 1
        query()


async def handle(message):
    with tracer.start_as_current_span("handler"):
        query()
    if message.payload == b"bad":
        raise ValueError
    HANDLED.append(message)
    return b""


async def put_aside(message, _error):
    with tracer.start_as_current_span("dead letter"):
        query()
    HANDLED.append(message)


async def main(store, kind, address, stream):
    feed = Feed(source_of(kind, address, stream, 1), dead_letters=put_aside, attempts=1)
    async with (
        source_of(kind, address, stream, 1) as source,
        FakeSidecar(partitions=1) as entities,
        FakeSidecar(partitions=1) as records,
        parti.EntityWorker(
            Counter, address=entities.address, store=store, interceptors=[trace_methods]
        ),
        parti.Worker(handle, records.address, sources=[feed]),
        parti.Client(entities.address) as client,
        client.lock("leader", ttl=1, cancel_on_loss=False),
    ):
        await source.publish("a", "first")
        await client.entity(Counter, "a").add()
        await until(lambda: HANDLED)
        await asyncio.sleep(IDLE_S)  # for the last steps of the start
        tracer.start_span("idle").end()
        await asyncio.sleep(IDLE_S)
        tracer.start_span("busy").end()
        with tracer.start_as_current_span("request"):
            await client.entity(Counter, "a").add()
            await source.publish("a", "bad")
        await until(lambda: len(HANDLED) == 2)
        tracer.start_span("end").end()


asyncio.run(main(*sys.argv[1:]))
