"""A Kafka topic as a source: `Worker(handle, sources=[KafkaTopic("orders")])`.

Partitions are read by assign and seek, without a consumer group: Kafka decides nothing, and a move
stops one partition. A position is `OFFSET@TIMESTAMP`. Reading begins with that record once more:
if it has another time, the topic was made anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import re
from collections.abc import AsyncGenerator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from parti._arguments import as_bytes, as_text, checked_key, header_texts
from parti.feeds import Gap, Progress, Record, Source, SourceError
from parti.feeds import _limits as limits
from parti.feeds._hashes import KeyHash, hash_named
from parti.feeds._settings import servers_of
from parti.feeds._source import NotOpenError
from parti.feeds._tasks import SharedCall, is_cancelled
from parti_common.extras import why_not_imported

try:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
    from aiokafka.errors import OffsetOutOfRangeError
except ImportError as _error:
    raise ImportError(f"parti.kafka {why_not_imported('kafka', _error)}") from None

__all__ = ["KafkaTopic"]

IDLE_MS: Final = 5_000  # then a reader asks whether the broker is still there
START_GRACE_S: Final = 3.0  # a client that is cancelled as it starts leaves a connection open
PUBLISH_S_MAX: Final = 30.0
_DEFAULTS: Final = {
    "client_id": "parti",
    "isolation_level": "read_committed",
    "fetch_max_wait_ms": 100,  # a partition that comes here waits for the fetch under way
    "max_partition_fetch_bytes": limits.FETCH_BYTES_MAX,
    "metadata_max_age_ms": 30_000,
    "request_timeout_ms": int(limits.CALL_S_MAX * 1000),
    "enable_idempotence": True,
}
_FIXED: Final = {"group_id": None, "enable_auto_commit": False, "auto_offset_reset": "none"}
_POSITION: Final = re.compile(r"(-1|[0-9]+)(?:@(-?[0-9]+))?")


class KafkaTopic(Source):
    """A topic that exists; it has as many partitions as the cluster, or a divisor of that."""

    def __init__(
        self,
        topic: str,
        servers: str | Sequence[str] | None = None,
        *,
        key_hash: KeyHash = "murmur2",
        **options: Any,
    ) -> None:
        """Name a topic; nothing connects before `open`.

        Args:
            topic: its name, which is also that of the feed.
            servers: default `$KAFKA_BOOTSTRAP_SERVERS`, then 127.0.0.1:9092.
            key_hash: of its producers: "murmur2" (Java, aiokafka) or "crc32" (librdkafka).
            **options: of aiokafka's consumer and producer, such as `security_protocol`.
        """
        known = _taken_by(AIOKafkaConsumer, options) | _taken_by(AIOKafkaProducer, options)
        for name in options:
            if name not in known or name in _FIXED or name.endswith("serializer"):
                raise TypeError(f"KafkaTopic takes no option {name}")
        self.name = as_text(topic, "topic")
        self._hash = hash_named(key_hash)
        found = servers_of(servers, "KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
        if any("@" in one for one in found):  # the client would log it as the name of a host
            raise ValueError("a Kafka server is HOST:PORT: give a password as sasl_plain_password=")
        for scheme in {one.rpartition("://")[0].upper() for one in found} & {"SSL", "SASL_SSL"}:
            if "SSL" not in options.get("security_protocol", ""):
                raise ValueError(f'{scheme}:// needs security_protocol="{scheme}" and ssl_context=')
        hosts = [one.rpartition("://")[2] for one in found]
        self._options = {**_DEFAULTS, "bootstrap_servers": hosts, **options, **_FIXED}
        self._clients = contextlib.AsyncExitStack()
        self._asker: Any = None  # of its own: questions would wait behind fetches
        self._producer: Any = None
        self._start_producer = SharedCall(self._new_producer)
        # A consumer has one offset for a partition: a second reader of it needs another consumer.
        self._consumers: list[tuple[Any, set[int]]] = []
        self._add_consumer = SharedCall(self._new_consumer)

    async def open(self) -> None:
        asker = await self._started(AIOKafkaConsumer)
        if self.name not in await asker.topics():  # asking for it by name could make it
            raise SourceError(f"there is no topic {self.name}, or this user may not see it")
        await asker.beginning_offsets([TopicPartition(self.name, 0)])
        self.partitions = len(asker.partitions_for_topic(self.name))
        self._asker = asker

    async def close(self) -> None:
        await self._add_consumer.close(START_GRACE_S)
        await self._start_producer.close(START_GRACE_S)
        self._asker, self._producer, self._consumers = None, None, []
        await self._clients.aclose()

    def hash_of(self, key: bytes) -> int:
        return self._hash(key)

    async def publish(
        self, key: bytes | str, payload: bytes | str = b"", headers: Mapping[str, str] | None = None
    ) -> None:
        """Store a record. After an error it is unknown whether it was stored."""
        headers = header_texts(headers or {})
        if self._asker is None:
            raise NotOpenError.of(self)
        record = Record("", checked_key(key), as_bytes(payload, "payload"), headers)
        await self._store(self.name, self.partition_of(record.key), record)

    async def read(
        self, partition: int, after: str
    ) -> AsyncGenerator[Record | Progress | Gap, None]:
        where = TopicPartition(self.name, partition)
        first, end = await self._extent(where)
        at, timestamp = _parsed(after) if after else (first - 1, None)
        if at >= end:
            raise self._made_anew(after)
        if at + 1 < first:
            text = f"{self.name} has deleted offsets {at + 1} to {first - 1}, which were not read"
            yield Gap(str(first - 1), text)
            return
        async with self._consumer(where, max(at, first)) as consumer:
            while True:
                records = (await consumer.getmany(where, timeout_ms=IDLE_MS)).get(where, ())
                for one in records:
                    if one.offset > at:
                        record = _record(one)
                        at, timestamp, after = one.offset, one.timestamp, record.position
                        yield record
                    elif timestamp not in (None, one.timestamp):
                        raise self._made_anew(after)
                if not records:
                    await self._extent(where)
                    reached = await consumer.position(where) - 1  # marks of transactions count
                    yield Progress(str(reached) if reached > at else after or str(at))

    async def lag(self, partition: int, after: str) -> int:
        first, end = await self._extent(TopicPartition(self.name, partition))
        return max(0, end - max(first, _parsed(after or "-1")[0] + 1))

    async def position_at(self, partition: int, moment: datetime | None) -> str:
        where = TopicPartition(self.name, partition)
        _, offset = await self._extent(where)
        if moment is not None:
            times = {where: max(0, int(moment.timestamp() * 1000))}
            if found := (await self._asker.offsets_for_times(times))[where]:
                offset = found.offset
        return str(offset - 1)

    async def put_aside(self, target: str, record: Record) -> None:
        """`target` is a topic."""
        await self._store(target, None, record)

    async def _extent(self, where: Any) -> tuple[int, int]:
        """The first offset and the one behind the last."""
        first = await self._asker.beginning_offsets([where])
        end = await self._asker.end_offsets([where])
        count = len(self._asker.partitions_for_topic(self.name) or ())
        if count > self.partitions:
            raise SourceError(f"{self.name} has grown to {count} partitions: its keys have moved")
        return first[where], end[where]

    def _made_anew(self, position: str) -> SourceError:
        return SourceError(
            f"{self.name} was made anew or has lost its end, so position {position} is not in it: "
            "choose one with `parti feeds set-position`"
        )

    @contextlib.asynccontextmanager
    async def _consumer(self, where: Any, offset: int) -> AsyncGenerator[Any, None]:
        while not (free := [one for one in self._consumers if where.partition not in one[1]]):
            await self._add_consumer()
        consumer, in_use = free[0]
        in_use.add(where.partition)
        try:
            consumer.seek(where, offset)
            consumer.resume(where)
            with contextlib.suppress(OffsetOutOfRangeError):  # the next read finds out why
                yield consumer
        finally:
            in_use.remove(where.partition)
            consumer.pause(where)
            consumer.seek(where, offset)  # drops what it has fetched

    async def _new_consumer(self) -> None:
        """It has all partitions, paused: another `assign` would reset those that are being read."""
        if self._consumers and not self._consumers[-1][1]:
            return
        consumer = await self._started(AIOKafkaConsumer)
        everything = [TopicPartition(self.name, number) for number in range(self.partitions)]
        consumer.assign(everything)
        consumer.pause(*everything)
        for where in everything:
            consumer.seek(where, 0)
        self._consumers.append((consumer, set()))

    async def _new_producer(self) -> None:
        if self._producer is None:
            self._producer = await self._started(AIOKafkaProducer)

    async def _started(self, kind: Any) -> Any:
        try:
            client = kind(**_taken_by(kind, self._options))
        except ValueError as error:
            raise SourceError(f"an option of Kafka is wrong: {error}") from None
        try:
            await client.start()
        except BaseException:
            await _stop(client)
            raise
        self._clients.push_async_callback(_stop, client)
        return client

    async def _store(self, topic: str, partition: int | None, record: Record) -> None:
        headers = [(name, value.encode()) for name, value in record.headers.items()]
        async with asyncio.timeout(PUBLISH_S_MAX):
            if self._producer is None:
                await self._start_producer()
            await self._producer.send_and_wait(
                topic, record.payload, record.key or None, partition, headers=headers
            )


async def _stop(client: Any) -> None:
    await asyncio.sleep(0)  # its tasks take a cancellation well only once they have begun
    try:
        await client.stop()
    except asyncio.CancelledError:
        # A consumer lets out that of a fetch which it has ended, and leaves its connections open.
        if isinstance(client, AIOKafkaConsumer):
            await client._client.close()  # noqa: SLF001 - a second `stop` does nothing
        if is_cancelled():
            raise


def _taken_by(kind: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    parameters = inspect.signature(kind).parameters
    return {name: value for name, value in options.items() if name in parameters}


def _parsed(position: str) -> tuple[int, int | None]:
    found = _POSITION.fullmatch(position)
    if found is None:
        raise SourceError(f"{position!r} is no position in a Kafka topic: give an offset")
    return int(found[1]), None if found[2] is None else int(found[2])


def _record(one: Any) -> Record:
    headers = {name: (value or b"").decode(errors="replace") for name, value in one.headers}
    if one.value is None:
        headers["parti-tombstone"] = "true"
    return Record(f"{one.offset}@{one.timestamp}", one.key or b"", one.value or b"", headers)
