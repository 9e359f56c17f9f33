"""Each timeout of the HTTP server ends an idle client and spares a slow but steady one.

Sockets are real. The connection's clock advances only when the test moves it.
"""

import asyncio
import socket
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from parti_common.net.addresses import split_address
from parti_server.http import events
from parti_server.http.connection import ANSWER_TIMEOUT_S, REQUEST_TIMEOUT_S, Connection
from parti_server.http.exchange import HttpRequest, HttpResponse, Pieces, Streaming
from parti_server.http.request_reader import HEAD_BYTES_MAX
from parti_server.http.server import LOCAL_IDLE_S, HttpServer
from tests.support.waiting import until

LARGE = bytes(8 << 20)
BUFFER_BYTES = 32 << 10


async def echo(request: HttpRequest) -> HttpResponse:
    return HttpResponse(200, request.body + b"!")


async def large(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(200, LARGE)


async def large_event(_request: HttpRequest) -> Pieces:
    yield events.opening()
    yield LARGE


@dataclass
class Client:
    socket: socket.socket
    server: HttpServer
    connection: Connection
    now_s: float

    async def send(self, data: bytes) -> None:
        """Send bytes, and wait until the server has read them."""
        spy = Mock(spec=asyncio.Protocol, wraps=self.connection)
        self.connection._transport.set_protocol(spy)
        await asyncio.get_running_loop().sock_sendall(self.socket, data)
        await until(lambda: b"".join(x.args[0] for x in spy.data_received.call_args_list) == data)

    async def read(self) -> bytes:
        async with asyncio.timeout(30):
            return await asyncio.get_running_loop().sock_recv(self.socket, 1 << 20)

    def passes(self, seconds: float) -> None:
        self.now_s += seconds
        if self.connection.deadline <= self.now_s:
            self.connection.expire()

    @property
    def unread_bytes(self) -> int:
        return self.connection._transport.get_write_buffer_size()


@pytest.fixture
async def client(monkeypatch):
    monkeypatch.setattr(HttpServer, "_sweep", lambda _: None)
    server = HttpServer()
    routes = {"/echo": {"PUT": echo}, "/large": {"GET": large}}
    server.add_routes({**routes, "/event": {"GET": Streaming(large_event)}})
    with socket.socket() as own:
        own.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
        own.connect(split_address(await server.start("127.0.0.1:0")))
        own.setblocking(False)
        await until(lambda: server.connections)
        (connection,) = server.connections
        made = Client(own, server, connection, connection.deadline - REQUEST_TIMEOUT_S)
        connection._now = lambda: made.now_s
        yield made
        await server.stop()


async def test_a_body_may_take_any_time_if_it_never_pauses_too_long(client: Client) -> None:
    head = b"PUT /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n"
    await client.send(head)
    for letter in b"hello":
        client.passes(REQUEST_TIMEOUT_S - 1)
        await client.send(bytes([letter]))
    assert (await client.read()).endswith(b"hello!")
    await client.send(head + b"h")
    client.passes(REQUEST_TIMEOUT_S)
    assert b"408 a request head may take 10 s" in await client.read()


async def test_a_head_must_be_complete_in_time_however_it_trickles(client: Client) -> None:
    for piece in (b"PUT ", b"/echo "):
        await client.send(piece)
        client.passes(REQUEST_TIMEOUT_S * 0.6)
    assert (await client.read()).startswith(b"HTTP/1.1 408")


async def test_a_head_in_pieces_may_have_the_limit_and_no_more(client: Client) -> None:
    head = b"PUT /echo HTTP/1.1\r\nHost: x\r\nX: ".ljust(HEAD_BYTES_MAX, b"x")
    await client.send(head)
    await client.send(b"\r\n\r\n")
    assert (await client.read()).startswith(b"HTTP/1.1 200")
    await client.send(head + b"x")
    assert b"431 the request head exceeds the limit of %d" % HEAD_BYTES_MAX in await client.read()


async def test_a_connection_stays_open_while_its_requests_follow_in_time(client: Client) -> None:
    for _ in range(3):
        await client.send(b"PUT /echo HTTP/1.1\r\nHost: x\r\n\r\n")
        assert (await client.read()).startswith(b"HTTP/1.1 200")
        client.passes(LOCAL_IDLE_S - 1)
    client.passes(2)
    assert not client.server.connections


@pytest.mark.parametrize(
    ("path", "limit_s"), [("/large", ANSWER_TIMEOUT_S), ("/event", events.STALL_S)]
)
async def test_a_slow_reader_keeps_its_connection_until_it_stops_reading(
    client: Client, path: str, limit_s: float
) -> None:
    served = client.connection._transport.get_extra_info("socket")
    served.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
    await client.send(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    await until(lambda: client.unread_bytes)
    for _ in range(5):
        before = client.unread_bytes
        while client.unread_bytes == before:
            assert await client.read()
            await asyncio.sleep(0)
        client.passes(limit_s)
        assert client.server.connections
    client.passes(limit_s)
    assert not client.server.connections
