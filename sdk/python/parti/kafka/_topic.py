"""The source for a Kafka topic.

Partitions are read with assign and seek, without a consumer group, so a move pauses only one
partition. A position is `OFFSET@TIMESTAMP`. Reading starts by fetching that record again: if its
timestamp differs, the topic was recreated.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

from parti._arguments import as_bytes, as_text, checked_key, header_texts
from parti.feeds import Gap, Progress, Record, Source, SourceError
from parti.feeds import _limits as limits
from parti.feeds._failures import dead_letter_headers
from parti.feeds._hashes import KeyHash, hash_named
from parti.feeds._settings import servers_of
from parti.feeds._source import NotOpenError
from parti.feeds._tasks import SharedCall
from parti.kafka._clients import START_GRACE_S, Clients, accepted_by

# After this long without a record, a reader checks that the broker still answers.
IDLE_MS: Final = 5_000
PUBLISH_S_MAX: Final = 30.0
_DEFAULTS: Final = {
    "client_id": "parti",
    "isolation_level": "read_committed",
    # Keep fetches short, because a newly assigned partition waits for the fetch in flight.
    "fetch_max_wait_ms": 100,
    "max_partition_fetch_bytes": limits.FETCH_BYTES_MAX,
    "metadata_max_age_ms": 30_000,
    "request_timeout_ms": int(limits.CALL_S_MAX * 1000),
    "enable_idempotence": True,
}
_FIXED: Final = {"group_id": None, "enable_auto_commit": False, "auto_offset_reset": "none"}
_POSITION: Final = re.compile(r"(-1|[0-9]+)(?:@(-?[0-9]+))?")


class KafkaTopic(Source):
    """An existing topic, whose partition count equals or divides that of the cluster."""

    def __init__(
        self,
        topic: str,
        servers: str | Sequence[str] | None = None,
        *,
        key_hash: KeyHash = "murmur2",
        **options: Any,
    ) -> None:
        """Describe a topic. Nothing connects before `open`.

        Args:
            topic: the name of the topic and of the feed.
            servers: the default is `$KAFKA_BOOTSTRAP_SERVERS`, then 127.0.0.1:9092.
            key_hash: the producers' hash: "murmur2" (Java, aiokafka), "crc32" (librdkafka) or
                "sarama" (Go). For any other, use `Feed(source, free_placement=True)`.
            **options: passed to aiokafka's consumer and producer, such as `security_protocol`.
        """
        known = accepted_by(AIOKafkaConsumer, options) | accepted_by(AIOKafkaProducer, options)
        for name in options:
            if name not in known or name in _FIXED or name.endswith("serializer"):
                raise TypeError(f"KafkaTopic takes no option {name}")
        self.name = as_text(topic, "topic")
        self._hash = hash_named(key_hash)
        found = servers_of(servers, "KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
        if any("@" in one for one in found):  # the client would log the password as a host name
            raise ValueError("a Kafka server is HOST:PORT: give a password as sasl_plain_password=")
        for scheme in {one.rpartition("://")[0].upper() for one in found} & {"SSL", "SASL_SSL"}:
            if "SSL" not in options.get("security_protocol", ""):
                raise ValueError(f'{scheme}:// needs security_protocol="{scheme}" and ssl_context=')
        hosts = [one.rpartition("://")[2] for one in found]
        self._options = {**_DEFAULTS, "bootstrap_servers": hosts, **options, **_FIXED}
        self._opened: Clients | None = None
        self._recover = SharedCall(self._bootstrap_again)

    async def open(self) -> None:
        self._opened = await self._new_clients()
        self.partitions = self._opened.partitions

    async def close(self) -> None:
        await self._recover.close(START_GRACE_S)
        clients, self._opened = self._opened, None
        if clients is not None:
            await clients.close()

    def hash_of(self, key: bytes) -> int:
        return self._hash(key)

    async def publish(
        self, key: bytes | str, payload: bytes | str = b"", headers: Mapping[str, str] | None = None
    ) -> None:
        """Store a record. After an error the record may or may not be stored."""
        encoded = _encoded(header_texts(headers or {}))
        key, payload = checked_key(key), as_bytes(payload, "payload")
        await self._store(self.name, self.partition_of(key), key, payload, encoded)

    async def read(
        self, partition: int, after: str
    ) -> AsyncGenerator[Record | Progress | Gap, None]:
        where = TopicPartition(self.name, partition)
        first, end = await self._extent(where)
        at, timestamp = _parsed(after) if after else (first - 1, None)
        if at >= end:
            raise self._recreated(after)
        if at + 1 < first:
            text = f"{self.name} has deleted offsets {at + 1} to {first - 1}, which were not read"
            yield Gap(str(first - 1), text)
            return
        clients = self._clients
        async with clients.consumer(where, max(at, first)) as consumer:
            while clients is self._opened:
                records = await clients.fetch(consumer, where, IDLE_MS)
                for one in records:
                    if one.offset > at:
                        record = _record(one)
                        at, timestamp, after = one.offset, one.timestamp, record.position
                        yield record
                    elif timestamp not in (None, one.timestamp):
                        raise self._recreated(after)
                if not records:
                    # The consumer's position also advances over transaction markers, which are not
                    # records.
                    reached = await consumer.position(where) - 1
                    await self._extent(where)
                    yield Progress(str(reached) if reached > at else after or str(at))

    async def lag(self, partition: int, after: str) -> int:
        first, end = await self._extent(TopicPartition(self.name, partition))
        return max(0, end - max(first, _parsed(after or "-1")[0] + 1))

    async def position_at(self, partition: int, moment: datetime | None) -> str:
        where = TopicPartition(self.name, partition)
        _, offset = await self._extent(where)
        if moment is not None:
            times = {where: max(0, int(moment.timestamp() * 1000))}
            if found := (await self._clients.metadata.offsets_for_times(times))[where]:
                offset = found.offset
        return str(offset - 1)

    async def put_aside(self, target: str, record: Record) -> None:
        """Write an exact copy of the record, plus the dead-letter headers, to topic `target`."""
        if (one := record.original) is None:
            headers = _encoded(record.headers)
            await self._store(target, None, record.key or None, record.payload, headers)
        else:
            headers = [*one.headers, *_encoded(dead_letter_headers(record))]
            # aiokafka refuses a record that has neither a key nor a value.
            key = b"" if one.key is None and one.value is None else one.key
            await self._store(target, None, key, one.value, headers)

    @property
    def _clients(self) -> Clients:
        if self._opened is None:
            raise NotOpenError.of(self)
        return self._opened

    async def _new_clients(self) -> Clients:
        clients = Clients(self.name, self._options)
        try:
            await clients.open()
        except BaseException:
            await clients.close()
            raise
        return clients

    @contextlib.asynccontextmanager
    async def _recovering(self) -> AsyncIterator[Clients]:
        """Lend the clients. If the block fails, replace them in case all brokers have moved."""
        try:
            yield self._clients
        except (KafkaError, TimeoutError):
            with contextlib.suppress(KafkaError):  # the first error is the one to report
                await self._recover()
            raise

    async def _bootstrap_again(self) -> None:
        """Replace clients that reach no broker: aiokafka uses the bootstrap servers only once."""
        previous = self._clients
        if not await previous.reach_a_broker():
            self._opened = await self._new_clients()
            await previous.close()

    async def _extent(self, where: Any) -> tuple[int, int]:
        """Return the first offset of a partition and the offset after its last record."""
        async with self._recovering() as clients:
            first = await clients.metadata.beginning_offsets([where])
            end = await clients.metadata.end_offsets([where])
        count = len(clients.metadata.partitions_for_topic(self.name) or ())
        if count > self.partitions:
            raise SourceError(
                f"{self.name} has grown to {count} partitions, so its keys have moved: restart the "
                "workers and choose positions with `parti feeds set-position`"
            )
        return first[where], end[where]

    def _recreated(self, position: str) -> SourceError:
        return SourceError(
            f"{self.name} was recreated or truncated, so it does not contain position {position}: "
            "choose a position with `parti feeds set-position`"
        )

    async def _store(
        self,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        headers: list[tuple[str, bytes]],
    ) -> None:
        async with self._recovering() as clients, asyncio.timeout(PUBLISH_S_MAX):
            producer = await clients.producer()
            await producer.send_and_wait(topic, value, key, partition, headers=headers)


def _encoded(headers: Mapping[str, str]) -> list[tuple[str, bytes]]:
    return [(name, value.encode()) for name, value in headers.items()]


def _parsed(position: str) -> tuple[int, int | None]:
    """Return the offset and, if present, the timestamp in a position."""
    found = _POSITION.fullmatch(position)
    if found is None:
        raise SourceError(f"invalid position {position!r} in a Kafka topic: give an offset")
    return int(found[1]), None if found[2] is None else int(found[2])


def _record(one: Any) -> Record:
    headers = {name: (value or b"").decode(errors="replace") for name, value in one.headers}
    if one.value is None:
        headers["parti-tombstone"] = "true"
    return Record(f"{one.offset}@{one.timestamp}", one.key or b"", one.value or b"", headers, one)
