"""Kafka: compacted transactions, exact dead letters, and brokers that change their address."""

import asyncio
import contextlib
from unittest.mock import AsyncMock

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

import parti
from parti.feeds import SourceError
from parti.kafka import KafkaTopic, _clients, _topic
from tests.feeds.memory import Seen, dead_letter_of_first_record, stored
from tests.support.relay import Relay
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external]

COMPACTED_AT_ONCE = {
    "cleanup.policy": "compact",
    "segment.ms": "100",
    "min.cleanable.dirty.ratio": "0.001",
    "delete.retention.ms": "100",
}


@pytest.fixture
def kafka(brokers):
    return brokers("kafka")


@contextlib.asynccontextmanager
async def consumer_of(kafka, topic):
    consumer = AIOKafkaConsumer(bootstrap_servers=kafka.address, isolation_level="read_committed")
    async with consumer:
        consumer.assign([TopicPartition(topic, 0)])
        consumer.seek(TopicPartition(topic, 0), 0)
        yield consumer


async def test_records_around_an_empty_control_batch_are_read(kafka, sidecar):
    await kafka.create("compacted", 1, COMPACTED_AT_ONCE)
    seen, sent = Seen(), []

    async def send():
        sent.append(str(len(sent)))
        await plain.send_and_wait("compacted", sent[-1].encode(), sent[-1].encode())

    async def cleaner_has_emptied_the_marker():
        await send()  # closes a segment, so that the cleaner runs again
        async with consumer_of(kafka, "compacted") as consumer:
            try:
                while await consumer.getmany(timeout_ms=200):
                    pass
            except KafkaError:
                return True
        return False

    async with (
        AIOKafkaProducer(bootstrap_servers=kafka.address) as plain,
        AIOKafkaProducer(bootstrap_servers=kafka.address, transactional_id="shop") as transactional,
    ):
        await send()
        for _ in range(20):  # compaction turns these into a run of unused offsets
            await plain.send_and_wait("compacted", b"replaced", b"1")
        await transactional.begin_transaction()
        await transactional.send_and_wait("compacted", b"aborted", b"a")
        # As after a crash, the next producer with this id aborts the open transaction.
        async with AIOKafkaProducer(bootstrap_servers=kafka.address, transactional_id="shop"):
            pass
        await eventually(cleaner_has_emptied_the_marker, "aiokafka's own consumer fails", 60)
        async with parti.Worker(seen, sidecar.address, sources=[kafka.source("compacted")]):
            await eventually(lambda: sent[-1] in seen.texts, "the last record has run", 60)
    assert [one for one in seen.texts if one != "replaced"] == sent


@pytest.mark.parametrize("policy", ["compact", "delete", "not readable"])
async def test_only_compaction_explains_a_missing_record_at_the_position(
    kafka, monkeypatch, policy
):
    name = f"missing-{policy.replace(' ', '-')}"
    await kafka.create(name, 1, {"cleanup.policy": "compact" if policy == "compact" else "delete"})
    if policy == "not readable":
        monkeypatch.setattr(_clients.Clients, "is_compacted", AsyncMock(return_value=None))
    async with AIOKafkaProducer(bootstrap_servers=kafka.address, transactional_id=name) as producer:
        for value in (b"before the marker at offset 1", b"after it"):
            async with producer.transaction():
                await producer.send(name, value, b"a")
    async with kafka.source(name) as source, contextlib.aclosing(source.read(0, "1@7~ab")) as items:
        if policy == "compact":
            assert (await anext(items)).payload == b"after it"
        elif policy == "delete":
            with pytest.raises(SourceError, match="truncated"):
                await anext(items)
        else:
            assert "DescribeConfigs" in (await anext(items)).text


@pytest.mark.parametrize("unread", [0, 1])
async def test_an_expired_marker_of_a_transaction_is_no_gap(kafka, sidecar, monkeypatch, unread):
    monkeypatch.setattr(_topic, "IDLE_MS", 20_000)  # the worker stops before a fetch is empty
    name, seen = await kafka.stream(), Seen()
    async with AIOKafkaProducer(bootstrap_servers=kafka.address, transactional_id=name) as producer:

        async def publish(value):
            async with producer.transaction():
                await producer.send(name, value, b"a")

        await publish(b"1")
        async with parti.Worker(seen, sidecar.address, sources=[kafka.source(name)]):
            await seen.wait(1)
        if unread:
            await publish(b"lost")
        await kafka.trim(name, 0)
        await publish(b"2")
    async with parti.Worker(seen, sidecar.address, sources=[kafka.source(name)]):
        await stored(sidecar, lambda one: one.stopped or "2" in seen.texts)
    assert seen.texts == (["1"] if unread else ["1", "2"])


@pytest.mark.parametrize(("key", "value"), [(b"a", None), (None, b"\xff"), (b"", b"")])
async def test_a_dead_letter_has_the_exact_bytes_of_its_record(kafka, sidecar, key, value):
    name, dead = await kafka.stream(), await kafka.stream()
    headers = [("trace", b"\xff\0"), ("tag", b"1"), ("tag", b"2"), ("null", None)]
    async with AIOKafkaProducer(bootstrap_servers=kafka.address) as producer:
        await producer.send_and_wait(name, value, key, headers=headers)
    await dead_letter_of_first_record(sidecar, kafka.source(name), dead)
    async with consumer_of(kafka, dead) as consumer:
        letter = await consumer.getone()
    assert (letter.key, letter.value, [*letter.headers[:4]]) == (key, value, headers)
    assert dict(letter.headers)["parti-error"] == b"ValueError: failed"


async def test_a_feed_bootstraps_again_when_all_brokers_have_moved(kafka, sidecar, monkeypatch):
    monkeypatch.setattr(_topic, "IDLE_MS", 200)
    topic, seen = await kafka.stream(), Seen()
    async with (
        Relay(kafka.relayed_port, port=kafka.port + 1) as advertised,
        Relay(kafka.relayed_port, port=kafka.port + 5) as bootstrap,
        kafka.source(topic) as publisher,
    ):
        source = KafkaTopic(topic, bootstrap.address, request_timeout_ms=3_000)
        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await publisher.publish("a", "1")
            await seen.wait(1)
            await bootstrap.close()
            await advertised.close()
            async with Relay(kafka.port, port=kafka.port + 5):
                await publisher.publish("a", "2")
                await seen.wait(2)
    assert seen.texts == ["1", "2"]


async def test_a_cancelled_stop_closes_the_connections_of_a_consumer(kafka):
    async with consumer_of(kafka, "absent") as consumer:
        await consumer.topics()  # opens a connection
        connections = list(consumer._client._conns.values())
        stopping = asyncio.create_task(_clients._stop(consumer))
        for _ in range(2):  # the second iteration begins the consumer's own `stop`
            await asyncio.sleep(0)
        stopping.cancel()
        await asyncio.wait({stopping})
        assert connections
        assert not any(each.connected() for each in connections)
