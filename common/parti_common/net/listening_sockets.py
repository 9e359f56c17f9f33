"""Sockets that listen. Without gRPC, whose variables must be set before anything imports it."""

from __future__ import annotations

import asyncio
import ipaddress
import socket


def listening_socket(host: str, port: int) -> socket.socket:
    """Listen as `bind` does. Raises OSError.

    Every address of the machine, `0.0.0.0` or `::`, means both families, or the one that the kernel
    has; gRPC takes it so too. One setting then fits pods of either family.
    """
    if ipaddress.ip_address(host).is_unspecified:
        if socket.has_dualstack_ipv6():
            return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        host = "0.0.0.0"  # noqa: S104 - asked for
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family)


async def stop_listening(server: asyncio.Server) -> None:
    """Close the sockets of a server; each connection that it accepted has met its protocol then.

    `Server.close` alone loses the one that is accepted at this moment: it has no protocol and
    stays open until garbage is collected (python/cpython issue 109564). So nothing more is
    accepted for two rounds of the loop: one makes the transport, the next tells the protocol.
    """
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening)
    for _round in range(2):
        await asyncio.sleep(0)
    server.close()
