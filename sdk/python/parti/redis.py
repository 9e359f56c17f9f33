"""Redis Streams as a source: `Worker(handle, sources=[RedisStreams("orders", partitions=64)])`.

Partition 7 is the stream `orders:7`. An entry has the fields `key` and `payload`; others are
headers. A position is `ID/NUMBER`: ids say nothing about how many entries lie between them, so
entries are counted too. Redis 7 counts what was ever added, which gives lag and gaps.
"""

from __future__ import annotations

import os
import re
from collections.abc import AsyncGenerator, Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from parti._arguments import as_bytes, as_text, bounded, checked_key
from parti.feeds import Gap, Progress, Record, Source, SourceError
from parti.feeds import _limits as limits
from parti.feeds._hashes import KeyHash, hash_named
from parti.feeds._settings import checked_url
from parti.feeds._source import NotOpenError
from parti_common.extras import why_not_imported
from parti_common.text.user_input import bare

try:
    from redis.asyncio import Redis
    from redis.asyncio.retry import Retry
    from redis.backoff import NoBackoff
    from redis.exceptions import ResponseError
except ImportError as _error:
    raise ImportError(f"parti.redis {why_not_imported('redis', _error)}") from None

__all__ = ["RedisStreams"]

BLOCK_MS: Final = 2_000
PARTITIONS_MAX: Final = 65_536
CONNECTIONS_MAX: Final = 10_000  # one for each owned partition; as many as a server takes
FIRST_FETCH_RECORDS: Final = 4  # XREAD has no limit in bytes, so sizes are learnt first
_POSITION: Final = re.compile(r"([0-9]+-[0-9]+)(?:/([0-9]+))?")
_BEGINNING: Final = "0-0"
_SEQUENCE_MAX: Final = 2**64 - 1


class _Extent(NamedTuple):
    """What a stream holds."""

    added: int = 0
    deleted: int = 0
    first_id: str = ""  # empty: it has no entry
    last_id: str = _BEGINNING

    def begins_after(self, entry_id: str) -> bool:
        return not self.first_id or _ordered(entry_id) < _ordered(self.first_id)


class RedisStreams(Source):
    """One stream for each partition, read without a consumer group."""

    def __init__(
        self,
        name: str,
        url: str | None = None,
        *,
        partitions: int,
        key_hash: KeyHash = "xxh3",
        **options: Any,
    ) -> None:
        """Name the streams; nothing connects before `open`.

        Args:
            name: before the number of each stream; also the name of the feed.
            url: default `$REDIS_URL`, then redis://127.0.0.1:6379.
            partitions: how many streams there are. The first to open them notes it in Redis.
            key_hash: by which publishers choose the stream.
            **options: of `redis.asyncio.from_url`, such as `password`.
        """
        self.name = as_text(name, "name")
        self.partitions = bounded(partitions, "number of partitions", 1, PARTITIONS_MAX)
        self._hash = hash_named(key_hash)
        self._layout = f"{partitions} partitions by {key_hash}"
        url = bare(as_text(url or os.environ.get("REDIS_URL", ""), "URL")) or "127.0.0.1"
        self._url = checked_url(url if "://" in url else f"redis://{url}", "Redis")
        self._options = {
            "max_connections": CONNECTIONS_MAX,
            "socket_timeout": limits.CALL_S_MAX,
            "socket_connect_timeout": limits.CALL_S_MAX,
            "retry": Retry(NoBackoff(), 0),  # it would publish twice
            **options,
            "protocol": 2,
            "decode_responses": False,
        }
        self._opened: Any = None

    async def open(self) -> None:
        key = f"{self.name}:layout"
        try:
            self._opened = Redis.from_url(self._url, **self._options)
            if await self._redis.get(key) is None:
                await self._redis.set(key, self._layout, nx=True)
        except (TypeError, ValueError) as error:
            raise SourceError(f"the URL or an option of Redis is wrong: {error}") from None
        noted = (await self._redis.get(key)).decode(errors="replace")
        if noted != self._layout:
            raise SourceError(f"the key {key} says {noted}, not {self._layout}")

    async def close(self) -> None:
        redis, self._opened = self._opened, None
        if redis is not None:
            await redis.aclose()

    def hash_of(self, key: bytes) -> int:
        return self._hash(key)

    async def publish(
        self,
        key: bytes | str,
        payload: bytes | str = b"",
        headers: Mapping[str, str] | None = None,
        *,
        maxlen: int | None = None,
    ) -> None:
        """Store a record, and keep about `maxlen` in its partition.

        After an error it is unknown whether it was stored.
        """
        record = Record("", checked_key(key), as_bytes(payload, "payload"), headers or {})
        stream = self._stream(self.partition_of(record.key))
        await self._redis.xadd(stream, _fields_of(record), maxlen=maxlen)

    async def read(
        self, partition: int, after: str
    ) -> AsyncGenerator[Record | Progress | Gap, None]:
        stream, count = self._stream(partition), FIRST_FETCH_RECORDS
        at, number = _parsed(after)
        while True:
            entries, extent = await self._fetch(stream, at, count)
            _check_reaches(stream, extent, at)
            trimmed_since = entries and extent.begins_after(entries[0][0].decode())
            if extent.begins_after(at) and not trimmed_since:
                if number is not None and number != extent.deleted:
                    yield Gap(f"{at}/{extent.deleted}", _lost(stream, extent.deleted - number))
                number = extent.deleted
            largest_bytes = 1
            for entry_id, fields in entries:
                at = entry_id.decode()
                number = extent.added if at == extent.last_id else _next(number)
                largest_bytes = max(largest_bytes, sum(map(len, fields.values())))
                yield _record(_position(at, number), fields)
            if entries:
                fitting = limits.FETCH_BYTES_MAX // largest_bytes
                count = max(1, min(fitting, 4 * count, limits.FETCH_RECORDS_MAX))
            else:
                yield Progress(_position(at, number))

    async def lag(self, partition: int, after: str) -> int | None:
        extent = await self._extent(partition)
        at, number = _parsed(after)
        if _ordered(at) >= _ordered(extent.last_id):
            return 0
        if extent.begins_after(at):
            return extent.added - extent.deleted
        return None if number is None else max(0, extent.added - number)

    async def position_at(self, partition: int, moment: datetime | None) -> str:
        extent = await self._extent(partition)
        if moment is not None:
            before_ms = max(0, int(moment.timestamp() * 1000) - 1)
            if before_ms < _ordered(extent.last_id)[0]:
                return f"{before_ms}-{_SEQUENCE_MAX}"
        return _position(extent.last_id, extent.added)

    async def put_aside(self, target: str, record: Record) -> None:
        """`target` is the key of a stream."""
        await self._redis.xadd(target, _fields_of(record))

    @property
    def _redis(self) -> Any:
        if self._opened is None:
            raise NotOpenError.of(self)
        return self._opened

    def _stream(self, partition: int) -> str:
        return f"{self.name}:{partition}"

    async def _extent(self, partition: int) -> _Extent:
        try:
            return _extent_of(await self._redis.xinfo_stream(self._stream(partition)))
        except ResponseError as error:
            return _extent_of(error)

    async def _fetch(self, stream: str, after: str, count: int) -> tuple[list[Any], _Extent]:
        """Entries, and what the stream held right after they were read."""
        pipeline = self._redis.pipeline(transaction=False)
        pipeline.xread({stream: after}, count, BLOCK_MS).xinfo_stream(stream)
        found, info = await pipeline.execute(raise_on_error=False)
        if isinstance(found, Exception):
            raise found
        entries = found[0][1] if found else []
        if entries and _ordered(entries[0][0].decode()) <= _ordered(after):
            # Replies carry no number, so a connection that is out of step would stay so.
            await self._redis.connection_pool.disconnect()
            raise ConnectionError(f"{stream} was answered with entries that were read before")
        return entries, _extent_of(info)


def _extent_of(info: Any) -> _Extent:
    if isinstance(info, Exception):
        if "no such key" in str(info):
            return _Extent()
        raise info
    if "entries-added" not in info:
        raise SourceError("feeds need Redis 7 or later")
    added, length = info["entries-added"], info["length"]
    first_id = info["first-entry"][0].decode() if length else ""
    return _Extent(added, added - length, first_id, info["last-generated-id"].decode())


def _check_reaches(stream: str, extent: _Extent, at: str) -> None:
    """Ids are times, so a stream that is made anew goes on behind the old one; own ids may not."""
    if extent.added and _ordered(extent.last_id) < _ordered(at):
        raise SourceError(
            f"{stream} ends at {extent.last_id}, before position {at}: choose one with "
            "`parti feeds set-position`"
        )


def _lost(stream: str, count: int) -> str:
    if count < 0:
        return f"{stream} was deleted, with whatever had not been read"
    return f"{stream} has lost {count} records that were not read"


def _parsed(position: str) -> tuple[str, int | None]:
    found = _POSITION.fullmatch(position or _BEGINNING)
    if found is None:
        raise SourceError(f"{position!r} is no position in a Redis stream: give an entry's id")
    return found[1], None if found[2] is None else int(found[2])


def _position(entry_id: str, number: int | None) -> str:
    return entry_id if number is None else f"{entry_id}/{number}"


def _next(number: int | None) -> int | None:
    return None if number is None else number + 1


def _ordered(entry_id: str) -> tuple[int, ...]:
    return tuple(map(int, entry_id.split("-")))


def _record(position: str, fields: dict[bytes, bytes]) -> Record:
    key, payload = fields.pop(b"key", b""), fields.pop(b"payload", b"")
    headers = {k.decode(errors="replace"): v.decode(errors="replace") for k, v in fields.items()}
    return Record(position, key, payload, headers)


def _fields_of(record: Record) -> dict[str, bytes | str]:
    if "key" in record.headers or "payload" in record.headers:
        raise ValueError("no header can be named key or payload: an entry has such fields")
    return {"key": record.key, "payload": record.payload, **record.headers}
