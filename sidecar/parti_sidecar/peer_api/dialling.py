"""Dials another member's frame stream, after asking its peer API for the port."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import grpc.aio

from parti_common.net.addresses import join_address, split_address
from parti_common.net.credentials import Credentials
from parti_common.net.grpc_transport import MESSAGE_BYTES_MAX, Purpose, open_channel
from parti_common.streams.dialled_stream import DialledStream, StreamOwner
from parti_common.streams.sockets import Make, dial
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_shard.levels import FIRST_LEVEL
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.rpc.status import failure_of

HANDSHAKE_MS = 2_000
STREAM_PORT_METHOD = "/parti.v1.Peer/StreamPort"


@dataclass(slots=True)
class Route:
    """Diagnostics of the last dial attempt; `tried` is the last address that was dialled."""

    tried: str = ""
    # The member's stream address, if its peer API answered but its stream port did not.
    blocked: str = ""


async def run_stream(
    owner: StreamOwner,
    hello: peer_pb2.StreamHello,
    address: str,
    route: Route,
    credentials: Credentials | None = None,
    *,
    unreachable: str = "",
    answered: Callable[[int], None] = lambda _level: None,
) -> None:
    """Open a stream to the member whose peer API is at `address`, and wait until it ends.

    `unreachable` is a stream address that could not be reached before; the member logs it.
    `answered` receives the member's level before any frame is sent, and may raise to refuse it.
    Raises PartiError with the reason, or the exception from an owner's callback.
    """

    async def dial_member(make: Make) -> None:
        route.tried, route.blocked = address, ""
        request = peer_pb2.StreamPortRequest(handshake=hello.handshake, unreachable=unreachable)
        reply = await ask_port(address, request, credentials)
        answered(reply.level or FIRST_LEVEL)
        host, _ = split_address(address)
        route.tried = route.blocked = join_address(host, reply.port)
        if credentials is None:
            await dial(host, reply.port, make)
        else:
            context, name = credentials.client, credentials.cluster
            await dial(host, reply.port, make, context=context, name=name)
        route.blocked = ""

    stream = DialledStream(
        owner, TO_MEMBERS, hello=hello.SerializeToString(), bytes_max=MESSAGE_BYTES_MAX
    )
    await stream.run(dial_member, handshake_ms=HANDSHAKE_MS)


async def ask_port(
    address: str,
    request: peer_pb2.StreamPortRequest,
    credentials: Credentials | None = None,
    timeout_s: float = HANDSHAKE_MS / 1000,
) -> peer_pb2.StreamPortReply:
    """Call `Peer.StreamPort` to get a member's stream port. Raises PartiError."""
    async with open_channel(address, Purpose.CALLS, credentials) as channel:
        ask = channel.unary_unary(
            STREAM_PORT_METHOD,
            request_serializer=peer_pb2.StreamPortRequest.SerializeToString,
            response_deserializer=peer_pb2.StreamPortReply.FromString,
        )
        try:
            reply: peer_pb2.StreamPortReply = await ask(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            raise PartiError(failure_of(error)) from error
    return reply
