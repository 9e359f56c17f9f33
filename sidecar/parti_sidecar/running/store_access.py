"""The part of `RunningSidecar` that the key-value API needs.

The driver implements it around the member, and `parti.testing` around a bare store, so that
application tests see the same limits, answers and errors.
"""

from collections.abc import Hashable
from typing import Protocol

from parti_kv.commands import Writes
from parti_kv.store import KvStore
from parti_kv.values import SessionId
from parti_shard.kv.stats import KvStats
from parti_sidecar.running.store_watchers import StoreWatchers


class StoreAccess(Protocol):
    """Submits store requests; each tag gets an outcome by its deadline. See `KvAccess`."""

    @property
    def stats(self) -> KvStats:
        """Counters of the requests made at this sidecar."""

    def write(self, tag: Hashable, writes: Writes, now_ms: int, timeout_ms: int, /) -> None:
        """Submit a batch of writes. Raises MalformedKvError."""

    def open_session(
        self, tag: Hashable, nonce: int, ttl_ms: int, now_ms: int, timeout_ms: int, /
    ) -> None:
        """Open a client session. Raises MalformedKvError."""

    def close_session(
        self, tag: Hashable, session: SessionId, now_ms: int, timeout_ms: int, /
    ) -> None:
        """Close a client session."""

    def read(self, tag: Hashable, now_ms: int, timeout_ms: int, count: int = 1, /) -> None:
        """Request a linearizable read; the tag completes once all acknowledged writes are
        applied.
        """

    def keep_alive(self, tag: Hashable, sessions: tuple[SessionId, ...], now_ms: int, /) -> None:
        """Renew client sessions; the outcome lists those that are still open."""


class StoreMember(Protocol):
    """A member's key-value store and the interface for requests to it."""

    @property
    def store(self) -> KvStore:
        """The locally applied state of the store."""

    @property
    def kv(self) -> StoreAccess:
        """The interface for submitting requests."""


class StoreSidecar(Protocol):
    """The sidecar as the key-value API sees it."""

    @property
    def member(self) -> StoreMember | None:
        """The member, or None until this process belongs to a cluster."""

    @property
    def store_watchers(self) -> StoreWatchers:
        """The watchers of the store."""

    def now_ms(self) -> int:
        """Return the time of the lease clock."""

    def touch(self) -> None:
        """Schedule the processing of submitted requests."""
