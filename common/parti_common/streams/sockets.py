"""The sockets below streams of frames, with every option that matters pinned."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable

UNWRITTEN_BYTES_HIGH = 256 << 10  # above it nothing more is taken for a stream
UNWRITTEN_BYTES_LOW = 64 << 10  # below it again

Make = Callable[[], asyncio.Protocol]


async def dial(
    host: str, port: int, make: Make, *, context: ssl.SSLContext | None = None, name: str = ""
) -> None:
    """Connect to a host by name or address. Raises OSError.

    With a context it is encrypted, and the other side must show a certificate with the `name`.
    """
    loop = asyncio.get_running_loop()
    await loop.create_connection(make, host, port, ssl=context, server_hostname=name or None)


async def dial_unix(path: str, make: Make) -> None:
    """Connect to a unix socket. Raises OSError."""
    await asyncio.get_running_loop().create_unix_connection(make, path)


def tune(transport: asyncio.Transport, unconfirmed_ms: int) -> None:
    """Set what both ends of a stream want of their connection."""
    transport.set_write_buffer_limits(high=UNWRITTEN_BYTES_HIGH, low=UNWRITTEN_BYTES_LOW)
    connection = transport.get_extra_info("socket")
    if connection.family not in {socket.AF_INET, socket.AF_INET6}:
        return
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Linux only. The timeout also disconnects a peer that does not read for this long.
    if unconfirmed_ms and hasattr(socket, "TCP_USER_TIMEOUT"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unconfirmed_ms)
