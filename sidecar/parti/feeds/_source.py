"""The interface for brokers: a log in partitions, which can be read from a position."""

from __future__ import annotations

import abc
from collections.abc import AsyncGenerator, Mapping
from datetime import datetime
from typing import Self

import msgspec
import xxhash

from parti._arguments import as_bytes


class SourceError(Exception):
    """The source does not fit, and trying again will not help until a person has mended it.

    Raised by `open`, it ends the worker. Raised by `read`, it stops that partition of the feed.
    """


class Record(msgspec.Struct, frozen=True):
    """One record. Its position is short text that no other record of its partition has."""

    position: str
    key: bytes
    payload: bytes
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)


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

    @abc.abstractmethod
    def read(self, partition: int, after: str) -> AsyncGenerator[Record | Progress | Gap, None]:
        """Yield the records behind a position (empty: all), in order, and wait for more.

        It may end or raise at any time, and is called again with the last position that it gave.
        Several calls may read one partition at the same time.
        """

    def hash_of(self, key: bytes) -> int:
        """The hash by which publishers choose the partition; by default that of `Client.send`."""
        return xxhash.xxh3_64_intdigest(key)

    def partition_of(self, key: bytes | str, count: int | None = None) -> int:
        """Where the records of a key run in a cluster of `count` partitions (default: as here)."""
        return self.hash_of(as_bytes(key, "key")) % (count or self.partitions)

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
