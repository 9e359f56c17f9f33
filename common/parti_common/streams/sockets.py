"""Dialling and socket options for frame streams."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable

# Above this write buffer size, a stream stops fetching frames to send.
UNWRITTEN_BYTES_HIGH = 256 << 10
UNWRITTEN_BYTES_LOW = 64 << 10  # Below this write buffer size, a stream resumes sending.

Make = Callable[[], asyncio.Protocol]


async def dial(
    host: str, port: int, make: Make, *, context: ssl.SSLContext | None = None, name: str = ""
) -> None:
    """Connect to a host by name or address. Raises OSError.

    With a context the connection uses TLS, and the server's certificate must be valid for `name`.
    """
    loop = asyncio.get_running_loop()
    await loop.create_connection(make, host, port, ssl=context, server_hostname=name or None)


async def dial_unix(path: str, make: Make) -> None:
    """Connect to a unix socket. Raises OSError."""
    await asyncio.get_running_loop().create_unix_connection(make, path)


def tune(transport: asyncio.Transport, unconfirmed_ms: int) -> None:
    """Set the write buffer limits and TCP options of a stream's connection."""
    transport.set_write_buffer_limits(high=UNWRITTEN_BYTES_HIGH, low=UNWRITTEN_BYTES_LOW)
    connection = transport.get_extra_info("socket")
    if connection.family not in {socket.AF_INET, socket.AF_INET6}:
        return
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Linux only. The timeout also disconnects a peer that does not read for this long.
    if unconfirmed_ms and hasattr(socket, "TCP_USER_TIMEOUT"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unconfirmed_ms)
