"""Limits the total bytes that gRPC calls hold in memory; calls beyond the limit wait.

gRPC cannot discard a reply that its client does not read, so a budget may stay full forever. Two
rules keep such a client from starving others. A connection that holds nothing may always take one
message. And when a connection makes no progress for a while, its waiting calls are refused and
later ones count as a new connection. That is needed because gRPC reports all clients of a unix
socket as one peer.
"""

import asyncio
from dataclasses import dataclass, field

import grpc.aio

from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_shard.errors import Reason, refuse
from parti_sidecar.rpc.deadlines import timeout_ms_of

SMALL_BYTES_MAX = 32 << 10  # smaller messages bypass the budget; the call limit bounds them


@dataclass(slots=True, eq=False)
class _Connection:
    peer: str
    moved_at_s: float
    holders: set[Share] = field(default_factory=set)
    # The messages that wait for memory, oldest first.
    waiting: dict[Share, asyncio.Future[None]] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class Share:
    """The part of a budget that one message holds."""

    connection: _Connection
    size_bytes: int


class Budget:
    """A byte limit shared by calls; `what` names the messages in errors."""

    def __init__(self, bytes_max: int, what: str) -> None:
        self._bytes_max = bytes_max
        self._what = what
        self._held_bytes = 0
        self._connections: dict[str, _Connection] = {}
        # the connections that have calls waiting for memory
        self._queued: dict[_Connection, None] = {}

    async def take(self, context: grpc.aio.ServicerContext, size_bytes: int) -> Share:
        """Wait for room and return the share. Raises PartiError (not executed): call it first."""
        peer, now_s = context.peer(), _now_s()
        connection = self._connections.get(peer)
        if connection is None or now_s >= _stalls_at_s(connection):
            connection = self._connections[peer] = _Connection(peer, now_s)
        share = Share(connection, size_bytes)
        if self._has_room(connection):
            self._grant(share)
            return share
        try:
            await self._wait(share, timeout_ms_of(context.time_remaining()))
        except BaseException:
            self.release(share)
            raise
        return share

    def resize(self, share: Share, size_bytes: int) -> None:
        """Replace a share's estimated size with the real one."""
        self._held_bytes += size_bytes - share.size_bytes
        share.size_bytes = size_bytes
        self._admit()

    def release(self, share: Share) -> None:
        """Return the share to the budget, or leave the queue; idempotent."""
        connection = share.connection
        connection.waiting.pop(share, None)
        if share in connection.holders:
            connection.holders.remove(share)
            connection.moved_at_s = _now_s()
            self._held_bytes -= share.size_bytes
        self._admit()
        if not connection.holders and self._connections.get(connection.peer) is connection:
            del self._connections[connection.peer]

    def release_after_call(self, share: Share) -> None:
        """Release when gRPC has sent the reply, which it does in the handler's task."""
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(lambda _: self.release(share))

    async def _wait(self, share: Share, timeout_ms: int) -> None:
        connection = share.connection
        granted = connection.waiting[share] = asyncio.get_running_loop().create_future()
        self._queued[connection] = None
        deadline_s = _now_s() + timeout_ms / 1000 if timeout_ms else float("inf")
        while not granted.done():
            rest_s = min(deadline_s, _stalls_at_s(connection)) - _now_s()
            if rest_s <= 0:
                reason = Reason.DEADLINE_EXCEEDED if _now_s() >= deadline_s else Reason.OVERLOADED
                refuse(reason, f"{self._what} fill their limit of {self._bytes_max} bytes")
            await asyncio.wait((granted,), timeout=rest_s)

    def _has_room(self, connection: _Connection) -> bool:
        return self._held_bytes < self._bytes_max or not connection.holders

    def _grant(self, share: Share) -> None:
        share.connection.holders.add(share)
        share.connection.moved_at_s = _now_s()
        self._held_bytes += share.size_bytes

    def _admit(self) -> None:
        for connection in list(self._queued):
            while connection.waiting and self._has_room(connection):
                share = next(iter(connection.waiting))
                connection.waiting.pop(share).set_result(None)
                self._grant(share)
            if not connection.waiting:
                del self._queued[connection]


def _stalls_at_s(connection: _Connection) -> float:
    return connection.moved_at_s + WRITE_STALL_MS / 1000


def _now_s() -> float:
    return asyncio.get_running_loop().time()
