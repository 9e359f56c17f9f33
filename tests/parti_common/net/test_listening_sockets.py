"""Sockets that listen: their end, whatever the moment at which somebody dials."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
import uvloop

from parti_common.net.listening_sockets import listening_socket, stop_listening

BACKLOG = 4


class _Met(asyncio.Protocol):
    """Notes that it met its connection."""

    def __init__(self, met: list[asyncio.BaseTransport]) -> None:
        self._met = met

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._met.append(transport)


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run], ids=["as shipped", "asyncio"])
@pytest.mark.parametrize("rounds", range(7))
def test_a_server_stops_without_losing_whom_it_accepts_just_then(
    run: Callable[[Coroutine[Any, Any, None]], None], rounds: int
) -> None:
    run(_stop_after(rounds))


async def _stop_after(rounds: int) -> None:
    """Stop a server so many rounds of the loop after somebody dialled."""
    loop = asyncio.get_running_loop()
    told: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, context: told.append(context))
    loop.set_debug(True)  # or the loop keeps to itself that it could not take a connection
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
        for _ in range(5):  # who comes late would come now
            await asyncio.sleep(0)
        assert not told
        assert met == known  # who came in was known when the server had stopped
        dialled.settimeout(10)
        try:
            assert dialled.recv(1) == b""
        except ConnectionResetError:
            assert not known  # it was never accepted
        else:
            assert known
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address, timeout=10)
