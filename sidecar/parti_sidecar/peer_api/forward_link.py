"""Forwards this origin's messages to one owner and receives the results.

For the router the link is up from the accepted handshake until the stream breaks. The router
decides the fate of messages that were sent and not answered (G3).

When a detour begins, changes or ends, the stream moves to the new path with its running calls. An
owner of 0.9 or earlier cannot move a stream, so its stream is redialled as for new credentials.
"""

from __future__ import annotations

import asyncio

from parti_common.streams.packed import is_packed
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_shard.member.router import Router
from parti_shard.messages.outboxes import PEER, Destination
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.link import RETRY_LAST_MS, LinkStats, MemberLink
from parti_sidecar.peer_api.movable_stream import MovableStream
from parti_sidecar.rpc.frame_codec import (
    forward_frame,
    pack_forward,
    result_batch,
    unpack_forward_results,
)
from parti_sidecar.rpc.grpc_streams import StreamBrokenError, decoded, stop_tasks
from parti_sidecar.rpc.message_stream import Duplex
from parti_sidecar.running.peers import PeerSidecar

PACKED_LEVEL = 3  # from this level on, every member reads packed frames


class ForwardLink(MemberLink):
    """The Forward stream to one owner; redialled only while the router has messages for it."""

    kind = peer_pb2.STREAM_KIND_FORWARD

    def __init__(
        self,
        sidecar: PeerSidecar,
        member: MemberId,
        stats: LinkStats,
        local: LocalPeer,
        router: Router,
    ) -> None:
        self._router = router
        self._destination = Destination(PEER, member)
        self._asked = asyncio.Event()
        self._connections: set[asyncio.Task[None]] = set()  # of the current stream
        self._outcome: asyncio.Future[Exception]  # why that stream has ended, or did not open
        self._successor: _Connection | None = None  # to which it is moving
        super().__init__(sidecar, member, stats, local)

    def ask(self) -> None:
        """Signal that the router has messages for this owner."""
        self._asked.set()

    async def wanted(self) -> None:
        if self.member not in self._router.peers_wanted():
            self._asked.clear()
        await self._asked.wait()

    def opened(self, stream: Duplex, greeting: bytes) -> None:
        super().opened(stream, greeting)
        self._router.peer_up(self.member, self.sidecar.now_ms())
        self.sidecar.add_writer(self._destination, stream.wake)
        self.sidecar.settle()

    def renew(self, after_s: float = 0.0) -> None:
        stream = self._stream
        if not isinstance(stream, MovableStream) or self._successor is not None:
            return
        if self.is_outdated or not stream.token:
            super().renew(after_s)
        elif self._is_rerouted:
            self._successor = self._connect(stream)

    def moved(self) -> None:
        """Note that the stream has moved, and move it again if the path has changed meanwhile."""
        self._successor = None
        self._dialled_with, self._detour = self._dialling
        self.stats.opened += 1
        self.renew()

    async def _open_and_serve(self) -> None:
        self._outcome = asyncio.get_running_loop().create_future()
        self._connect(None)
        try:
            raise await self._outcome
        finally:
            if self._stream is not None:  # the link is closed, and must begin no further move
                self._stream.close()
            if self._connections:
                await stop_tasks(tuple(self._connections))
            del self._outcome  # its traceback holds the connection's buffers

    def _connect(self, continued: MovableStream | None) -> _Connection:
        connection = _Connection(self, continued)
        task = asyncio.create_task(self._run(connection, continued.token if continued else b""))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)
        return connection

    async def _run(self, connection: _Connection, token: bytes) -> None:
        hello = peer_pb2.StreamHello(kind=self.kind, movable=True, continues=token)
        try:
            await self._dial(connection, hello)
        except Exception as error:  # noqa: BLE001  # `_open_and_serve` raises it
            if connection.fails_link or not isinstance(error, PartiError):
                if not self._outcome.done():
                    self._outcome.set_result(error)
            elif connection is self._successor:
                self._retry_move()

    def _retry_move(self) -> None:
        """Report a failed move and repeat it, at once if there is another path by now."""
        self._successor, detours = None, self.sidecar.locator.detours
        self.stats.failed += 1
        detours.link_failed(self.member)
        pause_ms = RETRY_LAST_MS if self._dialling[1] == detours.address(self.member) else 0
        asyncio.get_running_loop().call_later(pause_ms / 1000, self.renew)

    def received(self, body: bytes) -> None:
        if is_packed(body):
            batch = unpack_forward_results(body)
        else:
            batch = result_batch(decoded(peer_pb2.ForwardResults, body))
        self._router.peer_results(self.member, batch, self.sidecar.now_ms())
        self.sidecar.settle()

    def owed(self) -> set[int]:
        return self._router.awaited_answers(self.member)

    def take(self) -> bytes | None:
        if self.holding:
            return None
        batch = self._router.take_peer(self.member, self.sidecar.now_ms())
        if batch is None:
            return None
        member = self.sidecar.member
        may_pack = member is not None and member.table.level >= PACKED_LEVEL
        return (may_pack and pack_forward(batch)) or forward_frame(batch).SerializeToString()

    def closed(self) -> None:
        super().closed()
        self._successor = None
        self.sidecar.remove_writer(self._destination)
        self._router.peer_down(self.member, self.sidecar.now_ms())
        self.sidecar.settle()


class _Connection:
    """The `CallOwner` of one connection, which begins a stream or continues the given one."""

    def __init__(self, link: ForwardLink, stream: MovableStream | None) -> None:
        self.fails_link = stream is None  # with its own failure
        self._link = link
        self._stream = stream

    def opened(self, stream: Duplex, greeting: bytes) -> None:
        self._own = stream
        if self._stream is None:
            self._stream = MovableStream(stream, greeting, self._link.moved)
            self._link.opened(self._stream, b"")
        elif greeting == self._stream.token and not self._stream.closed.done():
            self._stream.move_to(stream)
        else:
            self._stream.end(StreamBrokenError("the owner has ended the stream before its move"))
            stream.close()

    def received(self, body: bytes) -> None:
        assert self._stream is not None
        self._stream.received(self._own, body, self._link)

    def take(self) -> bytes | None:
        return self._stream.take(self._own, self._link) if self._stream is not None else None

    def closed(self) -> None:
        assert self._stream is not None
        self.fails_link = self._stream.ends_with(self._own)
        self._stream = None
        del self._own  # a reference cycle would keep the connection's buffers
        if self.fails_link:
            self._link.closed()
