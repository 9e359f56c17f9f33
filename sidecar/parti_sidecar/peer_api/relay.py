"""Relays the connections of a member that cannot reach another directly.

The caller passes the same checks as for any stream, and the target checks it again, because its
handshakes run inside the tunnel. The caller names only a member and one of its two ports. The relay
dials an address at which that member has just accepted the relay's own handshake. It dials only
directly, so tunnels never form a chain or a loop.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from parti_common.net.addresses import split_address
from parti_common.shared_tasks import shared_result
from parti_common.streams.errors import BadFrameError
from parti_common.streams.sockets import dial
from parti_proto import peer_pb2
from parti_shard.detours import DIRECT_TIMEOUT_MS
from parti_shard.errors import Failure, PartiError, Reason, refuse
from parti_shard.ids import MemberId
from parti_sidecar.config.connections import Connections
from parti_sidecar.peer_api.dialling import HANDSHAKE_MS
from parti_sidecar.peer_api.handshake import check_handshake_frame
from parti_sidecar.peer_api.pipes import Pipe
from parti_sidecar.rpc.message_stream import MessageStream
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.running.peers import PeerSidecar

TUNNELS_MAX: Final = 256
ANSWER_KEPT_S: Final = 2.0  # a link needs several tunnels in a row, and they share one handshake
MOVED_WITHIN_S: Final = 3.0

_Answer = tuple[str, peer_pb2.StreamPortReply]


def tunnels_for(limits: Connections) -> int:
    """Return the limit on tunnels. They count as streams, and must leave room for the others."""
    return min(TUNNELS_MAX, limits.peer_streams // 4)


class Relay:
    """The tunnels that this member serves; none if `tunnels_max` is 0."""

    def __init__(self, sidecar: PeerSidecar, tunnels_max: int) -> None:
        self._sidecar = sidecar
        self._tunnels_max = tunnels_max
        self._targets: dict[MessageStream, MemberId] = {}  # of the open tunnels
        self._answers: dict[MemberId, asyncio.Task[_Answer]] = {}

    def accept(self, hello: peer_pb2.StreamHello, tunnel: MessageStream) -> RelayedTunnel:
        """Check a tunnel and begin to dial its target. Raises PartiError if it is refused."""
        caller = check_handshake_frame(self._sidecar, hello).from_member
        member, target = self._sidecar.member, MemberId(hello.target)
        if not self._tunnels_max:
            refuse(Reason.INVALID_ARGUMENT, "this member relays nothing: detours is false here")
        for role, each in (("caller", caller), ("target", target)):
            if member is None or each not in member.table.members:
                refuse(Reason.UNKNOWN_MEMBER, f"the tunnel's {role} {each:016x} is not a member")
        if len(self._targets) >= self._tunnels_max:
            refuse(Reason.OVERLOADED, f"the limit of {self._tunnels_max} tunnels is reached")
        self._targets[tunnel] = target
        tunnel.closed.add_done_callback(lambda _: self._targets.pop(tunnel))
        return RelayedTunnel(tunnel, partial(self._dial, target, to_gateway=hello.to_gateway))

    async def tunnels_moved(self) -> None:
        """Wait up to MOVED_WITHIN_S until the tunnels to other members have closed."""
        me = self._sidecar.me
        if closing := [each.closed for each, target in self._targets.items() if target != me]:
            await asyncio.wait(closing, timeout=MOVED_WITHIN_S)

    async def _dial(self, target: MemberId, pipe: Pipe, *, to_gateway: bool) -> None:
        """Connect the pipe to one of the target's ports. Raises PartiError."""
        try:
            address, reply = await shared_result(self._answer_of(target))
            host, port = split_address(address)
            if to_gateway and not reply.gateway_port:
                refuse(Reason.INVALID_ARGUMENT, "it has no gateway")
            port = reply.gateway_port if to_gateway else port
            await dial(host, port, lambda: pipe, connect_s=HANDSHAKE_MS / 1000)
        except (PartiError, OSError) as error:
            text = f"the relay cannot reach member {target:016x}: {error}"
            raise PartiError(Failure(Reason.CONNECTION_LOST, message=text)) from error

    def _answer_of(self, target: MemberId) -> asyncio.Task[_Answer]:
        """Return the running or recent handshake with the target, or else begin one."""
        if target not in self._answers:
            asking = self._sidecar.locator.ask_directly(target, DIRECT_TIMEOUT_MS / 1000)
            self._answers[target] = asyncio.create_task(asking)
            self._answers[target].add_done_callback(partial(self._expire, target))
        return self._answers[target]

    def _expire(self, target: MemberId, asking: asyncio.Task[_Answer]) -> None:
        if asking.cancelled() or asking.exception() is not None:
            del self._answers[target]
        else:
            asking.get_loop().call_later(ANSWER_KEPT_S, self._answers.pop, target)


class RelayedTunnel(Pipe):
    """The relay's end of a tunnel, an `InboundStream`."""

    executes = False

    def __init__(self, tunnel: MessageStream, connect: Callable[[Pipe], Awaitable[None]]) -> None:
        super().__init__(TO_MEMBERS.unconfirmed_ms)
        self.attach(tunnel)
        self._dialling = asyncio.create_task(self._connect(tunnel, connect))

    async def _connect(
        self, tunnel: MessageStream, connect: Callable[[Pipe], Awaitable[None]]
    ) -> None:
        try:
            await connect(self)
        except Exception as error:  # noqa: BLE001  # reported in the status
            tunnel.end(error)

    def greeting(self) -> bytes:
        """Return an empty body."""
        return b""

    def done(self) -> None:
        """Reject a DONE frame, which members never send."""
        raise BadFrameError("unexpected DONE frame")

    def close(self) -> None:
        """Stop dialling, and close the connection to the target."""
        self._dialling.cancel()
        self.closed()
