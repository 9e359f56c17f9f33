"""Calls that are forwarded to a leader that accepts connections late, or never."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from parti_common.net import grpc_transport
from parti_common.net.addresses import split_address
from parti_proto import admin_pb2
from parti_shard.errors import Executed, Reason
from parti_shard.ids import NO_MEMBER, MemberId
from parti_sidecar.peer_api import leader_calls, member_calls
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.stub_sidecar import FakeCluster
from tests.support.relay import Relay

LEADER = MemberId(1)
MOVE = admin_pb2.MoveRequest(partition=3, to_member=2)
LONG_S = 600  # longer than a test may run


class BusyLeader(Relay):
    """A relay to the leader that passes nothing on until `answers` is set."""

    def __init__(self, address: str) -> None:
        super().__init__(split_address(address)[1])
        self.dialled = asyncio.Event()
        self.answers = asyncio.Event()

    async def serve(self, near, to_near) -> None:
        self.dialled.set()
        await self.answers.wait()
        await super().serve(near, to_near)


@pytest.fixture
async def busy(cluster: FakeCluster) -> AsyncIterator[BusyLeader]:
    """Put the relay between the follower and the leader. In the end, no connection may be open."""
    follower = cluster.nodes[1].sidecar
    async with BusyLeader(follower.address_of(LEADER)) as relay:
        follower.addresses = {LEADER: relay.address}
        yield relay
        relay.answers.set()
        await relay.connections_ended()


@pytest.fixture
async def at_follower(cluster: FakeCluster, busy: BusyLeader) -> AsyncIterator[Client]:
    async with Client(cluster.nodes[1].bound.admin) as made:
        yield made


@pytest.fixture
def no_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a patient call wait for ever. An unanswered ping would end its connection too."""
    monkeypatch.setattr(member_calls, "PATIENT_CONNECT_MS", LONG_S * 1000)
    monkeypatch.setattr(grpc_transport, "KEEPALIVE_TIMEOUT_MS", LONG_S * 1000)


@pytest.mark.slow
async def test_a_change_waits_for_a_busy_leader(cluster, leader, busy, at_follower, monkeypatch):
    """The leader answers after two checks, which is twice the time of an ordinary dial."""
    checks = []

    def known_leader():
        if busy.dialled.is_set():
            checks.append(LEADER)
        if len(checks) == 2:
            busy.answers.set()
        return LEADER

    monkeypatch.setattr(cluster.nodes[1].sidecar, "leader", known_leader)
    await at_follower.open("Admin.Move", MOVE)
    assert len(leader.proposed) == 1


@pytest.mark.slow
async def test_the_wait_ends_when_the_leader_is_lost(cluster, leader, busy, at_follower):
    failing = asyncio.create_task(at_follower.fails("Admin.Move", MOVE))
    await busy.dialled.wait()
    cluster.nodes[1].sidecar.leader_is = NO_MEMBER
    failure = await failing
    assert (failure.reason, failure.executed) == (Reason.NO_LEADER, Executed.NO)
    assert not leader.proposed


@pytest.mark.slow
async def test_the_wait_for_a_silent_leader_has_a_limit(at_follower, monkeypatch):
    monkeypatch.setattr(member_calls, "PATIENT_CONNECT_MS", 700)
    assert (await at_follower.fails("Admin.Move", MOVE)).reason is Reason.CONNECTION_LOST


@pytest.mark.slow
async def test_the_wait_ends_at_the_deadline_of_the_call(at_follower, no_limit, monkeypatch):
    monkeypatch.setattr(leader_calls, "_timeout_s", lambda _remaining_s: 0.2)
    failure = await at_follower.fails("Admin.Move", MOVE, timeout=LONG_S)
    assert failure.reason is Reason.DEADLINE_EXCEEDED


@pytest.mark.slow
async def test_views_do_not_wait_for_a_silent_leader(at_follower, no_limit):
    listed = await at_follower.open(
        "Admin.ListMembers", admin_pb2.ListMembersRequest(), timeout=LONG_S
    )
    assert len(listed.members) == 2
    request = admin_pb2.ExplainPartitionRequest(partition=3)
    explained = await at_follower.open("Admin.ExplainPartition", request, timeout=LONG_S)
    assert explained.owner_name == "m1"
