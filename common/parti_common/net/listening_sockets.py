"""Listening sockets. This module must not import gRPC, whose environment may not be set yet."""

import asyncio
import ipaddress
import socket


def listening_socket(host: str, port: int) -> socket.socket:
    """Return a TCP socket that listens on a literal IP address. Raises OSError.

    As in gRPC, `0.0.0.0` and `::` both mean all address families that the kernel has, so one
    setting works in IPv4 and IPv6 pods.
    """
    if ipaddress.ip_address(host).is_unspecified:
        if socket.has_dualstack_ipv6():
            return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        host = "0.0.0.0"  # noqa: S104  # the caller asked for all interfaces
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)


async def stop_listening(server: asyncio.Server) -> None:
    """Close a server's sockets after every accepted connection has reached its protocol.

    `Server.close` alone leaks a connection that is being accepted at that moment (python/cpython
    issue 109564). So stop accepting and wait two loop iterations: one creates the transport, the
    next calls `connection_made`.
    """
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening)
    for _round in range(2):
        await asyncio.sleep(0)
    server.close()


def stop_listening_soon(server: asyncio.Server) -> None:
    """Do what `stop_listening` does, for a caller that cannot wait."""
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening)
    loop.call_soon(loop.call_soon, server.close)
