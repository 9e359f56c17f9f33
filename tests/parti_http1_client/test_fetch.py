"""`fetch`, which health checks, hooks and the reading of manifests use."""

import asyncio
import contextlib
import socket

import pytest

from parti_http1_client.connection import fetch
from parti_http1_client.dialling import NOT_LISTENING, Endpoint

REQUEST = b"GET / HTTP/1.1\r\n\r\n"


@contextlib.asynccontextmanager
async def answering(response: bytes, host: str = "127.0.0.1", port: int = 0):
    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        writer.close()

    async with await asyncio.start_server(serve, host, port) as server:
        yield Endpoint("localhost", server.sockets[0].getsockname()[1])


@pytest.mark.parametrize(
    ("response", "text"),
    [
        (b"HTTP/1.1 500 X\r\ncontent-length: 2\r\n\r\nno", "HTTP 500: no"),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 OK\r\n\r\nto the end", "HTTP 200: to the end"),
        (b"HTTP/1.1 100 Continue\r\n\r\n", "closed the connection"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nha", "closed the connection"),
        (b"hello\r\n", "not HTTP/1.1"),
    ],
)
async def test_only_a_whole_final_response_has_a_status(response, text):
    async with answering(response) as endpoint:
        got = await fetch(endpoint, REQUEST, 60)
    assert text in got.text
    assert (bool(got.status), got.error) == (text.startswith("HTTP"), None)


async def test_localhost_reaches_a_server_that_bound_it_as_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback")
    # `fetch` tries 127.0.0.1 first, where another test could listen at the same port.
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        port = refusing.getsockname()[1]
        async with answering(b"HTTP/1.1 204 No Content\r\n\r\n", "::1", port) as endpoint:
            response = await fetch(endpoint, REQUEST, 60)
    assert response.status == 204, response.text


async def test_a_refusal_differs_from_silence():
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        endpoint = Endpoint(*held.getsockname())
        assert isinstance((await fetch(endpoint, REQUEST, 60)).error, NOT_LISTENING)
        held.listen()
        assert (await fetch(endpoint, b"", 60)).error is None
        assert isinstance((await fetch(endpoint, REQUEST, 0.05)).error, TimeoutError)
