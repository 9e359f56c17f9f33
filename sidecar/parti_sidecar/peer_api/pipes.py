"""Copies bytes between a TCP connection and a tunnel, which is a gRPC call between members.

Each end of a tunnel has a `Pipe`. It reads none of the bytes, so TLS, order and flow control stay
between the two members that talk. It stops reading from one side while the other is full, and so
holds at most a window, a write buffer and one read of the socket.
"""

import asyncio
from typing import Final, cast

from parti_common.streams.sockets import tune
from parti_proto import peer_pb2
from parti_sidecar.rpc.decoding import decoded
from parti_sidecar.rpc.message_stream import MessageStream

WINDOW_BYTES: Final = 256 << 10  # covers 50 MB/s at a round trip of 5 ms


class Pipe(asyncio.Protocol):
    """Joins a socket and a tunnel, which may open in either order. The end of one ends the other.

    The kernel closes the socket if its bytes stay unconfirmed for `unconfirmed_ms`, unless it is 0.
    """

    def __init__(self, unconfirmed_ms: int = 0) -> None:
        self._unconfirmed_ms = unconfirmed_ms
        self._transport: asyncio.Transport | None = None
        self._tunnel: MessageStream | None = None
        self._unsent = b""  # read from the socket, which is paused until the tunnel takes it
        self._is_over = False

    def attach(self, tunnel: MessageStream) -> None:
        """Start to use a tunnel that has been accepted."""
        self._tunnel = tunnel
        tunnel.limit_window(WINDOW_BYTES)
        if self._is_over:
            tunnel.finish()
        elif self._transport is None:
            tunnel.pause_reading()
        else:
            tunnel.wake()

    # -- called by the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        if self._is_over:
            transport.close()
            return
        tune(self._transport, self._unconfirmed_ms)
        self.resume_writing()

    def data_received(self, data: bytes) -> None:
        self._unsent += data
        if self._tunnel is not None:
            self._tunnel.flush()
        if self._unsent and (transport := self._open_transport()) is not None:
            transport.pause_reading()

    def connection_lost(self, _error: Exception | None) -> None:
        self._is_over = True
        if self._tunnel is not None:
            self._tunnel.finish()

    def pause_writing(self) -> None:
        if self._tunnel is not None:
            self._tunnel.pause_reading()

    def resume_writing(self) -> None:
        if self._tunnel is not None:
            self._tunnel.resume_reading()

    # -- called by the tunnel

    def received(self, body: bytes) -> None:
        """Write a message's bytes to the socket. Raises MalformedFrameError."""
        data = decoded(peer_pb2.TunnelBytes, body).data
        if (transport := self._open_transport()) is not None:
            transport.write(data)

    def take(self) -> bytes | None:
        """Return a message with the bytes that were read, or None if there are none."""
        data, self._unsent = self._unsent, b""
        if not data:
            return None
        if (transport := self._open_transport()) is not None:
            transport.resume_reading()
        return peer_pb2.TunnelBytes(data=data).SerializeToString()

    def closed(self) -> None:
        """Close the socket behind the bytes that it still has to send."""
        self._tunnel, self._is_over = None, True
        if self._transport is not None:
            self._transport.close()

    def _open_transport(self) -> asyncio.Transport | None:
        transport = self._transport
        return transport if transport is not None and not transport.is_closing() else None
