"""Dials another member's stream, after asking its peer API for the transport.

A member that serves `PeerStreams` is dialled at its peer port, with one connection per stream. Any
other member is dialled at the port of its frame streams.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import grpc.aio

from parti_common.net.addresses import join_address, split_address
from parti_common.net.credentials import Credentials
from parti_common.net.grpc_transport import (
    KEEPALIVE_EVERY_MS,
    KEEPALIVE_TIMEOUT_MS,
    MESSAGE_BYTES_MAX,
    Purpose,
    open_channel,
)
from parti_common.net.unary_calls import call_unary
from parti_common.streams.dialled_stream import DialledStream
from parti_common.streams.sockets import Make, dial
from parti_http2.limits import Limits
from parti_http2.requests import request_head
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_shard.levels import FIRST_LEVEL
from parti_sidecar.rpc.dialled_call import CallOwner
from parti_sidecar.rpc.http2_client import run_call
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.rpc.status import failure_of
from parti_sidecar.running.locating import Locator

HANDSHAKE_MS = 2_000
_CONNECT_SHARE = 0.9  # of the handshake's time, so that a silent address is named in the error
STREAM_PORT_METHOD = "/parti.v1.Peer/StreamPort"
STREAM_PATHS = {
    peer_pb2.STREAM_KIND_FRAMES: "/parti.v1.PeerStreams/Raft",
    peer_pb2.STREAM_KIND_FORWARD: "/parti.v1.PeerStreams/Forward",
    peer_pb2.STREAM_KIND_TUNNEL: "/parti.v1.PeerStreams/Tunnel",
}
# With its headers, such a segment fits into the least MTU that IPv6 allows, also inside an overlay.
SMALL_SEGMENT_BYTES = 1_000
HELLO_KEY = b"parti-hello-bin"  # request metadata: the StreamHello
# The limits of a connection with a stream. The window covers 400 MB/s at a round trip of 5 ms.
STREAM_LIMITS = Limits(
    message_bytes_max=MESSAGE_BYTES_MAX,
    read_ahead_bytes=4 << 20,
    ping_after_ms=KEEPALIVE_EVERY_MS,
    silence_ms_max=KEEPALIVE_EVERY_MS + KEEPALIVE_TIMEOUT_MS,
)


@dataclass(slots=True)
class Route:
    """Diagnostics of the last dial attempt; `tried` is the last address that was dialled."""

    tried: str = ""
    # The member's stream address, if its peer API answered but its stream port did not.
    blocked: str = ""


def handshake_s(locator: Locator, member: MemberId) -> float:
    """Return how long it may take to open a link to a member, which is longer on a detour."""
    return max(HANDSHAKE_MS, locator.detours.connect_ms(member)) / 1000


async def run_stream(
    owner: CallOwner,
    hello: peer_pb2.StreamHello,
    locator: Locator,
    route: Route,
    credentials: Credentials | None = None,
    *,
    unreachable: str = "",
    answered: Callable[[int], None] = lambda _level: None,
) -> None:
    """Open a stream to the member that the handshake names, and wait until it ends.

    `unreachable` is a stream address that could not be reached before; the member logs it.
    `answered` receives the member's level before any frame is sent, and may raise to refuse it.
    Raises PartiError with the reason, or the exception from an owner's callback.
    """
    loop = asyncio.get_running_loop()
    timeout_s = handshake_s(locator, MemberId(hello.handshake.to_member))
    deadline_s = loop.time() + timeout_s
    route.blocked = ""
    request = peer_pb2.StreamPortRequest(handshake=hello.handshake, unreachable=unreachable)
    address, reply = await locator.ask_port(request, timeout_s)
    route.tried = address
    answered(reply.level or FIRST_LEVEL)
    left_ms = round((deadline_s - loop.time()) * 1000)
    host = split_address(address)[0]

    async def dial_frames(make: Make) -> None:
        route.tried = route.blocked = join_address(host, reply.port)
        await _dial(host, reply.port, credentials, left_ms, make)
        route.blocked = ""

    if reply.grpc_streams:
        await call_stream(owner, hello, address, credentials, left_ms)
    else:
        body = hello.SerializeToString()
        stream = DialledStream(owner, TO_MEMBERS, hello=body, bytes_max=MESSAGE_BYTES_MAX)
        await stream.run(dial_frames, handshake_ms=left_ms)


async def call_stream(
    owner: CallOwner,
    hello: peer_pb2.StreamHello,
    address: str,
    credentials: Credentials | None,
    left_ms: int,
    segment_bytes: int = 0,
) -> None:
    """Open a call of `PeerStreams` at this address, and wait until it ends. Raises PartiError."""
    authority = address if credentials is None else credentials.cluster
    path, tls = STREAM_PATHS[hello.kind].encode(), credentials is not None
    binary = [(HELLO_KEY, hello.SerializeToString())]
    head = request_head(path, authority.encode(), tls=tls, binary=binary)
    host, port = split_address(address)
    dial_call = partial(_dial, host, port, credentials, left_ms, segment_bytes=segment_bytes)
    await run_call(owner, dial_call, head, STREAM_LIMITS, handshake_ms=left_ms)


async def _dial(
    host: str,
    port: int,
    credentials: Credentials | None,
    left_ms: int,
    make: Make,
    segment_bytes: int = 0,
) -> None:
    context, name = (credentials.client, credentials.cluster) if credentials else (None, "")
    connect_s = left_ms * _CONNECT_SHARE / 1000
    await dial(
        host,
        port,
        make,
        context=context,
        name=name,
        connect_s=connect_s,
        segment_bytes=segment_bytes,
    )


async def ask_port(
    address: str,
    request: peer_pb2.StreamPortRequest,
    credentials: Credentials | None = None,
    timeout_s: float = HANDSHAKE_MS / 1000,
    connect_ms: int = 0,
) -> peer_pb2.StreamPortReply:
    """Call `Peer.StreamPort` to get a member's stream port. Raises PartiError.

    A large `connect_ms` extends the time that the connection's handshakes may take.
    """
    async with open_channel(address, Purpose.CALLS, credentials, connect_ms=connect_ms) as channel:
        try:
            return await call_unary(
                channel, STREAM_PORT_METHOD, request, peer_pb2.StreamPortReply, timeout_s
            )
        except grpc.aio.AioRpcError as error:
            raise PartiError(failure_of(error)) from error
