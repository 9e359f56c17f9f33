"""The TCP options of the connections to clients and to the server."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import Any, Final

# Without this bound the kernel buffers megabytes, and takes more only when a third of them has
# gone. A slow but steady reader would then look stalled.
_PROGRESS: Final = {"TCP_NOTSENT_LOWAT": 128 << 10}
# The kernel closes the connection of a client that has vanished after two minutes.
_KEEP_ALIVE: Final = {"TCP_KEEPIDLE": 60, "TCP_KEEPINTVL": 15, "TCP_KEEPCNT": 4}


def tune_for_clients(listening: socket.socket) -> None:
    """Set the options that every accepted connection inherits."""
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    set_tcp_options(listening, _PROGRESS | _KEEP_ALIVE)


def tune_for_server(connected: Any) -> None:
    """Set the options of a connection to the server."""
    set_tcp_options(connected, _PROGRESS)


def set_tcp_options(held: Any, options: dict[str, int]) -> None:
    """Set the options that this system knows. A unix socket and a closed one have none."""
    for name, value in options.items():
        if hasattr(socket, name):
            with suppress(OSError):
                held.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
