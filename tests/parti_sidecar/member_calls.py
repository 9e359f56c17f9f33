"""Opens the streams between members with grpcio's client, to send bytes of the test's choice."""

from contextlib import asynccontextmanager

from parti_common.net.grpc_transport import Purpose, open_channel
from parti_proto import peer_pb2
from parti_sidecar.peer_api.dialling import HELLO_KEY
from tests.parti_sidecar.api_clients import LIMIT_S


@asynccontextmanager
async def member_call(address, method, handshake):
    """Yield a call of `PeerStreams` that the member has accepted or refused."""
    hello = peer_pb2.StreamHello(handshake=handshake).SerializeToString()
    async with open_channel(address, Purpose.CALLS) as channel:
        start = channel.stream_stream(f"/parti.v1.PeerStreams/{method}")
        call = start(metadata=[(HELLO_KEY.decode(), hello)], timeout=LIMIT_S)
        await call.initial_metadata()
        yield call
