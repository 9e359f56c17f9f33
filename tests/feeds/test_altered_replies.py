"""Redis and Kafka replies that are lost, repeated or reordered. test_nats.py covers NATS."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest

import parti
from parti.kafka import KafkaTopic
from parti.redis import RedisStreams
from parti.testing import FakeSidecar
from tests.feeds.memory import Seen
from tests.feeds.relay import relay
from tests.feeds.servers import Broker

pytestmark = [pytest.mark.process, pytest.mark.external]


async def redis_value(reader: asyncio.StreamReader) -> bytes:
    line = await reader.readuntil()
    if line.startswith(b"*"):
        return line + b"".join([await redis_value(reader) for _ in range(int(line[1:]))])
    if line.startswith(b"$") and int(line[1:]) >= 0:
        return line + await reader.readexactly(int(line[1:]) + 2)
    return line


async def redis_reply(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    """Return a whole reply and its part with records. A fetch is answered with two values."""
    value = await redis_value(reader)
    return (value + await redis_value(reader), value) if value[:3] == b"*1\r" else (value, b"")


async def kafka_reply(reader: asyncio.StreamReader) -> tuple[bytes, bytes]:
    head = await reader.readexactly(4)
    body = await reader.readexactly(int.from_bytes(head))
    return head + body, body


@pytest.mark.parametrize("kind", ["redis", "kafka"])
async def test_lost_repeated_and_reordered_replies_run_each_record_once(
    kind: str, brokers: Callable[[str], Broker], sidecar: FakeSidecar, fenced: Seen
) -> None:
    broker, read = brokers(kind), redis_reply if kind == "redis" else kafka_reply
    name = await broker.stream()
    plan = [(b"  2  ", "lose"), (b"  5  ", "repeat"), (b"  8  ", "an older one first")]
    older: list[bytes] = []

    async def alter(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        while True:
            reply, records = await read(reader)
            if plan and plan[0][0] in records:
                older.append(reply)
                reply = {"lose": b"", "repeat": reply * 2}.get(plan.pop(0)[1], older[0] + reply)
            yield reply

    async with relay(broker, alter) as address, broker.source(name) as publisher:
        source = (
            RedisStreams(name, address, partitions=1, socket_timeout=3)
            if kind == "redis"
            else KafkaTopic(name, address, request_timeout_ms=3_000)
        )
        async with parti.Worker(fenced, sidecar.address, sources=[fenced.feed(source)]):
            for number in range(12):
                await publisher.publish("a", f"  {number}  ")
                await fenced.wait(number + 1)
    assert (fenced.by_key(), plan) == ({"a": list(range(12))}, [])
