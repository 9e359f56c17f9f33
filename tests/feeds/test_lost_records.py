"""One table for all brokers: whatever the source loses, no record is skipped silently.

Each case damages one stream, which three workers read with one feed for each way of reaching a
position. The old records have one key, so the other partition gets its position by skipping them.
"""

import asyncio
import contextlib
import itertools
import shutil
import time
from collections import defaultdict
from datetime import UTC, datetime

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

import parti
from parti.feeds import Feed
from parti.kafka import _topic
from parti.nats import _consumer
from parti.redis import _server
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import PREFIX, Checkpoint, checkpoint_of, slot_of
from tests.feeds.database import Database
from tests.feeds.servers import running
from tests.feeds.sources import source_of
from tests.process.ports import HOST
from tests.support.relay import Relay
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]

PRODUCERS = ["nats", "redis", "redis with own ids", "kafka", "kafka in transactions"]
DAMAGES = ["restarted", "tail lost", "restored", "recreated", "trimmed"]
IN_CI = {
    ("nats", "restarted"),
    ("nats", "tail lost"),
    ("redis", "restored"),
    ("redis with own ids", "recreated"),
    ("kafka in transactions", "recreated"),
}
CASES = [
    pytest.param(*case, marks=() if case in IN_CI else pytest.mark.long)
    for case in itertools.product(PRODUCERS, DAMAGES)
]
WAYS = ["record", "new", "time", "by-hand", "release-0.4", "database", "database-ahead"]
LOG_FILES = {"nats": "msgs/*.blk", "redis": "*.incr.aof", "kafka": "s*-0/*.log"}


@pytest.fixture(autouse=True)
def _quick_idle_readers(monkeypatch):
    monkeypatch.setattr(_consumer, "HEARTBEAT_S", 0.2)
    monkeypatch.setattr(_server, "BLOCK_MS", 200)
    monkeypatch.setattr(_topic, "IDLE_MS", 500)
    monkeypatch.setattr(_topic, "PAUSE_S_MAX", 0.05)


class Stream:
    """A stream of a broker, and the producer that writes to it."""

    def __init__(self, broker, producer):
        self.broker, self.producer = broker, producer
        self.timestamp_ms = int(time.time() + 1_800) * 1000  # after the start at a time
        # In NATS, only heartbeats move a partition past the records of another.
        self.partitions = 2 if broker.kind == "nats" else 1

    async def create(self):
        self.name = await self.broker.stream(self.partitions)
        async with self.source() as source:
            by_partition = {source.partition_of(key, 2): key for key in "abcdefgh"}
        self.keys = by_partition[0], by_partition[1]

    def source(self, address=None):
        return source_of(self.broker.kind, address or self.broker.address, self.name, 1)

    async def publish(self, *records):
        if self.producer == "redis with own ids":
            async with Redis(host=HOST, port=self.broker.port) as redis:
                last = await redis.xrevrange(f"{self.name}:0", count=1)
                for n, (key, text) in enumerate(records, int(last[0][0][:-2]) + 1 if last else 1):
                    await redis.xadd(f"{self.name}:0", {"key": key, "payload": text}, f"{n}-0")
        elif self.producer == "kafka in transactions":
            await self._publish_in_transactions(records)
        else:
            async with self.source() as source:
                for key, text in records:
                    await source.publish(key, text)

    async def _publish_in_transactions(self, records):
        """Publish with one timestamp. Old and new records have their markers at other offsets."""
        size = 2 if records[0][1].startswith("new") else 1
        settings = {"bootstrap_servers": self.broker.address, "transactional_id": self.name}
        async with AIOKafkaProducer(**settings) as producer:
            for start in range(0, len(records), size):
                async with producer.transaction():
                    for key, text in records[start : start + size]:
                        await producer.send_and_wait(
                            self.name, text.encode(), key.encode(), 0, self.timestamp_ms
                        )

    def remember(self):
        """Note the state to which `damage` goes back."""
        folder = self.broker.folder
        self.sizes = {one: one.stat().st_size for one in folder.rglob(LOG_FILES[self.broker.kind])}
        assert self.sizes
        shutil.copytree(folder, folder.with_name("copy"))

    async def damage(self, how):
        broker = self.broker
        if how == "recreated":
            await broker.delete(self.name)
            await broker.create(self.name, self.partitions)
        elif how != "trimmed":
            broker.kill()
            if how == "restored":
                shutil.rmtree(broker.folder)
                broker.folder.with_name("copy").rename(broker.folder)
            if how == "tail lost":
                for path, size in self.sizes.items():
                    path.write_bytes(path.read_bytes()[:size])
            broker.start()


class Reader:
    """A cluster of two partitions, and a worker that can be stopped and started."""

    def __init__(self, stream, address, sidecar, client, moment):
        self.stream, self.address, self.sidecar, self.client = stream, address, sidecar, client
        self.moment = moment
        self.database = Database()
        self.handled = defaultdict(list)
        self.damaged = False
        self.worker = contextlib.AsyncExitStack()

    async def handle(self, message):
        # Hold this feed at the position of its start.
        if message.feed == "time" and not self.damaged:
            raise parti.GiveBack(0.1)
        if message.feed.startswith("database"):
            self.database.advance(message)
        self.handled[message.feed].append(message.payload.decode())

    async def start(self):
        source, starts = self.stream.source(self.address), {"new": "new", "time": self.moment}
        if self.stream.producer == "redis with own ids":  # its entries have no times
            starts["time"] = "new"
        feeds = [
            Feed(
                source,
                name=way,
                start=starts.get(way, "first"),
                positions=self.database.take_over if way.startswith("database") else None,
            )
            for way in WAYS
        ]
        worker = parti.Worker(self.handle, self.sidecar.address, sources=feeds)
        await self.worker.enter_async_context(worker)

    async def put(self, way, checkpoint):
        for partition in (0, 1):
            await self.client.kv.put(f"{PREFIX}{way}/2/{partition}", checkpoint.encoded())

    async def until_all(self, holds):
        """Wait until `holds(slot, checkpoint)` for every slot, and return the checkpoints."""
        found = {}

        async def all_do():
            async for item in self.client.kv.range(PREFIX):
                found[slot_of(item.key)] = checkpoint_of(item.entry.value)
            return len(found) == 2 * len(WAYS) and all(itertools.starmap(holds, found.items()))

        try:
            await eventually(all_do, holds.__name__, 60)
        except AssertionError as error:
            error.add_note(str({slot: one for slot, one in found.items() if not holds(slot, one)}))
            raise
        return found


async def position_of(stream, payload):
    """Return a record's position as a release up to 0.4 writes it, and its proof."""
    async with (
        asyncio.timeout(60),
        stream.source() as source,
        contextlib.aclosing(source.read(0, "")) as items,
    ):
        async for item in items:
            if getattr(item, "payload", b"") == payload:
                bare, separator, proof = item.position.partition(source.proof_separator)
                return bare, separator + proof
    raise AssertionError


async def start_reader(stack, stream, address, moment):
    sidecar = await stack.enter_async_context(FakeSidecar(partitions=2))
    client = await stack.enter_async_context(parti.Client(sidecar.address))
    reader = Reader(stream, address, sidecar, client, moment)
    last, _ = await position_of(stream, b"old5")
    stack.callback(reader.database.close)
    stack.push_async_callback(reader.worker.aclose)
    await reader.put("by-hand", Checkpoint(0, wanted=f"after:{last.split('@')[0].split('/')[0]}"))
    await reader.put("release-0.4", Checkpoint(1, last, source_partitions=stream.partitions))
    await reader.start()

    def is_placed(slot, one):
        if slot.feed == "time":
            return one.position
        return one.position and one.lag is not None and ordinal(one.position) >= ordinal(last)

    await reader.until_all(is_placed)
    return reader


def ordinal(position):
    return [int(one) for one in position.split("@")[0].split("/")[0].split("-") if one]


@pytest.mark.parametrize(("producer", "damage"), CASES)
async def test_no_record_is_skipped_unless_the_feed_stops_or_counts_a_gap(
    producer, damage, brokers, tmp_path
):
    kind, restarts = producer.split()[0], damage not in ("recreated", "trimmed")
    async with contextlib.AsyncExitStack() as stack:
        broker = stack.enter_context(running(kind, tmp_path)) if restarts else brokers(kind)
        stream = Stream(broker, producer)
        await stream.create()
        old = [(stream.keys[0], f"old{n}") for n in range(6)]
        new = [(stream.keys[n % 2], f"new{n}") for n in range(20)]
        await stream.publish(*old[:2])
        if restarts:
            stream.remember()
        await stream.publish(*old[2:5])
        await asyncio.sleep(0.005)  # brokers count in milliseconds
        moment = datetime.now(UTC)
        await stream.publish(old[5])

        relay = await stack.enter_async_context(Relay(broker.relayed_port, port=broker.port + 1))
        addresses = {"running": broker.address, "cut off": relay.address, "stopped": broker.address}
        readers = {
            state: await start_reader(stack, stream, address, moment)
            for state, address in addresses.items()
        }
        await readers["stopped"].worker.aclose()
        # As after a crash before a commit, the database has a later position than the checkpoint.
        bare, proof = await position_of(stream, b"old3")
        behind = Checkpoint(1, bare, bare, source_partitions=stream.partitions, proofs=(proof,))
        await readers["stopped"].client.kv.put(f"{PREFIX}database-ahead/2/0", behind.encoded())
        await relay.close()

        await stream.damage(damage)
        await stream.publish(*new)
        if damage == "trimmed":
            await broker.trim(stream.name, keep=4)
        for reader in readers.values():
            reader.damaged = True
        await relay.__aenter__()
        await readers["stopped"].start()

        for state, reader in readers.items():
            await check(reader, state, new, intact=damage == "restarted")


async def check(reader, state, new, *, intact):
    def unhandled(slot):
        own = [text for key, text in new if key == reader.stream.keys[slot.partition]]
        return [text for text in own if text not in reader.handled[slot.feed]], own[-1]

    def has_hidden_nothing(slot, one):
        missing, last = unhandled(slot)
        return one.stopped or (last not in missing and (one.gaps or not missing))

    for slot, one in (await reader.until_all(has_hidden_nothing)).items():
        assert not (intact and (one.stopped or one.gaps)), (state, slot, one)
        if one.stopped:
            assert "set-position" in one.error
    for way, texts in reader.handled.items():
        assert len(set(texts)) == len(texts), (state, way, texts)
