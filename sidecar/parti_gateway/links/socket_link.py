"""A link to another member, over TCP or TLS."""

import asyncio
import logging
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, cast

import msgspec

from parti_common.logs import event
from parti_gateway.context import Context
from parti_gateway.links.frames import Batch, Frame, Hello, Open
from parti_gateway.links.link import Link
from parti_gateway.packets import PACKET_BYTES_MAX, PacketReader, packet
from parti_gateway.sockets import loses_packets, set_tcp_options

HANDSHAKE_S: Final = 5.0
_HELLO_BYTES_MAX: Final = 4 << 10
_WRITE_BUFFER_BYTES: Final = 1 << 20  # a fuller write buffer makes the link congested
# The kernel closes a link whose peer has been unreachable for 15 s.
_TCP_OPTIONS: Final = {
    "TCP_NODELAY": 1,
    "TCP_KEEPIDLE": 5,
    "TCP_KEEPINTVL": 2,
    "TCP_KEEPCNT": 5,
    "TCP_USER_TIMEOUT": 15_000,
}
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Batch).decode
_log = logging.getLogger(__name__)


class SocketLink(Link):
    """One side of a link. Both sides must have the same `hello`, except for its features.

    `on_change` is called when the handshake has succeeded, and when the connection has closed.
    """

    def __init__(
        self, context: Context, hello: Hello | None, on_change: Callable[[SocketLink], None]
    ) -> None:
        super().__init__(context)
        self.is_up = self.is_closed = False
        self.is_wanted: Callable[[], bool] | None = None  # asked before the handshake succeeds
        self._hello = hello  # None while this member is in no cluster
        self._on_change = on_change
        self._reader = PacketReader(_HELLO_BYTES_MAX)
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast("asyncio.Transport", transport)
        self._timer = asyncio.get_running_loop().call_later(HANDSHAKE_S, self.close)
        transport.set_write_buffer_limits(_WRITE_BUFFER_BYTES)
        held = transport.get_extra_info("socket")
        with suppress(OSError):  # the peer may have closed the connection already
            held.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        set_tcp_options(held, _TCP_OPTIONS)
        if self.accept is None:
            transport.write(packet(_encode(self._hello)))

    def data_received(self, data: bytes) -> None:
        batches = []
        try:
            for payload in self._reader.feed(data):
                if self.is_up:
                    batches.append(_decode(payload))
                elif self.is_wanted is not None and not self.is_wanted():
                    self.close()
                elif not self.is_closed:
                    self._check_hello(msgspec.msgpack.decode(payload, type=Hello))
        except (ValueError, msgspec.DecodeError) as error:
            event(_log, "gateway link refused", level=logging.WARNING, why=str(error))
            self.close()
            return
        for batch in batches:
            self.receive(batch.opens, batch.frames)
        self._delivered(len(data))

    def _check_hello(self, theirs: Hello) -> None:
        assert self._transport is not None
        ours = self._hello
        if ours is None or msgspec.structs.replace(theirs, features=ours.features) != ours:
            raise ValueError(f"the peer expects {theirs}, but this is {ours}")
        self.features = theirs.features & ours.features
        if self.accept is not None:
            self._transport.write(packet(_encode(ours)))
        self._timer.cancel()
        self._reader.bytes_max = PACKET_BYTES_MAX
        self.is_up = True
        self._on_change(self)

    def connection_lost(self, _error: Exception | None) -> None:
        self.close()

    def pause_writing(self) -> None:
        self.is_congested = True
        self._context.buffers.watch(self, self._context.now_ms())

    def resume_writing(self) -> None:
        self._context.buffers.forget(self)
        self._drained()

    def close(self) -> None:
        """Abort the connection and all its streams."""
        if self.is_closed:
            return
        self.is_up, self.is_closed = False, True
        if self._transport is not None:
            self._timer.cancel()
            self._transport.abort()
        self._on_change(self)
        self.blocked.clear()
        while self.ends:
            self.ends.popitem()[1].on_link_lost()

    def loses_packets(self) -> bool:
        """Return whether the peer has stopped confirming what this side sends."""
        held = self._transport.get_extra_info("socket") if self._transport is not None else None
        return held is not None and loses_packets(held)

    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport and self.is_up else 0

    def held_bytes(self) -> int:
        return 0

    def cut(self, reason: str) -> None:
        event(
            _log, "gateway link closed: its peer does not read", level=logging.WARNING, why=reason
        )
        self.close()

    def _batch_full(self) -> None:
        self._flush()

    def _transmit(self, opens: list[Open], frames: list[Frame]) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(packet(_encode(Batch(opens, frames))))
