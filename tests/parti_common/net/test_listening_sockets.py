"""Stopping a server at every moment of an incoming connection."""

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
import uvloop

from parti_common.net.listening_sockets import listening_socket, stop_listening

BACKLOG = 4


class _Met(asyncio.Protocol):
    """Records the transports that reach `connection_made`."""

    def __init__(self, met: list[asyncio.BaseTransport]) -> None:
        self._met = met

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._met.append(transport)


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["as shipped", "asyncio"])
@pytest.mark.parametrize("rounds", range(7))
def test_stopping_a_server_leaks_no_connection_that_is_being_accepted(
    run: Callable[[Coroutine[Any, Any, None]], None], rounds: int
) -> None:
    run(_stop_after(rounds))


async def _stop_after(rounds: int) -> None:
    """Stop a server this many loop iterations after a client has dialled."""
    loop = asyncio.get_running_loop()
    told: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, context: told.append(context))
    loop.set_debug(True)  # otherwise the loop does not report a failed accept
    met: list[asyncio.BaseTransport] = []
    listening = listening_socket("127.0.0.1", 0)
    server = await loop.create_server(lambda: _Met(met), sock=listening, backlog=BACKLOG)
    address = server.sockets[0].getsockname()
    with socket.create_connection(address, timeout=10) as dialled:
        for _ in range(rounds):
            await asyncio.sleep(0)
        await stop_listening(server)
        known = list(met)
        for transport in known:
            transport.close()
        for _ in range(5):  # a late connection would arrive now
            await asyncio.sleep(0)
        assert not told
        assert met == known  # every accepted connection was known when the server stopped
        dialled.settimeout(10)
        try:
            assert dialled.recv(1) == b""
        except ConnectionResetError:
            assert not known  # it was never accepted
        else:
            assert known
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address, timeout=10)
