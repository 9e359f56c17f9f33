"""What a database has to do for entities.

A partition is named together with its *modulus*: it holds the keys whose hash leaves it as the
remainder. A split multiplies the modulus, and no stored row has to change for it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

EntityId = tuple[str, str]  # kind, key
DueId = tuple[str, str, str]  # kind, key, name


class StoreRefusedError(Exception):
    """The store changed nothing, and would refuse the same data again."""


class Fence(NamedTuple):
    """The right to write for a partition.

    The token is random when the partition is taken and rises by one with each commit. So a commit
    can be repeated when its answer was lost, and one that arrives late has no effect.
    """

    modulus: int
    partition: int
    epoch: int
    token: int


class Taken(NamedTuple):
    """The outcome of `Store.take`."""

    cluster_id: str  # to which the database belongs
    buckets: int  # the modulus of the first fence ever; it never changes
    tokens: frozenset[int]  # of the fences that were set


class Saved(NamedTuple):
    """The state of an entity."""

    version: int
    data: bytes


class Due(NamedTuple):
    """A reminder or a tell."""

    kind: str
    key: str
    name: str
    at_ms: int
    call: bytes
    bucket: int  # the key's hash modulo `Taken.buckets`
    hash_high: int  # in halves, because SQL has no unsigned integers of 64 bits
    hash_low: int


@dataclass(slots=True)
class Write:
    """What one commit changes for one partition; None deletes a row."""

    fence: Fence
    states: dict[EntityId, Saved | None] = field(default_factory=dict)
    due: dict[DueId, Due | None] = field(default_factory=dict)
    receipts: bytes = b""  # one new row, unless empty
    receipts_until_ms: int = 0


class Window(NamedTuple):
    """The reminders and tells of one partition within one bucket, from a time on."""

    bucket: int
    modulus: int
    partition: int
    from_ms: int
    rows_max: int


class Page(NamedTuple):
    """What is due in a window."""

    rows: list[Due]  # the first ones by time and name
    later_ms: int | None  # of the first row that is not due yet


class Store(Protocol):
    """A database for entities. It connects when it is used, also after `close`.

    Calls may overlap and may be cancelled. Every exception but `StoreRefusedError` means that the
    outcome is unknown, and the call is made again.
    """

    async def take(self, cluster_id: str, fences: Sequence[Fence]) -> Taken:
        """Set fences and delete those of their ancestors, atomically and durably.

        The first cluster that asks gets the database; no fence of another one is set. Nor is one
        whose partition has a higher epoch, or a descendant with a fence.
        """
        ...

    async def commit(self, writes: Sequence[Write]) -> frozenset[int]:
        """Apply each write whose token is the stored one and raise that, atomically and durably.

        Returns the tokens of the writes that are saved: now, or before (the stored token is one
        above theirs).
        """
        ...

    async def load(self, ids: Sequence[EntityId]) -> dict[EntityId, Saved]:
        """Return the states of those entities that have one."""
        ...

    async def receipts(self, fence: Fence, now_ms: int) -> list[bytes]:
        """Return the unexpired receipts of all partitions that share keys with this one."""
        ...

    async def due(self, windows: Sequence[Window], now_ms: int) -> list[Page]:
        """Return a page for each window."""
        ...

    async def prune(self, before_ms: int) -> None:
        """Delete receipts that expired before this time; a store may leave some for later."""
        ...

    async def keys(self, kind: str, *, after: str = "", limit: int = 1_000) -> list[str]:
        """Return the next keys of a kind that have state, in order."""
        ...

    async def adopt(self, cluster_id: str) -> None:
        """Give the database to a new cluster and delete all fences, atomically."""
        ...

    async def close(self) -> None:
        """Close all connections."""
        ...
