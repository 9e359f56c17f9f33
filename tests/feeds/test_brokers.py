"""One suite for every source, against the real server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

import parti
from parti.feeds import Feed, SourceError
from parti.redis import RedisStreams
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command
from tests.feeds.memory import Seen, stored
from tests.feeds.relay import relay
from tests.feeds.servers import Broker, running
from tests.feeds.sources import source_of
from tests.support.relay import chunks

pytestmark = [pytest.mark.process, pytest.mark.external]

KEYS = [
    *(text.encode() for text in ("a.b", "a b", "Zoë 東京", "*", ">", "50%", "a%2Eb", "\r\n")),
    b"\0",
    b"\xff",
    b"." * 1024,
]


async def publish(broker: Broker, name: str, *payloads: object) -> None:
    async with broker.source(name) as source:
        for payload in payloads:
            await source.publish("a", str(payload))


async def test_any_key_and_payload_arrives_in_its_partition(broker: Broker, fenced: Seen) -> None:
    name = await broker.stream(4)
    payloads = {key: [b"", b"1", b"2"] for key in KEYS} | {b"large": [b"\xfe" * 1_000_000] * 3}
    async with (
        FakeSidecar(partitions=8) as sidecar,
        broker.source(name, 4) as source,
        parti.Worker(fenced, sidecar.address, sources=[fenced.feed(broker.source(name, 4))]),
        parti.Client(sidecar.address) as client,
    ):
        with pytest.raises(parti.NotExecuted, match="key"):
            await source.publish("")
        for key, sequence in payloads.items():
            for payload in sequence:
                await source.publish(key, payload, {"Status": "grün"})
        await fenced.wait(3 * len(payloads))
        for key in payloads:
            await source.send(client, key, "direct", {"Status": "grün"})
        assert all(one.partition == source.partition_of(one.key, 8) for one in fenced.messages)
    for key, sequence in payloads.items():
        assert [one.payload for one in fenced.messages if one.key == key] == [*sequence, b"direct"]
    assert {one.headers["Status"] for one in fenced.messages} == {"grün"}


async def test_a_broken_connection_loses_and_repeats_no_record(
    broker: Broker, sidecar: FakeSidecar, fenced: Seen
) -> None:
    name = await broker.stream()
    marks = [b" 100 ", b" 300 ", b" 550 "]
    await publish(broker, name, *(f" {number} " for number in range(600)))

    async def breaking(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
        before = b""
        async for data in chunks(reader):
            if marks and marks[0] in before + data:
                yield data[: max(0, data.find(marks.pop(0)))]
                return
            before = data[-4:]
            yield data

    async with relay(broker, breaking) as address:
        source = source_of(broker.kind, address, name, 1)
        async with parti.Worker(fenced, sidecar.address, sources=[fenced.feed(source)]):
            await fenced.wait(600)
    assert (fenced.by_key(), marks) == ({"a": list(range(600))}, [])


@pytest.mark.parametrize("kind", ["nats", "redis"])
async def test_a_feed_resumes_after_its_server_is_killed_and_restarted(
    kind: str, tmp_path: Path, sidecar: FakeSidecar, fenced: Seen
) -> None:
    with running(kind, tmp_path) as broker:
        name = await broker.stream()
        await publish(broker, name, 1)
        async with parti.Worker(
            fenced, sidecar.address, sources=[fenced.feed(broker.source(name))]
        ):
            await fenced.wait(1)
            if kind == "nats":
                await broker.edit(name)  # an edit must not look like a recreation
            broker.kill()
            await stored(sidecar, lambda one: one.error and one.lag is None)
            broker.start()
            await stored(sidecar, lambda one: one.lag == 0)
            await publish(broker, name, 2)
            await fenced.wait(2)
            await stored(sidecar, lambda one: not one.error)
    assert fenced.texts == ["1", "2"]


async def test_a_feed_starts_at_new_records_or_at_a_time(
    broker: Broker, sidecar: FakeSidecar
) -> None:
    name, seen = await broker.stream(), Seen()
    await publish(broker, name, 1)
    await asyncio.sleep(0.005)  # brokers count in milliseconds
    moment = datetime.now(UTC)
    await publish(broker, name, 2)
    source = broker.source(name)
    feeds = [Feed(source, name="new", start="new"), Feed(source, name="time", start=moment)]
    async with parti.Worker(seen, sidecar.address, sources=feeds[:1]):
        await stored(sidecar, lambda one: one.position)
    await publish(broker, name, 3)
    async with parti.Worker(seen, sidecar.address, sources=feeds):
        await seen.wait(3)
    found = sorted((one.feed, int(one.payload)) for one in seen.messages)
    assert found == [("new", 3), ("time", 2), ("time", 3)]


async def test_lag_is_reported_and_a_failing_record_becomes_a_dead_letter(
    broker: Broker, sidecar: FakeSidecar, seen: Seen
) -> None:
    name, dead = await broker.stream(), await broker.stream()
    await publish(broker, name, *range(20))
    seen.gates["3"], seen.failing = asyncio.Event(), {"3"}
    target = {"nats": f"{dead}.{{key}}", "redis": f"{dead}:0", "kafka": dead}[broker.kind]
    feed = seen.feed(broker.source(name), dead_letters=target, attempts=2)
    async with parti.Worker(seen, sidecar.address, sources=[feed], partition_credits=4):
        await stored(sidecar, lambda one: one.lag == 17)
        seen.gates["3"].set()
        await stored(sidecar, lambda one: (one.lag, one.dead_letters) == (0, 1))
    async with broker.source(dead) as source, contextlib.aclosing(source.read(0, "")) as letters:
        letter = await anext(letters)
    assert (letter.key, letter.payload, len(seen.texts)) == (b"a", b"3", 19)
    assert letter.headers["parti-error"] == "ValueError: not this one"


async def test_records_deleted_ahead_of_a_slow_reader_stop_it(
    broker: Broker, sidecar: FakeSidecar, fenced: Seen
) -> None:
    name = await broker.stream()
    await publish(broker, name, "first", *["x" * 600_000] * 10, "last")
    fenced.gates["first"] = asyncio.Event()
    async with parti.Worker(fenced, sidecar.address, sources=[fenced.feed(broker.source(name))]):
        await stored(sidecar, lambda one: fenced.begun)
        await broker.trim(name, keep=1)
        fenced.gates["first"].set()
        await stored(sidecar, lambda one: one.stopped)
        assert "last" not in fenced.begun
        await parti_command(f"feeds set-position {name} --all --to first --addr {sidecar.address}")
        await stored(sidecar, lambda one: "last" in fenced.begun and not one.stopped)


async def test_a_stream_that_was_recreated_is_noticed(
    broker: Broker, sidecar: FakeSidecar, seen: Seen
) -> None:
    name = await broker.stream()
    await publish(broker, name, 1, 2)
    async with parti.Worker(seen, sidecar.address, sources=[seen.feed(broker.source(name))]):
        await seen.wait(2)
    await broker.delete(name)
    await broker.create(name, 1)
    await publish(broker, name, 3, 4, 5)
    async with parti.Worker(seen, sidecar.address, sources=[seen.feed(broker.source(name))]):
        cause = "was deleted" if broker.kind == "redis" else "recreated"
        await stored(sidecar, lambda one: cause in one.stopped)
        await parti_command(f"feeds set-position {name} --all --to first --addr {sidecar.address}")
        await seen.wait(5)
    assert seen.by_key() == {"a": [1, 2, 3, 4, 5]}


async def test_a_mismatched_or_missing_stream_is_refused_at_start(
    broker: Broker, sidecar: FakeSidecar
) -> None:
    name = await broker.stream(3)
    with pytest.raises(SourceError, match="has 3 partitions and the cluster 1"):
        await parti.Worker(Seen(), sidecar.address, sources=[broker.source(name, 3)]).run()
    other, words = broker.source("absent"), "there is no"
    if broker.kind == "redis":
        other = RedisStreams(name, broker.address, partitions=3, key_hash="crc32")
        words = "by xxh3, not 3 partitions by crc32"
    with pytest.raises(SourceError, match=words):
        await parti.Worker(Seen(), sidecar.address, sources=[other]).run()
