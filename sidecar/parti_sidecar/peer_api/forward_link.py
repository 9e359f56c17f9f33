"""Forwards this origin's messages to one owner and receives the results.

For the router the link is up from the accepted handshake until the stream breaks. The router
decides the fate of messages that were sent and not answered (G3).
"""

from __future__ import annotations

import asyncio

from parti_common.streams.packed import is_packed
from parti_proto import peer_pb2
from parti_shard.ids import MemberId
from parti_shard.member.router import Router
from parti_shard.messages.outboxes import PEER, Destination
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.link import LinkStats, MemberLink
from parti_sidecar.rpc.frame_codec import (
    forward_frame,
    pack_forward,
    result_batch,
    unpack_forward_results,
)
from parti_sidecar.rpc.grpc_streams import decoded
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
        self.sidecar.remove_writer(self._destination)
        self._router.peer_down(self.member, self.sidecar.now_ms())
        self.sidecar.settle()
