"""The loopback ports whose connections are tunnelled to another member.

The locator hands such a port out as the member's address. So Raft, messages, snapshots, calls and
the gateway all share a detour, and none of them knows about tunnels. The ports need no check of
their callers: they lead only to ports of a member, which checks every connection itself.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from parti_common.logs import event
from parti_common.net.addresses import join_address
from parti_common.net.listening_sockets import stop_listening_soon
from parti_shard.ids import MemberId
from parti_sidecar.peer_api.pipes import Pipe
from parti_sidecar.rpc.message_stream import Duplex, MessageStream

HOST: Final = "127.0.0.1"
CONNECTIONS_MAX: Final = 64  # of one detour; its links need three, and each running call one

_log = logging.getLogger(__name__)

# Starts the task that runs a connection's tunnel; the flag selects the target's gateway port.
# It returns None while the member stops.
StartTunnel = Callable[["EnteringPipe", bool], asyncio.Task[None] | None]


class Entrance:
    """The two ports that lead through `via` to a member's peer port and gateway port."""

    def __init__(self, via: MemberId, start: StartTunnel) -> None:
        self.via = via
        self.address = ""
        self.gateway_port = 0
        self._start = start
        self._servers: list[asyncio.Server] = []
        self._tunnels: set[asyncio.Task[None]] = set()
        self._warned = False

    async def open(self) -> None:
        """Listen on two free ports. Raises OSError; the caller must call `close` in any case."""
        self.address = join_address(HOST, await self._listen(to_gateway=False))
        self.gateway_port = await self._listen(to_gateway=True)

    def close(self) -> None:
        """Close the ports. Open connections continue, so that their users can end them in order."""
        while self._servers:
            stop_listening_soon(self._servers.pop())

    async def _listen(self, *, to_gateway: bool) -> int:
        make = partial(EnteringPipe, partial(self._enter, to_gateway=to_gateway))
        # Starting waits for the loop, and a cancellation there would leave the port open.
        server = await asyncio.get_running_loop().create_server(make, HOST, 0, start_serving=False)
        self._servers.append(server)
        await server.start_serving()
        return int(server.sockets[0].getsockname()[1])

    def _enter(self, pipe: EnteringPipe, *, to_gateway: bool) -> None:
        if len(self._tunnels) < CONNECTIONS_MAX:
            if (tunnel := self._start(pipe, to_gateway)) is None:
                pipe.closed()
                return
            self._tunnels.add(tunnel)
            tunnel.add_done_callback(self._tunnels.discard)
            tunnel.add_done_callback(lambda _: pipe.closed())
            return
        pipe.closed()
        if not self._warned:
            self._warned = True
            text = "a detour has reached its limit of connections, and closes further ones"
            event(_log, text, level=logging.WARNING, via=f"{self.via:016x}", limit=CONNECTIONS_MAX)


class EnteringPipe(Pipe):
    """The caller's end of a tunnel, a `CallOwner`."""

    def __init__(self, enter: Callable[[EnteringPipe], None]) -> None:
        super().__init__()
        self._enter = enter

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._enter(self)

    def opened(self, stream: Duplex, _greeting: bytes) -> None:
        """Start to use the tunnel that the relay has accepted."""
        self.attach(cast("MessageStream", stream))
