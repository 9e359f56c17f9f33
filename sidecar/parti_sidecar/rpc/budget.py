"""Limits the bytes that gRPC calls hold together. Calls beyond the limit wait for their turn.

gRPC cannot take back a reply that its client does not read, so a budget may stay full for ever.
Two rules keep such a client from starving the others. A connection that holds nothing may always
take one message. And when nothing of a connection has moved for a while, its waiting calls are
refused and its later calls count as those of a new connection: readers may share it with
non-readers, as all clients of a unix socket do, which gRPC does not tell apart.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

import grpc.aio

from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_shard.errors import Reason, refuse
from parti_sidecar.rpc.deadlines import timeout_ms_of

SMALL_BYTES_MAX = 32 << 10  # such messages need no share: the number of calls limits them


@dataclass(slots=True, eq=False)
class _Connection:
    peer: str
    moved_at_s: float
    holders: set[Share] = field(default_factory=set)
    waiting: dict[Share, asyncio.Future[None]] = field(default_factory=dict)  # oldest first


@dataclass(slots=True, eq=False)
class Share:
    """The part of a budget that one message holds."""

    connection: _Connection
    size_bytes: int


class Budget:
    """`what` names the messages in refusals."""

    def __init__(self, bytes_max: int, what: str) -> None:
        self._bytes_max = bytes_max
        self._what = what
        self._held_bytes = 0
        self._connections: dict[str, _Connection] = {}
        self._queued: dict[_Connection, None] = {}  # those with waiting calls

    async def take(self, context: grpc.aio.ServicerContext, size_bytes: int) -> Share:
        """Wait for room. Raises PartiError with `executed` NO, so call it before any effect."""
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
        """Replace an estimate by the real size."""
        self._held_bytes += size_bytes - share.size_bytes
        share.size_bytes = size_bytes
        self._admit()

    def release(self, share: Share) -> None:
        """Give back the room, or the place in the queue; harmless when repeated."""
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
        turn = connection.waiting[share] = asyncio.get_running_loop().create_future()
        self._queued[connection] = None
        deadline_s = _now_s() + timeout_ms / 1000 if timeout_ms else float("inf")
        while not turn.done():
            rest_s = min(deadline_s, _stalls_at_s(connection)) - _now_s()
            if rest_s <= 0:
                reason = Reason.DEADLINE_EXCEEDED if _now_s() >= deadline_s else Reason.OVERLOADED
                refuse(reason, f"{self._what} fill their limit of {self._bytes_max} bytes")
            await asyncio.wait((turn,), timeout=rest_s)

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
