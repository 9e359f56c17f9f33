"""The interface for brokers: a log in partitions, which can be read from a position."""

from __future__ import annotations

import abc
import functools
import time
from collections.abc import AsyncGenerator, Mapping
from datetime import datetime, timedelta
from typing import Any, Self

import msgspec
import xxhash

from parti._arguments import as_bytes, checked_key, seconds
from parti._client import Client
from parti._errors import NotExecuted
from parti._values import Reply
from parti.feeds import _key_routing as meeting


class SourceError(Exception):
    """The source does not fit, and trying again will not help until a person has mended it.

    Raised by `open`, it ends the worker. Raised by `read`, it stops that partition of the feed.
    """


class NotOpenError(ConnectionError, RuntimeError):
    """A source cannot tell whether its broker is away or nobody has opened it."""

    @classmethod
    def of(cls, source: Source) -> Self:
        return cls(
            f"{source.name} is not open: its worker has not connected to the broker yet, or has "
            f"ended; without a worker, use `async with {type(source).__name__}(...)`"
        )


class Record(msgspec.Struct, frozen=True):
    """One record. Its position is short text that no other record of its partition has."""

    position: str
    key: bytes
    payload: bytes
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)
    original: Any = None  # the broker's own form, from which `put_aside` makes an exact copy


class Progress(msgspec.Struct, frozen=True):
    """The partition has no further record up to this position."""

    position: str


class Gap(msgspec.Struct, frozen=True):
    """The broker has deleted records that may not have been read; `text` says which."""

    position: str  # from which reading can go on
    text: str


class Source(abc.ABC):
    """A broker's stream. A subclass sets `name` and `partitions` and implements `read`.

    The worker does the rest: ownership, order, positions, pauses, and reading again after errors.
    It opens and closes its sources; for publishing alone there is `async with source`.
    """

    name: str  # of the feed, unless `Feed` gives another one
    partitions: int  # known after `open`; the cluster's number is a multiple of it
    _cluster_partitions = 0  # as far as `send` has learnt

    @abc.abstractmethod
    def read(self, partition: int, after: str) -> AsyncGenerator[Record | Progress | Gap, None]:
        """Yield the records behind a position (empty: all), in order, and wait for more.

        It may end or raise at any time, and is called again with the last position that it gave.
        Several calls may read one partition at the same time.
        """

    def hash_of(self, key: bytes) -> int:
        """The hash by which publishers choose the partition; by default that of `Client.send`.

        It may raise ConnectionError before `open`, if only the broker knows which hash that is.
        """
        return xxhash.xxh3_64_intdigest(key)

    def partition_of(self, key: bytes | str, count: int | None = None) -> int:
        """Where the records of a key run in a cluster of `count` partitions (default: as here)."""
        if not (count or hasattr(self, "partitions")):
            raise NotOpenError.of(self)
        return self.hash_of(as_bytes(key, "key")) % (count or self.partitions)

    async def send(
        self,
        client: Client,
        key: bytes | str,
        payload: bytes | str = b"",
        headers: Mapping[str, str] | None = None,
        *,
        timeout: float | timedelta = 30.0,  # noqa: ASYNC109 - goes with the message to the owner
        idempotent: bool = False,
    ) -> Reply:
        """As `Client.send`, to where the records of the key run. The source has to be open."""
        key, left_s = checked_key(key), seconds(timeout)
        deadline_s = time.monotonic() + left_s
        send = functools.partial(client.send, payload=payload, idempotent=idempotent)
        if meeting.agree(self.hash_of):
            return await send(key=key, headers=headers, timeout=left_s)
        headers = meeting.with_key(headers, key)
        while True:
            count = self._cluster_partitions or getattr(self, "partitions", 0)
            partition = self.partition_of(key, count)
            try:
                return await send(partition=partition, headers=headers, timeout=left_s)
            except NotExecuted as error:
                told, left_s = meeting.count_in(error), deadline_s - time.monotonic()
                if told <= count or left_s <= 0:
                    raise
                self._cluster_partitions = max(told, self._cluster_partitions)

    async def open(self) -> None:  # noqa: B027 - optional
        """Connect. If it raises, `close` is called, and then this again."""

    async def close(self) -> None:  # noqa: B027 - optional
        """Give up what `open` has taken, however far it came."""

    def check(self, count: int) -> None:
        """Raise SourceError unless a cluster of so many partitions can read this source."""
        if self.partitions < 1 or count % self.partitions:
            raise SourceError(
                f"{self.name} has {self.partitions} partitions and the cluster {count}: "
                "the cluster needs the same number or a multiple of it"
            )

    async def lag(self, partition: int, after: str) -> int | None:  # noqa: ARG002 - for subclasses
        """How many records lie behind a position; None if that is not known."""
        return None

    async def position_at(self, partition: int, moment: datetime | None) -> str:  # noqa: ARG002 - for subclasses
        """The position before the first record of a moment or later; None: behind the newest."""
        raise SourceError(f"{self.name} can only start at its first record or at a position")

    async def put_aside(self, target: str, record: Record) -> None:  # noqa: ARG002 - for subclasses
        """Store a dead letter under a name of the broker; return when it is safe there."""
        raise SourceError(f"{self.name} cannot store dead letters: give a function instead")

    async def __aenter__(self) -> Self:
        try:
            await self.open()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(self, *_error: object) -> None:
        await self.close()
