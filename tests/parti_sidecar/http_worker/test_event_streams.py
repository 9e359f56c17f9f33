"""Streamed replies over HTTP on both sides: `POST /v1/stream` to a worker's event stream."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_common.net.addresses import split_address
from parti_shard.errors import Executed, PartiError, Reason
from parti_shard.ids import BY_KEY
from parti_shard.limits import STREAM_WINDOW_BYTES
from parti_sidecar.app_api import reply_stream
from parti_sidecar.app_api.reply_stream import ReplyStream
from parti_sidecar.app_api.unary_values import SendRequest
from parti_sidecar.config.settings import WorkerOrder
from parti_sidecar.http_worker.event_stream import EventStream
from tests.parti_sidecar.http_rig import Received, Rig, running
from tests.support.waiting import until

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\n"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
LAST = b"0\r\n\r\n"


def part(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


@asynccontextmanager
async def streaming(**settings: Any) -> AsyncIterator[Rig]:
    async with running(**settings) as rig, asyncio.timeout(60):
        yield rig


@asynccontextmanager
async def asked(
    rig: Rig, query: str = "key=alice"
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection(*split_address(rig.address))
    head = f"POST /v1/stream?{query} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n"
    writer.write(head.encode() + b"hi")
    try:
        yield reader, writer
    finally:
        writer.close()


async def event(reader: asyncio.StreamReader) -> tuple[str, Any]:
    """Return the name and the data of the next event."""
    lines = (await reader.readuntil(b"\n\n")).decode().strip().split("\n")
    fields = dict(line.split(": ", 1) for line in lines)
    return fields.get("event", ""), json.loads(fields["data"])


def reply_of(rig: Rig, key: bytes = b"alice", payload: bytes = b"") -> ReplyStream:
    return ReplyStream(rig.sends, SendRequest(BY_KEY, key, payload, 3_000_000))


async def outcome(reply: ReplyStream) -> tuple[list[bytes], tuple[Reason, Executed] | None]:
    chunks: list[bytes] = []
    try:
        while more := await reply.read():
            chunks += more
    except PartiError as error:
        return chunks, (error.failure.reason, error.failure.executed)
    return chunks, None


async def hung_up(rig: Rig, request: Received) -> None:
    await until(lambda: request.writer not in rig.app.connections)


async def test_each_event_reaches_the_caller_before_the_next_is_written() -> None:
    async with streaming() as rig, asked(rig) as (reader, writer):
        request = await rig.app.next()
        assert (request.body, request.headers["accept"][:17]) == (b"hi", "text/event-stream")
        request.writer.write(CHUNKED + part("data: two\ndata: lïnes\n\n".encode()))
        response = await Received.read(reader, writer)
        assert (response.line, response.headers["content-type"]) == ("200 OK", "text/event-stream")
        assert await event(reader) == ("", {"data": "two\nlïnes"})
        request.writer.write(part(b": comment\n\ndata: \xff\n\n"))
        assert await event(reader) == ("", {"data_base64": "/w=="})
        request.writer.write(LAST)
        partition = int(request.headers["parti-partition"])
        assert await event(reader) == ("end", {"partition": partition, "epoch": 1})
        assert await reader.read() == b""


async def test_a_failure_before_the_first_chunk_has_the_status_of_a_send() -> None:
    async with streaming() as rig:
        async with asked(rig) as ends:
            (await rig.app.next()).answer(500, b"broken")
            response = await Received.read(*ends)
            assert (response.line[:3], response.headers["parti-executed"]) == ("502", "yes")
        async with asked(rig, "key=a&partition=1") as ends:
            assert (await Received.read(*ends)).line[:3] == "400"


async def test_a_failure_after_a_chunk_is_the_last_event() -> None:
    async with streaming() as rig, asked(rig) as (reader, writer):
        body = part(b"data: a\n\nevent: error\ndata: no GPU\n\ndata: b\n\n")
        (await rig.app.next()).writer.write(CHUNKED + body + LAST)
        await Received.read(reader, writer)
        assert await event(reader) == ("", {"data": "a"})
        failure = {"reason": "HANDLER_FAILED", "executed": "YES", "message": "no GPU"}
        assert await event(reader) == ("error", failure)


async def test_an_ordinary_answer_is_one_chunk_and_a_send_gets_the_raw_body() -> None:
    async with streaming() as rig:
        with reply_of(rig) as reply:
            (await rig.app.next()).answer(200, b"whole")
            assert await outcome(reply) == ([b"whole"], None)
        sent = rig.send(b"alice")
        (await rig.app.next()).writer.write(CHUNKED + part(b"data: a\n\n") + LAST)
        assert (await sent).payload == b"data: a\n\n"


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (CHUNKED + part(b"data: a\n\ndata: b"), (Reason.WORKER_LOST, Executed.UNKNOWN)),
        (HEAD + b"\r\ndata: a\n\n", (Reason.WORKER_LOST, Executed.UNKNOWN)),
        (HEAD + b"\r\ndata: a\n\nevent: end\n\n", None),
        (CHUNKED + part(b"data: a") + LAST, None),
    ],
)
async def test_only_a_provable_end_is_a_clean_end(response: bytes, expected: object) -> None:
    async with streaming() as rig:
        with reply_of(rig) as reply:
            request = await rig.app.next()
            request.writer.write(response)
            request.writer.close()
            assert await outcome(reply) == ([b"a"], expected)


async def test_an_oversized_event_ends_the_stream() -> None:
    async with streaming(payload_bytes_max=1_024) as rig:
        with reply_of(rig) as reply:
            request = await rig.app.next()
            request.writer.write(CHUNKED + part(b"data: a\n\ndata: " + b"x" * 2_000))
            assert await outcome(reply) == ([b"a"], (Reason.PAYLOAD_TOO_LARGE, Executed.YES))
        await hung_up(rig, request)


@pytest.mark.parametrize("begun", [True, False])
async def test_a_caller_that_hangs_up_cancels_the_event_stream(*, begun: bool) -> None:
    async with streaming() as rig:
        async with asked(rig) as ends:
            request = await rig.app.next()
            if begun:
                request.writer.write(CHUNKED + part(b"data: a\n\n"))
                await Received.read(*ends)
        await until(lambda: rig.router.stats.streams_cancelled)
        if not begun:
            request.writer.write(CHUNKED)
        await hung_up(rig, request)
        rig.app.echoes = True
        assert (await rig.send(b"alice", b"next")).epoch == 1
        assert rig.verdicts["cancelled"] == 1


async def test_a_cancelled_plain_handler_keeps_its_place_and_waiting_streams_never_run() -> None:
    async with streaming(worker_order=WorkerOrder.KEY) as rig:
        with reply_of(rig):
            first = await rig.app.next()
            with reply_of(rig, payload=b"cancelled"):
                await until(lambda: rig.router.stats.admitted == 2)
            sent = rig.send(b"alice", b"third")
        await rig.app.gets_nothing()
        first.answer(429, b"", "Retry-After: 0\r\n")
        third = await rig.app.next()
        third.answer()
        assert (await sent).payload == b"third"
        rig.passes(5_000)
        await rig.app.gets_nothing()


@pytest.mark.slow
async def test_a_reader_that_stops_pauses_only_its_own_response() -> None:
    async with streaming(worker_order=WorkerOrder.KEY, worker_timeout_ms=1_000) as rig:
        with reply_of(rig) as reply:
            request = await rig.app.next()
            chunks = [b"%08d" % number + bytes(8_000) for number in range(3_000)]
            body = b"".join(part(b"data: %b\n\n" % chunk) for chunk in chunks)
            request.writer.write(CHUNKED + body + LAST)
            await until(lambda: rig.sends.unread_chunk_bytes >= STREAM_WINDOW_BYTES)
            rig.passes(5_000)  # a slow reader is no timeout of the worker
            await rig.app.gets_nothing()
            rig.app.echoes = True
            assert (await rig.send(b"bob", b"other")).payload == b"other"
            assert rig.sends.unread_chunk_bytes < 2 * STREAM_WINDOW_BYTES
            assert request.writer.transport.get_write_buffer_size() > 0
            assert await outcome(reply) == (chunks, None)
        assert rig.sends.unread_chunk_bytes == 0


async def test_the_worker_timeout_limits_silence_and_not_the_whole_stream() -> None:
    async with streaming(worker_timeout_ms=1_000) as rig:
        with reply_of(rig) as reply:
            request = await rig.app.next()
            request.writer.write(CHUNKED)
            for _ in range(3):
                request.writer.write(part(b"data: a\n\n"))
                assert await reply.read() == [b"a"]
                rig.passes(900)
                await rig.app.gets_nothing()
            rig.passes(200)
            assert await outcome(reply) == ([], (Reason.WORKER_LOST, Executed.UNKNOWN))


async def test_readers_that_stop_share_a_bounded_buffer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reply_stream, "UNREAD_BYTES_MAX", 10_000)
    async with streaming() as rig:
        with reply_of(rig) as reply:
            request = await rig.app.next()
            request.writer.write(CHUNKED + part(b"data: %b\n\n" % bytes(40_000)) * 2)
            await hung_up(rig, request)
            assert await outcome(reply) == ([bytes(40_000)], (Reason.OVERLOADED, Executed.UNKNOWN))


async def test_a_stream_that_is_closed_at_once_does_not_stay_open() -> None:
    async with streaming() as rig:
        with reply_of(rig):
            pass
        await asyncio.sleep(0)
        assert (rig.router.stats.streams_opened, rig.router.stats.streams_open) == (1, 0)


@pytest.mark.slow
@given(
    st.lists(st.lists(st.text("a: é").map(str.encode), min_size=1, max_size=3), max_size=4),
    st.sampled_from([b"\n", b"\r\n", b"\r"]),
    st.integers(1, 9),
)
def test_line_ends_and_packet_sizes_do_not_change_the_chunks(
    events: list[list[bytes]], end: bytes, size: int
) -> None:
    texts = (b"".join(b"data: " + line + end for line in lines) + end for lines in events)
    body = b"\xef\xbb\xbf" + (b"id: 1" + end).join(texts)
    stream = EventStream(1_000, lambda: None)
    for at in range(0, len(body), size):
        stream.feed(body[at : at + size])
    assert stream.take() == [b"\n".join(lines) for lines in events]
