"""Invalid bytes on a stream between members close that stream with a specific error."""

from collections.abc import Iterator

import pytest

from parti_cli.dev.cluster import DevCluster
from parti_proto import peer_pb2
from parti_shard.errors import Reason
from parti_sidecar.rpc.status import failure_from
from tests.parti_sidecar.api_clients import Client, ends_with
from tests.parti_sidecar.member_calls import member_call
from tests.process.limits.bad_input import (
    GARBAGE,
    PARTITIONS,
    TWICE,
    WRONG_PEERS,
    handshake,
    refused,
    serves,
    serving_cluster,
)

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    with serving_cluster(tmp_path_factory.mktemp("bad-streams")) as running:
        yield running


METHODS = pytest.mark.parametrize("method", ["Raft", "Forward"])


async def forward(cluster, partition):
    """Return the results of one forwarded message."""
    asked = peer_pb2.ForwardFrame(id=[1], partition=[partition], epoch=[1], payload=[TWICE])
    async with member_call(
        cluster.addresses("m1").peer, "Forward", await handshake(cluster)
    ) as call:
        await call.write(asked.SerializeToString())
        return peer_pb2.ForwardResults.FromString(await call.read())


async def failure_after(cluster, method, said, message=None):
    """Return how a stream ends; check that new streams work and all partitions are served."""
    async with member_call(cluster.addresses("m1").peer, method, said) as call:
        if message is not None:
            await call.write(message)
        failure = await ends_with(call)
    assert (await forward(cluster, PARTITIONS)).id == [1]
    async with Client(cluster.addresses("m1").app) as app:
        await serves(app)
    return failure


@pytest.mark.parametrize(("changes", "reason"), WRONG_PEERS)
@METHODS
async def test_wrong_handshakes_of_streams(cluster, method, changes, reason):
    refused(await failure_after(cluster, method, await handshake(cluster, **changes)), reason)


@METHODS
async def test_a_stream_without_a_handshake(cluster, method):
    refused(await failure_after(cluster, method, None), Reason.MALFORMED_FRAME)


@METHODS
async def test_a_frame_of_garbage(cluster, method):
    failure = await failure_after(cluster, method, await handshake(cluster), GARBAGE)
    refused(failure, Reason.MALFORMED_FRAME)


BAD_PEER_FRAMES = {
    "raft": peer_pb2.PeerFrame(raft=[GARBAGE]),
    "no raft": peer_pb2.PeerFrame(raft=[b""]),
    "session": peer_pb2.PeerFrame(session=[GARBAGE]),
    "no session": peer_pb2.PeerFrame(session=[b""]),
}


@pytest.mark.parametrize("bad", BAD_PEER_FRAMES.values(), ids=BAD_PEER_FRAMES.keys())
async def test_malformed_peer_frames(cluster, bad):
    failure = await failure_after(
        cluster, "Raft", await handshake(cluster), bad.SerializeToString()
    )
    refused(failure, Reason.MALFORMED_FRAME)


BAD_FORWARDS = {
    "partitions": peer_pb2.ForwardFrame(id=[1, 2], partition=[0], payload=[TWICE, TWICE]),
    "epochs": peer_pb2.ForwardFrame(id=[1], partition=[0], epoch=[1, 1], payload=[TWICE]),
    "falling ids": peer_pb2.ForwardFrame(id=[2, 1], partition=[0, 0], payload=[TWICE, TWICE]),
    "ping at": peer_pb2.ForwardFrame(id=[1], partition=[0], payload=[TWICE], ping_at=[3]),
}


@pytest.mark.parametrize("bad", BAD_FORWARDS.values(), ids=BAD_FORWARDS.keys())
async def test_malformed_forwards(cluster, bad):
    failure = await failure_after(
        cluster, "Forward", await handshake(cluster), bad.SerializeToString()
    )
    refused(failure, Reason.MALFORMED_FRAME)


async def test_a_forward_to_a_partition_that_no_split_could_make(cluster):
    (error,) = (await forward(cluster, 65_536)).errors
    refused(failure_from(error.detail), Reason.BAD_PARTITION)
