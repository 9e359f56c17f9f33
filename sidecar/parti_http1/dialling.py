"""Opens connections to the local application."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

import msgspec

from parti_common.net.addresses import join_address

P = TypeVar("P", bound=asyncio.Protocol)

# The connect errors that prove that no process is listening. Others are inconclusive.
NOT_LISTENING: Final = (ConnectionRefusedError, FileNotFoundError)


class Endpoint(msgspec.Struct, frozen=True):
    """The address of the application, with either a port or a unix socket."""

    host: str = "localhost"
    port: int = 0
    socket: str = ""

    @property
    def authority(self) -> str:
        """The value of the Host header."""
        return join_address(self.host, self.port) if self.port else "localhost"


async def dial(endpoint: Endpoint, make: Callable[[], P]) -> P:
    """Connect to the application. Raises OSError; the caller sets the timeout."""
    if endpoint.socket:
        return (await asyncio.get_running_loop().create_unix_connection(make, endpoint.socket))[1]
    if endpoint.host != "localhost":
        return await _dial_tcp(endpoint.host, endpoint.port, make)
    try:
        return await _dial_tcp("127.0.0.1", endpoint.port, make)
    except ConnectionRefusedError:
        with suppress(OSError):  # the server may have bound localhost as IPv6
            return await _dial_tcp("::1", endpoint.port, make)
        raise


async def _dial_tcp(host: str, port: int, make: Callable[[], P]) -> P:
    transport, connection = await asyncio.get_running_loop().create_connection(make, host, port)
    if (transport.get_extra_info("sockname") or ())[:2] == (host, port):
        transport.abort()  # TCP self-connect: the kernel picked the target port as the source
        raise ConnectionRefusedError
    return connection


def acknowledge_at_once(transport: asyncio.Transport) -> None:
    """Send the TCP acknowledgement now, which the kernel would delay by 40 ms.

    Simple servers write head and body separately, and Nagle's algorithm holds the body back until
    the head is acknowledged.
    """
    if hasattr(socket, "TCP_QUICKACK"):
        with suppress(OSError):  # a unix socket has no TCP options
            held = transport.get_extra_info("socket")
            held.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
