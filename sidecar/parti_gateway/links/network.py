"""How links are dialled and accepted. The sidecar's package provides the form with TLS."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from parti_common.net.handover import start_listening
from parti_common.streams.sockets import Make, dial

CONNECT_S: Final = 2.0  # as for the sidecar's streams


class Network:
    """Plain TCP.

    A subclass calls `on_renewal` when another CA or TLS mode needs new connections, with True if
    peers will soon reject the connections that used the old ones.
    """

    def __init__(self) -> None:
        self.on_renewal: Callable[[bool], None] = lambda _rejected: None
        self._server: asyncio.Server | None = None

    async def listen(self, listening: socket.socket, make: Make) -> None:
        """Start to accept links."""
        self._server = await start_listening(listening, make)

    async def dial(self, host: str, port: int, make: Make) -> None:
        """Connect to a member. Raises OSError; the caller sets the timeout."""
        await dial(host, port, make, connect_s=CONNECT_S)

    async def close(self) -> None:
        """Stop accepting links."""
        if self._server is not None:
            self._server.close()
