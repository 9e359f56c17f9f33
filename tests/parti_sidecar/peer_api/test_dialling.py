"""Links to members that refuse the stream or violate the protocol."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from parti_common.net.listening_sockets import stop_listening
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.ids import MemberId
from parti_sidecar.peer_api import dialling, locator
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.link import LinkStats
from parti_sidecar.peer_api.raft_link import FramesLink
from tests.parti_sidecar.raw_streams import ACCEPTED, DATA, RawStream, frame
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster, StubSidecar
from tests.support.waiting import until

ONE, TWO = MemberId(1), MemberId(2)


@asynccontextmanager
async def _link(
    monkeypatch: pytest.MonkeyPatch, told: list[Failure], *says: bytes, level: int = 0
) -> AsyncIterator[tuple[FramesLink, StubSidecar]]:
    """Yield a link to a fake member that answers HELLO with these bytes."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stream = RawStream.over(reader, writer)
        await stream.read()
        await stream.send(*says)
        told.append(await stream.ends_with())
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]

    async def ask_port(*_: object) -> peer_pb2.StreamPortReply:
        return peer_pb2.StreamPortReply(port=port, level=level)

    monkeypatch.setattr(locator, "ask_port", ask_port)
    sidecar = StubSidecar(ONE, None, addresses={TWO: "127.0.0.1:1"}, level=2 if level else 1)
    link = FramesLink(sidecar, TWO, LinkStats(), LocalPeer(CLUSTER, ONE, ""))
    link.send([b"r"], [])
    try:
        yield link, sidecar
    finally:
        await link.close()
        await stop_listening(server)
        await server.wait_closed()


@pytest.mark.parametrize(
    "says",
    [(frame(ACCEPTED), frame(DATA, b"x")), (frame(ACCEPTED, b"x"),)],
    ids=["an answer to raft messages", "an acceptance with words"],
)
async def test_a_protocol_violation_ends_the_link(
    monkeypatch: pytest.MonkeyPatch, says: tuple[bytes, ...]
) -> None:
    told: list[Failure] = []
    async with _link(monkeypatch, told, *says) as (link, sidecar):
        await until(lambda: told, "the end")
        assert told[0].reason is Reason.MALFORMED_FRAME
        await until(lambda: link.stats.failed, "the failure")
    assert not sidecar.failed


async def test_the_refusal_of_the_peer_api_is_raised() -> None:
    cluster = FakeCluster()
    await cluster.start()
    said = Failure(Reason.UNKNOWN_MEMBER, Executed.NO, "who are you")
    cluster.nodes[0].sidecar.refusal = said
    hello = peer_pb2.StreamHello(handshake=LocalPeer(CLUSTER, ONE, "").handshake(TWO))
    sidecar = StubSidecar(ONE, None, addresses={TWO: cluster.nodes[0].bound.peer})
    link = FramesLink(sidecar, TWO, LinkStats(), LocalPeer(CLUSTER, ONE, ""))
    with pytest.raises(PartiError) as caught:
        await dialling.run_stream(link, hello, sidecar.locator, dialling.Route())
    assert caught.value.failure == said
    await link.close()
    await cluster.stop()


async def test_nothing_is_sent_to_a_program_that_cannot_read_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An old member accepts any stream, and would exit on the first entry in a new format."""
    told: list[Failure] = []
    async with _link(monkeypatch, told, frame(ACCEPTED), level=1) as (link, sidecar):
        await until(lambda: link.stats.refused, "the refusal")
        assert not told, "it was dialled"
        assert not link.stats.opened
    assert not sidecar.failed
