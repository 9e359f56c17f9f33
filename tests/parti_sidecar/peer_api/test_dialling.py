"""Links to members that refuse the stream or violate the protocol."""

import logging
from contextlib import asynccontextmanager

import grpc
import pytest

from parti_common.net.grpc_transport import bind, make_server
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.ids import MemberId
from parti_sidecar.peer_api import dialling
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.link import LinkStats
from parti_sidecar.peer_api.raft_link import FramesLink
from parti_sidecar.rpc.dialled_call import GREETING_KEY
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster, StubSidecar
from tests.support.waiting import until

ONE, TWO = MemberId(1), MemberId(2)


@asynccontextmanager
async def _link(greeting=b"", answer=None, level=1, **reply):
    """Yield a link of a cluster at `level` to a fake member, and the streams that it opened."""
    opened = []

    async def stream_port(_request, _context):
        return peer_pb2.StreamPortReply(**reply).SerializeToString()

    async def raft(requests, context):
        opened.append(context)
        await context.send_initial_metadata([(GREETING_KEY, greeting)])
        async for _ in requests:
            if answer is not None:
                await context.write(answer)

    server = make_server()
    services = {
        "parti.v1.Peer": {"StreamPort": grpc.unary_unary_rpc_method_handler(stream_port)},
        "parti.v1.PeerStreams": {"Raft": grpc.stream_stream_rpc_method_handler(raft)},
    }
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler(*each) for each in services.items()]
    )
    sidecar = StubSidecar(ONE, None, addresses={TWO: bind(server, "127.0.0.1:0")}, level=level)
    await server.start()
    link = FramesLink(sidecar, TWO, LinkStats(), LocalPeer(CLUSTER, ONE, ""))
    link.send([b"r"], [])
    try:
        yield link, opened
    finally:
        await link.close()
        await server.stop(0)
    assert not sidecar.failed


@pytest.mark.parametrize("says", [{"answer": b"x"}, {"greeting": b"x"}], ids=str)
async def test_a_protocol_violation_ends_the_link(says, caplog):
    caplog.set_level(logging.DEBUG, "parti_sidecar")
    async with _link(**says) as (link, opened):
        await until(lambda: link.stats.failed, "the failure")
    assert opened
    assert "MALFORMED_FRAME" in str([vars(record) for record in caplog.records])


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


async def test_nothing_is_sent_to_a_program_that_cannot_read_it(caplog):
    """A member exits on the first entry in a format that it does not know."""
    async with _link(level=2) as (link, opened):
        await until(lambda: link.stats.refused, "the refusal")
    assert (opened, link.stats.opened) == ([], 0)
    assert "at level 2" in str([vars(record) for record in caplog.records])
