"""The parts of the sidecar that run inside another process, without a cluster.

`parti.testing` builds its fake sidecar from them, so that the production code decides limits,
transactions, locks, watches and splits there too. It imports no other module of the sidecar.
"""

import asyncio
from collections.abc import Callable, Hashable
from typing import Any, Self

from parti_kv.codec import encode_command
from parti_kv.commands import CloseSession, Command, ExpireSession, OpenSession, Writes
from parti_kv.store import KvStore
from parti_kv.txn import Answers
from parti_kv.values import SessionId
from parti_proto import kv_pb2
from parti_shard.ids import Epoch, LogIndex, PartitionId
from parti_shard.kv.session_keeper import KvKeeper
from parti_shard.kv.stats import KvStats
from parti_shard.limits import RouterLimits
from parti_shard.member.effects import Effects
from parti_shard.messages.batches import MemoryPiece
from parti_shard.owner.incoming_memory import why_cold
from parti_shard.owner.memory import Memory
from parti_shard.state_machine.splits import Splits, split_problem
from parti_sidecar.app_api.stream_transports import Applications, Wire
from parti_sidecar.app_api.table_messages import add_lineage
from parti_sidecar.app_api.worker_service import checked_hello
from parti_sidecar.config.connections import Connections
from parti_sidecar.kv_api.service import KvService
from parti_sidecar.rpc.guard import RpcGuard
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.rpc.socket_listener import StreamListener
from parti_sidecar.running.outcomes import Outcomes
from parti_sidecar.running.store_watchers import StoreWatchers

__all__ = [
    "EmbeddedStore",
    "Epoch",
    "Memory",
    "MemoryPiece",
    "PartitionId",
    "RouterLimits",
    "Splits",
    "StreamListener",
    "Wire",
    "add_lineage",
    "checked_hello",
    "split_problem",
    "stream_listener",
    "why_cold",
]

HANDLERS_END_MS = 1_000


def stream_listener(clients: Any, workers: Any, store: EmbeddedStore) -> StreamListener:
    """Return a listener for socket streams. `clients` and `workers` each have `open_stream`."""
    applications = Applications(clients, workers, store.kv_service)
    return StreamListener(applications, RpcMeter(), Connections().client_streams)


class EmbeddedStore:
    """The key-value store and its gRPC service. Commands are applied at once, without Raft.

    The object stands in for the sidecar, its member and the member's store access, which are
    the three things that `KvService` calls.
    """

    def __init__(self, bytes_max: int, clock_ms: Callable[[], int]) -> None:
        self.store = KvStore()
        self.store.bytes_max = bytes_max
        self.stats = KvStats()
        self.store_watchers = StoreWatchers()
        self._clock_ms = clock_ms
        self._keeper = KvKeeper(self.store)
        self._outcomes = Outcomes()
        self._effects = Effects()
        self._flush_handle: asyncio.Handle | None = None
        self._guard = RpcGuard(RpcMeter())
        self.kv_service = KvService(self, self._guard.meter)

    # --- called by the service --------------------------------------------------------------------

    @property
    def member(self) -> Self:
        """The only member of the cluster: this object."""
        return self

    @property
    def kv(self) -> Self:
        """The member's access to the store: this object."""
        return self

    def now_ms(self) -> int:
        """Return the time of the lease clock."""
        return self._clock_ms()

    def touch(self) -> None:
        """Schedule the delivery of outcomes and changes for the next loop iteration."""
        if self._flush_handle is None:
            self._flush_handle = asyncio.get_running_loop().call_soon(self._flush)

    def write(self, tag: Hashable, writes: Writes, _now_ms: int, _timeout_ms: int) -> None:
        """Apply a batch of writes."""
        self._answer(tag, writes)

    def open_session(
        self, tag: Hashable, nonce: int, ttl_ms: int, _now_ms: int, _timeout_ms: int
    ) -> None:
        """Open a client session."""
        self._answer(tag, OpenSession(nonce, ttl_ms))

    def close_session(
        self, tag: Hashable, session: SessionId, _now_ms: int, _timeout_ms: int
    ) -> None:
        """Close a client session."""
        self._answer(tag, CloseSession(session))

    def read(self, tag: Hashable, _now_ms: int, _timeout_ms: int, _count: int = 1) -> None:
        """Allow a read at once: every acknowledged write is already applied."""
        self._effects.reads.append((tag, LogIndex(0)))

    def keep_alive(self, tag: Hashable, sessions: tuple[SessionId, ...], now_ms: int) -> None:
        """Renew client sessions."""
        self._effects.applied.append((tag, self._keeper.keep_alive(sessions, now_ms)))

    # --- called by the embedding process ----------------------------------------------------------

    def handlers(self) -> Any:
        """Return the handlers of `parti.v1.KV` for a gRPC server."""
        return self._guard.service(kv_pb2.DESCRIPTOR.services_by_name["KV"], self.kv_service)

    async def end_calls(self) -> None:
        """Wait until the handlers of a stopped server have returned."""
        await self._guard.wait_idle(HANDLERS_END_MS)

    def sweep(self) -> None:
        """Expire the sessions that were not renewed within their TTL."""
        silent = self._keeper.take_silent(self.now_ms())
        if silent:
            self.expire_sessions(*silent)

    # --- called by tests --------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The store's current revision: the number of changes so far."""
        return self.store.revision

    def expire_sessions(self, *sessions: int) -> None:
        """Expire these client sessions, or all if none is given. Their locks are lost."""
        for session in sessions or tuple(self.store.sessions.open):
            self._apply(ExpireSession(SessionId(session)))
        self.touch()

    def forget_changes(self) -> None:
        """Discard the history of changes, so that watches that are behind get `COMPACTED`."""
        self.store.history.begin_after(self.store.revision)

    def _answer(self, tag: Hashable, command: Command) -> None:
        self._effects.applied.append((tag, self._apply(command)))

    def _apply(self, command: Command) -> Answers | None:
        revision = self.store.revision
        applied = self.store.apply(encode_command(command, self.store.level))
        self._effects.store_changed |= self.store.revision != revision
        return None if applied is None else applied[2]

    def _flush(self) -> None:
        self._flush_handle = None
        effects, self._effects = self._effects, Effects()
        effects.locks_changed = self.store.locks.take_changed()
        self._outcomes.deliver(effects)
        self.store_watchers.notify(effects)
