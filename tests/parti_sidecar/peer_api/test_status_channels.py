"""Repeated questions for a member's status, to real gRPC servers."""

from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from parti_common.net.grpc_transport import bind, make_server
from parti_proto import admin_pb2, admin_pb2_grpc
from parti_sidecar.peer_api.status_channels import StatusChannels
from tests.process.ports import HOST
from tests.process.unhealthy.routes import Route

pytestmark = pytest.mark.slow


class Peer(admin_pb2_grpc.AdminServicer):
    def __init__(self):
        self.member_id, self.connections = 2, set()

    async def GetStatus(self, _request, context):  # noqa: N802
        self.connections.add(context.peer())
        return admin_pb2.Status(member_id=self.member_id)


@pytest.fixture
async def peer():
    """Member 2 behind a route, with the channels that ask it and their lookups of its address."""

    async def address_for_call(member, _timeout_s):
        found.lookups += 1
        return f"{HOST}:{found.route.port}" if member == 2 else ""

    found, server = Peer(), make_server()
    admin_pb2_grpc.add_AdminServicer_to_server(found, server)
    port = int(bind(server, f"{HOST}:0").rpartition(":")[2])
    await server.start()
    async with AsyncExitStack() as stack:
        stack.push_async_callback(server.stop, None)
        found.route, found.lookups = await stack.enter_async_context(Route(port)), 0
        locator = SimpleNamespace(address_for_call=address_for_call)
        found.channels = StatusChannels(SimpleNamespace(locator=locator, credentials=None))
        stack.push_async_callback(found.channels.close)
        yield found


async def test_a_connection_that_opens_too_late_for_one_question_serves_the_next(peer):
    await peer.route.fail("silent")
    assert await peer.channels.ask([2]) == [None]
    await peer.route.heal()
    for _ in range(3):
        assert await peer.channels.ask([2]) == [admin_pb2.Status(member_id=2)]
    assert (peer.lookups, len(peer.connections)) == (1, 1)


@pytest.mark.parametrize("reason", ["closed", "another member", "no longer asked"])
async def test_a_member_is_located_again_after_its_channel_was_given_up(peer, reason):
    await peer.channels.ask([2])
    if reason == "closed":
        await peer.route.fail("closed")
    peer.member_id = 3
    assert await peer.channels.ask([3 if reason == "no longer asked" else 2]) == [None]
    await peer.route.heal()
    peer.member_id, peer.lookups = 2, 0
    assert await peer.channels.ask([2]) == [admin_pb2.Status(member_id=2)]
    assert peer.lookups == 1
