"""Records that a broker accepts and no partition reads are counted and named."""

import asyncio
import itertools
import json
import subprocess
import sys
from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.admin import NewPartitions
from nats import connect
from redis.asyncio import Redis

import parti
from parti.feeds import SourceError
from parti.feeds import _limits as limits
from parti.nats import NatsStream, prepare, stream_config
from parti.nats._server import ApiError, Server
from parti.testing import FakeSidecar
from tests.feeds.commands import parti_command, python
from tests.feeds.memory import Seen, stored
from tests.support.layout import ROOT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]


async def redeclared(nats, partitions):
    """Return a stream with a record of `a` from before it lost its transform, and two since."""
    name = await nats.stream(partitions)
    await nats.publish(f"{name}.a", 1)
    await nats.call("STREAM.UPDATE", name, {"name": name, "subjects": [f"{name}.*"]})
    await nats.publish(f"{name}.a", 2, 3)
    return name


async def test_the_records_of_a_redeclared_stream_are_reported_and_can_be_run(nats, monkeypatch):
    monkeypatch.setattr(limits, "STRAY_PAUSE_S_MAX", 0.1)
    name, seen = await redeclared(nats, 2), Seen()
    line = f"nats prepare {name} --subject {name}.* --partitions 2"
    command = [Path(sys.executable).with_name("parti"), *line.split(), "--server", nats.address]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    assert "updated" in done.stdout, done.stderr
    assert f"2 stray records in '{name}.a'" in done.stderr
    await nats.publish(f"{name}.a", 4)
    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[nats.source(name)]),
    ):
        await seen.wait(2)
        await stored(sidecar, lambda one: one.strays)
        [row] = json.loads(await parti_command(f"feeds list -o json --addr {sidecar.address}"))
        assert (row["strays"], row["stalled"], row["error"]) == (2, 0, "")
        assert f"{name}.a" in await parti_command(f"feeds list --addr {sidecar.address}")
        assert f"{name}.a" in await parti_command(f"feeds list {name} --addr {sidecar.address}")
        async with python(sidecar, nats, str(ROOT / "examples/feeds/republish.py"), name) as repair:
            assert await repair.wait() == 0
        await seen.wait(4)
        await stored(sidecar, lambda one: one.strays == 0 and not one.stray_text)
    assert seen.by_key() == {"a": [1, 4, 2, 3]}


async def test_prepare_restores_no_transform_that_would_move_keys(nats):
    name = await redeclared(nats, 2)
    with pytest.raises(SourceError, match="not 3"):
        await nats.create(name, 3)


@pytest.mark.parametrize(
    "template",
    ["{partition}.{key}", "{{.PartitionID}}", "a.{partition}.>", "{key}.{partition}", "*", "*.>"],
)
async def test_a_record_is_a_stray_exactly_if_no_filter_of_the_server_matches(nats, template):
    name, tokens = await nats.stream(), ("0", "1", "2", "01", "a")
    config = {"name": name, "subjects": [f"{name}.>"]}
    await nats.call("STREAM.UPDATE", name, config)
    tails = [one for size in (1, 2, 3) for one in itertools.product(tokens, repeat=size)]
    unread = {".".join((name, *tail)) for tail in tails}
    for subject in unread:
        await nats.publish(subject, 1)
    source = NatsStream(name, nats.address, subject=f"{name}.{template}", partitions=2)
    if (parsed := source._layout_of(config).template).transformed:
        await nats.call("STREAM.UPDATE", name, config | {"subject_transform": parsed.transform(2)})
    for partition in range(2):
        info = await nats.call("STREAM.INFO", name, {"subjects_filter": parsed.filter(partition)})
        unread -= set(info["state"]["subjects"])
    async with source:
        assert await source.stray_records() == dict.fromkeys(unread, 1)


async def test_a_large_stream_is_searched_only_for_untransformed_subjects(nats, monkeypatch):
    monkeypatch.setattr(limits, "STRAY_TRANSFORMED_MAX", 0)
    name = await redeclared(nats, 1)
    await nats.create(name, 1)
    async with nats.source(name) as source:
        assert await source.stray_records() == {f"{name}.a": 2}
        await nats.call("STREAM.PURGE", name, {"filter": f"{name}.*"})
        assert await source.stray_records() is None


async def test_the_subjects_of_a_healthy_stream_with_many_keys_are_never_listed(nats, monkeypatch):
    name, matched, call = await nats.stream(2), [], Server.call

    async def recording(server, verb, body=None, consumer=""):
        answer = await call(server, verb, body, consumer)
        matched.append(answer.get("total", 0))  # the subjects that the server had to sort
        return answer

    async with await connect(nats.address) as client:
        for key in range(12_000):
            await client.publish(f"{name}.{key}", b"1")
            if key % 4_000 == 3_999:
                await client.request(f"{name}.{key}", b"1", timeout=30)
    monkeypatch.setattr(Server, "call", recording)
    assert await prepare(stream_config(name, f"{name}.*", 2), nats.address) == "unchanged"
    async with nats.source(name) as source:
        assert await source.stray_records() is None
    assert set(matched) == {0}


@pytest.mark.parametrize(("keys", "is_searched"), [(12_000, True), (36_000, False)])
async def test_a_stream_without_a_transform_is_searched_while_its_subjects_may_fit_a_message(
    nats, keys, is_searched
):
    name = await nats.stream()
    await nats.call("STREAM.UPDATE", name, {"name": name, "subjects": [f"{name}.>"]})
    async with await connect(nats.address) as client:
        for key in range(keys):
            await client.publish(f"{name}.{key % 2}.{key}", b"1")
            if key % 4_000 == 3_999:
                await client.request(f"{name}.9.lost", b"1", timeout=30)
    subject = f"{name}.{{partition}}.{{key}}"
    async with NatsStream(name, nats.address, subject=subject, partitions=2) as source:
        expected = {f"{name}.9.lost": keys // 4_000} if is_searched else None
        assert await source.stray_records() == expected


@pytest.mark.parametrize("error", [ConnectionError("no answer"), ApiError("denied")], ids=repr)
async def test_prepare_restores_a_transform_although_the_count_fails(
    nats, monkeypatch, caplog, error
):
    name, call = await redeclared(nats, 2), Server.call

    async def failing(server, verb, body=None, consumer=""):
        if body and body.get("subjects_filter") == ">":
            raise error
        return await call(server, verb, body, consumer)

    monkeypatch.setattr(Server, "call", failing)
    assert await prepare(stream_config(name, f"{name}.*", 2), nats.address) == "updated"
    assert str(error) in caplog.text


async def test_redis_streams_with_other_numbers_are_strays(brokers, monkeypatch):
    broker, name = brokers("redis"), "odd[*]"
    likely, others = ["", ":2", ":-1"], [":01", ":700"]
    async with Redis.from_url(f"redis://{broker.address}") as redis:
        await redis.set(f"{name}:5", "no stream")
        for ending in (*likely, *others, ":0", ":1", ":dead", ":eu:3"):
            await redis.xadd(name + ending, {"key": "a"})
    async with broker.source(name, 2) as source:
        assert await source.stray_records() == {name + one: 1 for one in likely + others}
        monkeypatch.setattr(limits, "STRAY_NAMES_MAX", 0)
        assert await source.stray_records() == {name + one: 1 for one in likely}


@pytest.mark.timeout(300)
async def test_the_records_of_a_new_kafka_partition_are_strays(brokers):
    broker = brokers("kafka")
    name = await broker.stream()
    async with broker.source(name) as source:
        await source.publish("a")
        assert await source.stray_records() == {}
        async with broker.admin() as admin:
            await admin.create_partitions({name: NewPartitions(3)})
        async with AIOKafkaProducer(bootstrap_servers=broker.address) as producer:

            async def has_grown():
                await producer.client.force_metadata_update()
                return 2 in await producer.partitions_for(name)

            await eventually(has_grown, "the topic has grown")
            await producer.send_and_wait(name, b"1", partition=2)
        await source._clients.metadata._client.force_metadata_update()  # otherwise every 30 s
        assert await source.stray_records() == {"partition 2": 1}
