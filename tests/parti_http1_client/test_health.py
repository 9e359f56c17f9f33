"""What the health check logs while it waits for the application."""

import asyncio
import logging
import socket

from parti_http1_client.dialling import Endpoint
from parti_http1_client.health import HealthCheck

HTTP2_SETTINGS = bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])


async def test_a_server_that_begins_to_listen_but_speaks_no_http1_is_logged_once(caplog):
    async def greet(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(HTTP2_SETTINGS)
        writer.close()

    caplog.set_level(logging.INFO)
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        check = HealthCheck(Endpoint(*bound.getsockname()), "/health", 30, "the server")
        assert [await check.poll(), await check.poll()] == [False, False]
        assert caplog.text.count("waiting for the application") == 1
        async with await asyncio.start_server(greet, sock=bound):
            assert [await check.poll(), await check.poll()] == [False, False]
    assert caplog.text.count("waiting for the application") == 2
