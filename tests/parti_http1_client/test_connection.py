"""When a connection to the application stays open for another request."""

import asyncio
from contextlib import asynccontextmanager, closing

import pytest

from parti_http1_client.connection import Connection, Response
from parti_http1_client.dialling import Endpoint, dial
from tests.parti_gateway.wire import Peer, request
from tests.parti_http1_client.endings import BODY, ENDINGS, is_in_time_wait, needs_linux


class Awaited(Response):
    def __init__(self) -> None:
        super().__init__(len(BODY))
        self.over = asyncio.Event()

    def ended(self) -> None:
        self.over.set()


@asynccontextmanager
async def answered(name: str, *, in_pieces: bool):
    """Yield both ends of a connection on which one response has arrived."""
    accepted, response = asyncio.Queue(), Awaited()
    listening = await asyncio.start_server(
        lambda *ends: accepted.put_nowait(Peer(*ends)), "127.0.0.1", 0
    )
    async with asyncio.timeout(30), listening:
        endpoint = Endpoint("127.0.0.1", listening.sockets[0].getsockname()[1])
        with (
            closing(await dial(endpoint, Connection)) as client,
            closing(await accepted.get()) as server,
        ):
            client.ask(request("/", "POST"), response)
            await server.read_request()
            await ENDINGS[name].send(server, in_pieces=in_pieces)
            await response.over.wait()
            assert b"".join(response.parts) == BODY, response.text
            assert response.status
            yield client, server


@pytest.mark.parametrize("in_pieces", [False, True])
@pytest.mark.parametrize("name", ENDINGS)
async def test_a_connection_is_kept_unless_its_server_may_be_closing_it(name, in_pieces):
    async with answered(name, in_pieces=in_pieces) as (client, _):
        ending = ENDINGS[name]
        assert client.is_open == (ending.is_reused or ending.closes_late)
        assert (client.is_open and not client.is_spent) == ending.is_reused


@needs_linux
async def test_an_event_stream_leaves_no_port_in_time_wait():
    async with answered("a plain stream", in_pieces=True) as (_, server):
        assert await server.ending() == (b"", "closed")
        server.writer.close()
        await server.writer.wait_closed()
        assert not is_in_time_wait(server)
