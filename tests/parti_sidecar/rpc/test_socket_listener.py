"""Incoming streams of members: handshakes, frames, replacement, bad input and shutdown."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest
from msgspec.structs import replace

from parti_common.net.grpc_transport import BindError
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import MemberId
from parti_sidecar.config.connections import Connections
from parti_sidecar.peer_api.inbound_streams import Members
from parti_sidecar.process.grpc_servers import ApiServers, ApiSettings
from parti_sidecar.rpc import socket_listener
from parti_sidecar.rpc.status import INTERNAL_TEXT, failure_from
from tests.parti_sidecar.raw_streams import (
    ACCEPTED,
    DATA,
    DONE,
    END,
    HELLO,
    PING,
    PONG,
    RawStream,
    frame,
    hello,
)
from tests.parti_sidecar.stub_sidecar import ANY_PORTS, CLUSTER, FakeCluster, Node, StubSidecar
from tests.support.waiting import until

TWO = MemberId(2)
FRAMES, FORWARD = peer_pb2.STREAM_KIND_FRAMES, peer_pb2.STREAM_KIND_FORWARD
NAMES = {FRAMES: "Peer.Frames", FORWARD: "Peer.Forward"}
BOTH_KINDS = pytest.mark.parametrize("kind", [FRAMES, FORWARD], ids=["frames", "forward"])


@pytest.fixture
async def cluster() -> AsyncIterator[FakeCluster]:
    made = FakeCluster(count=2)
    await made.start()
    yield made
    await made.stop()


@pytest.fixture
def node(cluster: FakeCluster) -> Node:
    return cluster.nodes[0]


@pytest.fixture
def sidecar(node: Node) -> StubSidecar:
    return node.sidecar


@pytest.fixture
async def stream(node: Node) -> AsyncIterator[RawStream]:
    async with RawStream(node.bound.peer_streams) as made:
        yield made


def _handshake(*, version: int = 1, cluster_id: str = CLUSTER) -> peer_pb2.Handshake:
    return peer_pb2.Handshake(
        protocol_version=version,
        cluster_id=cluster_id,
        from_member=2,
        to_member=1,
        from_address="10.0.0.2:5101",
    )


def _data(message: peer_pb2.PeerFrame | peer_pb2.ForwardFrame) -> bytes:
    return frame(DATA, message.SerializeToString())


@BOTH_KINDS
@pytest.mark.parametrize(
    ("handshake", "reason"),
    [
        (_handshake(version=2), Reason.PROTOCOL_VERSION),
        (_handshake(cluster_id="other"), Reason.WRONG_CLUSTER),
        (None, Reason.MALFORMED_FRAME),
    ],
    ids=["version", "cluster", "none"],
)
async def test_a_wrong_handshake_is_refused_before_anything_is_used(
    node: Node,
    sidecar: StubSidecar,
    stream: RawStream,
    kind: peer_pb2.StreamKind,
    handshake: peer_pb2.Handshake | None,
    reason: Reason,
) -> None:
    await stream.send(hello(handshake, kind), _data(peer_pb2.PeerFrame(raft=[b"r"])))
    failure = await stream.ends_with()
    assert (failure.reason, failure.executed) == (reason, Executed.NO)
    assert not sidecar.heard
    assert not sidecar.peer_frames
    assert not sidecar.writers()
    assert node.meter.requests[NAMES[kind]] == 1
    assert node.meter.errors[NAMES[kind], reason.name] == 1


MALFORMED_BEGINNINGS = {
    "data": frame(DATA),
    "accepted": frame(ACCEPTED),
    "done": frame(DONE),
    "garbage in the hello": frame(HELLO, b"\xff\xff"),
    "no kind": hello(_handshake(), peer_pb2.STREAM_KIND_UNSPECIFIED),
    "a kind of tomorrow": frame(
        HELLO, peer_pb2.StreamHello(handshake=_handshake()).SerializeToString() + b"\x10\x63"
    ),
    "no kind of frame": frame(99),
}


@pytest.mark.parametrize(
    "beginning", MALFORMED_BEGINNINGS.values(), ids=MALFORMED_BEGINNINGS.keys()
)
async def test_a_malformed_beginning_is_refused(
    node: Node, stream: RawStream, beginning: bytes
) -> None:
    await stream.send(beginning)
    assert (await stream.ends_with()).reason is Reason.MALFORMED_FRAME
    assert node.meter.errors["Peer.Stream", "MALFORMED_FRAME"] == 1
    assert node.meter.requests["Peer.Stream"] == 1
    assert not node.meter.bugs


@pytest.mark.parametrize(
    "garbage",
    [b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00\x01\x00", b"PRI * HTTP/2.0\r\n\r\n"],
    ids=["http", "tls", "http2"],
)
async def test_another_protocol_is_refused_as_an_oversized_frame(
    node: Node, stream: RawStream, garbage: bytes
) -> None:
    await stream.send(garbage)
    assert (await stream.ends_with()).reason is Reason.PAYLOAD_TOO_LARGE
    assert node.meter.errors["Peer.Stream", "PAYLOAD_TOO_LARGE"] == 1


async def test_a_hello_has_a_limit_of_its_own(stream: RawStream) -> None:
    handshake = _handshake(cluster_id="c" * socket_listener.HELLO_BYTES_MAX)
    await stream.send(hello(handshake, FRAMES))
    assert (await stream.ends_with()).reason is Reason.PAYLOAD_TOO_LARGE


async def test_an_oversized_frame_ends_the_stream_by_its_header(
    node: Node, stream: RawStream
) -> None:
    await stream.introduce(hello(_handshake(), FRAMES))
    await stream.send(((16 << 20) + 1).to_bytes(4, "big"), bytes([DATA]))
    failure = await stream.ends_with()
    assert (failure.reason, failure.executed) == (Reason.PAYLOAD_TOO_LARGE, Executed.NO)
    assert node.meter.errors["Peer.Frames", "PAYLOAD_TOO_LARGE"] == 1


@pytest.mark.slow
async def test_a_stream_without_a_hello_is_closed(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket_listener, "FIRST_FRAME_MS", 2_000)
    async with RawStream(node.bound.peer_streams) as stream:
        await stream.send(frame(PING))
        assert (await stream.read())[0] == PONG
        failure = await stream.ends_with()
    assert failure.reason is Reason.MALFORMED_FRAME
    assert "no first frame within 2000 ms" in failure.message
    assert node.meter.errors["Peer.Stream", "MALFORMED_FRAME"] == 1


@pytest.mark.slow
async def test_an_accepted_stream_may_be_silent(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket_listener, "FIRST_FRAME_MS", 2_000)
    async with (
        RawStream(node.bound.peer_streams) as stream,
        RawStream(node.bound.peer_streams) as silent,
    ):
        await stream.introduce(hello(_handshake(), FRAMES))
        await silent.ends_with()
        await stream.send(frame(PING))
        assert (await stream.read())[0] == PONG


async def test_more_streams_than_the_limit_are_refused() -> None:
    cluster = FakeCluster()
    await cluster.start(ApiSettings(connections=Connections(peer_streams=1)))
    node = cluster.nodes[0]
    async with RawStream(node.bound.peer_streams) as first:
        await first.introduce(hello(_handshake(), FRAMES))
        async with RawStream(node.bound.peer_streams) as second:
            assert (await second.ends_with()).reason is Reason.OVERLOADED
        assert node.meter.errors["Peer.Stream", "OVERLOADED"] == 1
        await first.send(frame(PING))
        assert (await first.read())[0] == PONG
    await until(lambda: node.meter.seconds["Peer.Frames"].sum_seconds, "the end of the first")
    async with RawStream(node.bound.peer_streams) as third:
        await third.introduce(hello(_handshake(), FRAMES))
    await cluster.stop()


async def test_only_a_few_refused_streams_keep_their_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("parti_common.streams.frame_stream.LINGER_MS", 600_000)
    cluster = FakeCluster()
    await cluster.start()
    node = cluster.nodes[0]
    listener = socket_listener.StreamListener(Members(node.sidecar, node.meter), node.meter, 0)
    address = await listener.start("127.0.0.1:0")
    async with AsyncExitStack() as opened:
        opened.push_async_callback(cluster.stop)
        opened.push_async_callback(listener.stop)
        for _ in range(50):
            refused = await opened.enter_async_context(RawStream(address))
            assert (await refused.ends_with()).reason is Reason.OVERLOADED
        await until(lambda: len(listener._streams) < 25, "the end of most connections")


async def test_frames_reach_the_host_in_order(
    node: Node, sidecar: StubSidecar, stream: RawStream
) -> None:
    await stream.introduce(hello(_handshake(), FRAMES))
    for number in range(3):
        await stream.send(_data(peer_pb2.PeerFrame(raft=[b"r%d" % number], session=[b"s", b"t"])))
    await until(lambda: len(sidecar.peer_frames) == 3, "the frames")
    assert sidecar.peer_frames == [(TWO, [b"r%d" % n], [b"s", b"t"]) for n in range(3)]
    assert sidecar.heard[0].from_address == "10.0.0.2:5101"
    assert node.meter.frames["Peer.Frames", "in"] == 3
    assert node.meter.messages["Peer.Frames", "in"] == 9
    stream.stop_sending()
    await stream.ends()
    await until(lambda: node.meter.seconds["Peer.Frames"].sum_seconds, "the end")
    assert not node.meter.errors, "the end of a stream says nothing"


async def test_frames_in_the_packet_of_the_hello_are_taken(
    sidecar: StubSidecar, stream: RawStream
) -> None:
    await stream.send(hello(_handshake(), FRAMES), _data(peer_pb2.PeerFrame(raft=[bytes(1 << 20)])))
    await until(lambda: sidecar.peer_frames, "the frame")


@pytest.mark.parametrize("late", [hello(_handshake(), FRAMES), frame(DONE)], ids=["hello", "done"])
@BOTH_KINDS
async def test_a_second_hello_or_a_done_frame_is_malformed(
    stream: RawStream, kind: peer_pb2.StreamKind, late: bytes
) -> None:
    await stream.introduce(hello(_handshake(), kind))
    await stream.send(late)
    failure = await stream.ends_with()
    assert failure.reason is Reason.MALFORMED_FRAME
    assert "unexpected" in failure.message


@BOTH_KINDS
async def test_garbage_in_a_frame_ends_the_stream(
    node: Node, stream: RawStream, kind: peer_pb2.StreamKind
) -> None:
    await stream.introduce(hello(_handshake(), kind))
    await stream.send(frame(DATA, b"\xff\xfe garbage"))
    assert (await stream.ends_with()).reason is Reason.MALFORMED_FRAME
    assert node.meter.errors[NAMES[kind], "MALFORMED_FRAME"] == 1


async def test_a_malformed_peer_frame_ends_the_stream_and_the_listener_continues(
    node: Node, sidecar: StubSidecar, stream: RawStream, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_frame: object) -> None:
        raise MalformedFrameError("not a raft message")

    monkeypatch.setattr(sidecar, "peer_frame", refuse)
    await stream.introduce(hello(_handshake(), FRAMES))
    await stream.send(_data(peer_pb2.PeerFrame(raft=[b"junk"])))
    failure = await stream.ends_with()
    assert (failure.reason, failure.message) == (Reason.MALFORMED_FRAME, "not a raft message")
    monkeypatch.undo()
    async with RawStream(node.bound.peer_streams) as again:
        await again.introduce(hello(_handshake(), FRAMES))
        await again.send(_data(peer_pb2.PeerFrame(raft=[b"good"])))
        await until(lambda: sidecar.peer_frames, "a frame after the bad one")


@BOTH_KINDS
async def test_a_second_stream_of_a_member_replaces_the_first(
    node: Node, sidecar: StubSidecar, stream: RawStream, kind: peer_pb2.StreamKind
) -> None:
    await stream.introduce(hello(_handshake(), kind))
    async with RawStream(node.bound.peer_streams) as second:
        await second.introduce(hello(_handshake(), kind))
        failure = await stream.ends_with()
        assert failure.reason is Reason.CONFLICT
        assert "newer stream" in failure.message
        assert len(sidecar.writers()) == (kind == FORWARD)
        await second.send(frame(PING))
        assert (await second.read())[0] == PONG
        async with RawStream(node.bound.peer_streams) as third:
            await third.introduce(hello(_handshake(), kind))
            assert (await second.ends_with()).reason is Reason.CONFLICT


async def test_kinds_do_not_replace_each_other(node: Node, stream: RawStream) -> None:
    await stream.introduce(hello(_handshake(), FRAMES))
    async with RawStream(node.bound.peer_streams) as other:
        await other.introduce(hello(_handshake(), FORWARD))
        await stream.send(frame(PING))
        assert (await stream.read())[0] == PONG


async def test_a_forward_stream_answers_what_it_cannot_admit(
    cluster: FakeCluster, node: Node, stream: RawStream
) -> None:
    """Another member owns the partition: the gate refuses."""
    cluster.grant(3, cluster.nodes[1].sidecar)
    await stream.introduce(hello(_handshake(), FORWARD))
    await stream.send(
        _data(peer_pb2.ForwardFrame(id=[1], partition=[3], epoch=[1], payload=[b"p"]))
    )
    kind, body = await stream.read()
    assert kind == DATA
    results = peer_pb2.ForwardResults.FromString(body)
    assert list(results.id) == [1]
    assert failure_from(results.errors[0].detail).reason is Reason.NOT_OWNER
    assert node.meter.messages["Peer.Forward", "in"] == 1
    assert node.meter.messages["Peer.Forward", "out"] == 1


async def test_a_malformed_forward_frame_ends_the_stream(stream: RawStream) -> None:
    await stream.introduce(hello(_handshake(), FORWARD))
    await stream.send(_data(peer_pb2.ForwardFrame(id=[1, 2], partition=[3])))
    failure = await stream.ends_with()
    assert failure.reason is Reason.MALFORMED_FRAME
    assert "partition has 1 elements for 2 items" in failure.message


async def test_an_ended_streams_writer_is_removed(
    node: Node, sidecar: StubSidecar, stream: RawStream
) -> None:
    await stream.introduce(hello(_handshake(), FORWARD))
    assert sidecar.writers()
    stream.reset()
    await until(lambda: not sidecar.writers(), "the end of the writer")
    assert node.meter.errors["Peer.Forward", "CONNECTION_LOST"] == 1


async def test_before_there_is_a_member_streams_are_not_ready() -> None:
    node = Node(StubSidecar(MemberId(1), None))
    await node.start()
    async with RawStream(node.bound.peer_streams) as stream:
        await stream.send(hello(_handshake(), FORWARD))
        assert (await stream.ends_with()).reason is Reason.NOT_READY
    await node.stop()


async def test_a_bug_is_counted_and_its_text_is_not_sent(
    node: Node,
    sidecar: StubSidecar,
    stream: RawStream,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    def raise_bug(*_frame: object) -> None:
        raise ValueError("secret words")

    monkeypatch.setattr(sidecar, "peer_frame", raise_bug)
    await stream.introduce(hello(_handshake(), FRAMES))
    await stream.send(_data(peer_pb2.PeerFrame(raft=[b"r"])))
    failure = await stream.ends_with()
    assert (failure.reason, failure.message) == (Reason.INTERNAL, INTERNAL_TEXT)
    assert node.meter.bugs == 1
    assert node.meter.errors["Peer.Frames", "INTERNAL"] == 1
    assert "secret words" in caplog.text


async def test_a_bug_in_the_end_of_a_stream_is_counted_too(
    node: Node,
    sidecar: StubSidecar,
    stream: RawStream,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    await stream.introduce(hello(_handshake(), FORWARD))

    def raise_bug(*_any: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(sidecar, "remove_writer", raise_bug)
    stream.stop_sending()
    await stream.ends()
    await until(lambda: node.meter.bugs, "the bug")
    assert "ZeroDivisionError" in caplog.text


async def test_shutdown_ends_streams_with_draining(node: Node, stream: RawStream) -> None:
    await stream.introduce(hello(_handshake(), FRAMES))
    ending = asyncio.create_task(node.stop())
    failure = await stream.ends_with()
    assert (failure.reason, failure.executed) == (Reason.DRAINING, Executed.UNKNOWN)
    stream.stop_sending()
    await ending
    with pytest.raises(ConnectionRefusedError):
        async with RawStream(node.bound.peer_streams):
            pass


async def test_a_peer_that_does_not_close_does_not_block_shutdown(
    node: Node, stream: RawStream, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("parti_common.streams.frame_stream.LINGER_MS", 50)
    await stream.introduce(hello(_handshake(), FRAMES))
    async with asyncio.timeout(5):
        await node.stop()
    assert (await stream.read())[0] == END


async def test_a_taken_port_is_named_and_leaves_nothing_running(node: Node) -> None:
    taken = replace(ANY_PORTS, peer_streams=node.bound.peer_streams)
    with pytest.raises(BindError, match=node.bound.peer_streams):
        await ApiServers.start(node.sidecar, taken, ApiSettings(), node.meter)


async def test_the_hosts_refusal_is_sent_to_the_peer(
    sidecar: StubSidecar, stream: RawStream
) -> None:
    sidecar.refusal = Failure(Reason.UNKNOWN_MEMBER, message="who are you")
    await stream.send(hello(_handshake(), FRAMES))
    assert await stream.ends_with() == sidecar.refusal
