"""`Streaming` handlers over real sockets: events, hang-ups, slow readers and keep-alives."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

from parti_common.net.addresses import split_address
from parti_server.http import connection, events
from parti_server.http.exchange import HttpRequest, HttpResponse, Pieces, Streaming
from parti_server.http.server import HttpServer

REQUEST = b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n"


@asynccontextmanager
async def asking(
    serve: Callable[[HttpRequest], Pieces],
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    server = HttpServer()
    server.add_routes({"/events": {"GET": Streaming(serve)}})
    reader, writer = await asyncio.open_connection(
        *split_address(await server.start("127.0.0.1:0"))
    )
    try:
        writer.write(REQUEST)
        async with asyncio.timeout(30):
            yield reader, writer
    finally:
        writer.close()
        await server.stop()


async def test_each_event_arrives_before_the_next_is_produced() -> None:
    seen = asyncio.Event()

    async def serve(_request: HttpRequest) -> Pieces:
        yield events.opening()
        yield events.event({"text": "a\nb"})
        await seen.wait()
        yield events.event({}, "end", "7")

    async with asking(serve) as (reader, _):
        head = await reader.readuntil(b"\r\n\r\n")
        assert b"text/event-stream" in head
        assert b"content-length" not in head
        assert await reader.readuntil(b"\n\n") == b'data: {"text":"a\\nb"}\n\n'
        seen.set()
        assert await reader.read() == b"id: 7\nevent: end\ndata: {}\n\n"


@pytest.mark.parametrize("opened", [False, True])
async def test_hanging_up_cancels_the_handler(*, opened: bool) -> None:
    waiting, ended = asyncio.Event(), asyncio.Event()

    async def serve(_request: HttpRequest) -> Pieces:
        try:
            if opened:
                yield events.opening()
            waiting.set()
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with asking(serve) as (_, writer):
        await waiting.wait()
        writer.close()
        await ended.wait()


async def test_an_ordinary_response_keeps_the_connection() -> None:
    async def serve(_request: HttpRequest) -> Pieces:
        yield HttpResponse(429, b"later")

    async with asking(serve) as (reader, writer):
        writer.write(REQUEST)
        for _ in range(2):
            assert (await reader.readuntil(b"later")).startswith(b"HTTP/1.1 429")


async def test_a_crash_before_the_response_gives_500() -> None:
    async def serve(request: HttpRequest) -> Pieces:
        yield HttpResponse(int(request.path), b"")

    async with asking(serve) as (reader, _):
        assert (await reader.readline()).startswith(b"HTTP/1.1 500")


async def test_a_client_that_stops_reading_stops_the_handler_and_is_disconnected() -> None:
    ended, pieces = asyncio.Event(), 0

    async def serve(_request: HttpRequest) -> Pieces:
        nonlocal pieces
        yield events.opening(stall_s=0.1)
        try:
            while pieces < 256:
                pieces += 1
                yield bytes(1 << 20)
        finally:
            ended.set()

    async with asking(serve):
        await ended.wait()
    assert pieces < 256


async def test_a_silent_stream_gets_keep_alives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "KEEP_ALIVE_S", 0.01)

    async def serve(_request: HttpRequest) -> Pieces:
        yield events.opening()
        await asyncio.Event().wait()

    async with asking(serve) as (reader, _):
        await reader.readuntil(events.KEEP_ALIVE * 2)
