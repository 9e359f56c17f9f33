"""The listener for frame streams: bad input, its limits and shutdown.

`app_api/test_stream_transports.py` has the rules of the streams themselves.
"""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from parti_common.streams import frame_stream
from parti_shard.errors import Reason
from parti_sidecar.config.connections import Connections
from parti_sidecar.process.grpc_servers import ApiSettings
from parti_sidecar.rpc import socket_listener
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.app_api.stream_frames import SEND, frame_stream_address, hello_frame
from tests.parti_sidecar.raw_streams import END, HELLO, PING, PONG, RawStream, frame
from tests.parti_sidecar.stub_sidecar import FakeCluster
from tests.support.waiting import until


@asynccontextmanager
async def listening(**settings):
    """Yield a member and the address of its frame streams."""
    cluster = FakeCluster()
    await cluster.start(ApiSettings(**settings))
    try:
        async with Client(cluster.nodes[0].bound.app) as client:
            address = await frame_stream_address(client)
        yield cluster.nodes[0], address
    finally:
        await cluster.stop()


@pytest.mark.parametrize(
    "beginning",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00",
        b"PRI * HTTP/2.0\r\n\r\n",
        frame(HELLO, bytes(socket_listener.HELLO_BYTES_MAX + 1)),
    ],
    ids=["http", "tls", "http2", "hello"],
)
async def test_another_protocol_or_a_large_hello_is_an_oversized_frame(beginning):
    async with listening() as (node, address), RawStream(address) as stream:
        await stream.send(beginning)
        assert (await stream.ends_with()).reason is Reason.PAYLOAD_TOO_LARGE
        assert node.meter.errors["App.Stream", "PAYLOAD_TOO_LARGE"] == 1


@pytest.mark.slow
async def test_only_an_accepted_stream_may_be_silent(monkeypatch):
    monkeypatch.setattr(socket_listener, "FIRST_FRAME_MS", 2_000)
    async with listening() as (_, address), RawStream(address) as stream:
        await stream.introduce(hello_frame(SEND))
        async with RawStream(address) as silent:
            assert "no first frame within 2000 ms" in (await silent.ends_with()).message
        await stream.send(frame(PING))
        while (kind := (await stream.read())[0]) != PONG:
            assert kind != END


async def test_only_a_few_refused_streams_keep_their_files(monkeypatch):
    monkeypatch.setattr(frame_stream, "LINGER_MS", 600_000)
    async with (
        listening(connections=Connections(client_streams=0)) as (node, address),
        AsyncExitStack() as opened,
    ):
        for _ in range(50):
            refused = await opened.enter_async_context(RawStream(address))
            assert (await refused.ends_with()).reason is Reason.OVERLOADED
        streams = node.servers._app_streams.streams._streams
        await until(lambda: len(streams) < 25, "the end of most connections")


async def test_a_bug_in_the_end_of_a_stream_is_counted(monkeypatch, caplog):
    async with listening() as (node, address), RawStream(address) as stream:
        await stream.introduce(hello_frame(SEND))
        monkeypatch.setattr(node.sidecar, "remove_writer", lambda _: 1 / 0)
        stream.stop_sending()
        await until(lambda: node.meter.bugs, "the bug")
    assert "ZeroDivisionError" in caplog.text


async def test_a_peer_that_does_not_close_does_not_block_shutdown(monkeypatch):
    monkeypatch.setattr(frame_stream, "LINGER_MS", 50)
    async with listening() as (node, address), RawStream(address) as stream:
        await stream.introduce(hello_frame(SEND))
        await asyncio.wait_for(node.stop(), 5)
        assert (await stream.ends_with()).reason is Reason.DRAINING
