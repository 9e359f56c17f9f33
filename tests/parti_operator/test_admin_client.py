"""The operator's admin API client, against a real gRPC server on loopback."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import grpc.aio
import pytest

from parti_operator.actions import (
    Bootstrap,
    DescribeMember,
    ForceNewQuorum,
    SetIntent,
    SetPolicy,
    TransferLeader,
)
from parti_operator.admin_client import GrpcSidecars, SidecarAction, SidecarError
from parti_operator.admin_messages import policy_message, policy_seen
from parti_operator.observed import Intent, MoveSeen, Role, SidecarState
from parti_operator.spec.values import Policy
from parti_proto import admin_pb2
from parti_proto.admin_pb2_grpc import AdminServicer, add_AdminServicer_to_server
from parti_shard.errors import Failure, Reason
from parti_sidecar.rpc.status import abort
from tests.parti_operator.defaults import cluster_spec


class _Admin(AdminServicer):
    """A fake admin service that records requests and returns the replies that the test set."""

    def __init__(self, status: admin_pb2.Status) -> None:
        self.status = status
        self.members = admin_pb2.ListMembersReply()
        self.plan = admin_pb2.PlanReply()
        self.asked: list[Any] = []
        self.failure: Failure | None = None
        self.lost: Failure | None = None  # fails the call that follows GetStatus
        self.silent = False

    async def GetStatus(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, self.status)

    async def ListMembers(self, request: Any, context: Any) -> Any:  # noqa: N802
        self.failure = self.lost
        return await self._answer(request, context, self.members)

    async def Plan(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, self.plan)

    async def Bootstrap(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.BootstrapReply())

    async def ForceNewQuorum(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.ForceNewQuorumReply())

    async def SuggestPeer(self, request: Any, context: Any) -> Any:  # noqa: N802
        self.failure = self.lost
        return await self._answer(request, context, admin_pb2.SuggestPeerReply())

    async def SetIntent(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.SetIntentReply())

    async def SetMember(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.SetMemberReply())

    async def SetPolicy(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.SetPolicyReply())

    async def TransferLeader(self, request: Any, context: Any) -> Any:  # noqa: N802
        return await self._answer(request, context, admin_pb2.TransferLeaderReply())

    async def _answer(self, request: Any, context: Any, reply: Any) -> Any:
        self.asked.append(request)
        if self.silent:
            await asyncio.sleep(60)
        if self.failure is not None:
            await abort(context, self.failure)
        return reply


@asynccontextmanager
async def _serving(*admins: _Admin) -> AsyncIterator[dict[str, str]]:
    """Serve each fake, and yield the addresses by pod name: orders-0, orders-1, ..."""
    servers = []
    addresses = {}
    for number, admin in enumerate(admins):
        server = grpc.aio.server()
        add_AdminServicer_to_server(admin, server)  # type: ignore[no-untyped-call]  # generated
        addresses[f"orders-{number}"] = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        servers.append(server)
    try:
        yield addresses
    finally:
        await asyncio.gather(*(server.stop(None) for server in servers))


class _Fixture:
    """A `GrpcSidecars` client and the failures that it has counted."""

    def __init__(self) -> None:
        self.failures: list[tuple[str, str]] = []
        self.sidecars = GrpcSidecars(lambda *failure: self.failures.append(failure))


def _status(member_id: int, role: str = "follower", term: int = 4, **more: Any) -> admin_pb2.Status:
    return admin_pb2.Status(
        cluster_id="abc",
        member_id=member_id,
        state="ready",
        raft_role=role,
        term=term,
        leader=7,
        commit_index=100,
        partitions=64,
        partitions_free=4,
        partitions_revoking=2,
        version="0.15.0",
        policy=_policy_message(),
        **more,
    )


def _policy_message() -> admin_pb2.Policy:
    return admin_pb2.Policy(strategy="balanced", rebalance=True, voters_max=3)


def _members() -> admin_pb2.ListMembersReply:
    leader = admin_pb2.Member(
        member_id=7, name="orders-0", role="voter", leader=True, session=3, match_index=100
    )
    other = admin_pb2.Member(
        member_id=8,
        name="orders-1",
        role="learner",
        intent=admin_pb2.INTENT_DRAIN,
        match_index=90,
        caught_up=True,
        zone="west",
        capacity=100,
        last_heard_ms=12,
    )
    return admin_pb2.ListMembersReply(members=[leader, other], config_index=55)


async def test_an_observation_has_every_sidecars_status_and_the_leaders_view() -> None:
    leader = _Admin(_status(7, "leader", incarnation=2))
    leader.members = _members()
    joining = _Admin(admin_pb2.Status(state="joining"))
    async with _serving(leader, joining) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert seen.sidecars["orders-0"].state is SidecarState.READY
    assert seen.sidecars["orders-0"].incarnation == 2
    assert seen.sidecars["orders-1"].state is SidecarState.JOINING
    assert seen.sidecars["orders-1"].cluster_id == ""
    view = seen.view
    assert view is not None
    assert (view.cluster_id, view.term, view.leader, view.config_index) == ("abc", 4, 7, 55)
    assert (view.partitions.total, view.partitions.owned) == (64, 58)
    assert (view.partitions.moving, view.partitions.free) == (2, 4)
    assert view.policy.voters_max == 3
    [first, second] = view.members
    assert (first.role, first.leader, first.lag) == (Role.VOTER, True, 0)
    assert (second.role, second.intent, second.lag) == (Role.LEARNER, Intent.DRAIN, 10)
    assert (second.zone, second.caught_up, second.last_heard_ms) == ("west", True, 12)


async def test_the_leaders_address_goes_to_the_sidecars_that_take_one_and_lack_it() -> None:
    fixture, leader, peer = _Fixture(), _Admin(_status(7, "leader")), "127.0.0.1:6101"
    leader.members = _members()
    leader.members.members[0].address = "orders-0.orders-peers:6101"
    has = ("", "", "127.0.0.2:6101", peer, None)  # the last is a sidecar that reports none
    others = [_Admin(admin_pb2.Status(state="joining", suggested_peer=each)) for each in has]
    others[0].lost = Failure(Reason.OVERLOADED)
    async with _serving(leader, *others) as addresses:
        seen = await fixture.sidecars.observe(addresses)
    assert len(seen.sidecars) == 6
    got = [[request.address for request in each.asked[1:]] for each in others]
    assert got == [[peer], [peer], [peer], [], []]
    assert [method for method, _ in fixture.failures] == ["SuggestPeer"]


@pytest.mark.parametrize("rebalance", [True, False])
async def test_waiting_moves_are_fetched_only_with_manual_rebalancing(*, rebalance: bool) -> None:
    status = _status(7, "leader")
    status.policy.rebalance = rebalance
    status.partitions_free = status.partitions_revoking = 0
    leader = _Admin(status)
    move = admin_pb2.PlannedMove(partition=3, from_member=7, to_member=8, cause="rebalance")
    names = {7: "orders-0", 8: "orders-1"}
    leader.plan = admin_pb2.PlanReply(waiting=[move], member_names=names)
    async with _serving(leader) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert seen.view is not None
    assert seen.view.waiting == (() if rebalance else (MoveSeen(3, "orders-0", "orders-1"),))


async def test_an_observation_has_the_problems_of_each_worker() -> None:
    troubled, other = _Admin(_status(8)), _Admin(_status(9))
    troubled.status.health.problems.add(kind="handler stuck")
    troubled.status.troubles.add(partition=3, error="corrupt row")
    troubled.status.worker_history.attached = True
    other.status.health.problems.add(kind="no leader")
    async with _serving(troubled, other) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert troubled.asked[0].health
    assert [
        (each.has_stuck_handler, each.errors_by_partition, each.worker_history.attached)
        for each in seen.sidecars.values()
    ] == [(True, {3: "corrupt row"}, True), (False, {}, False)]


async def test_without_a_leader_there_is_no_view() -> None:
    async with _serving(_Admin(_status(8)), _Admin(_status(9))) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert len(seen.sidecars) == 2
    assert seen.view is None


async def test_the_leader_with_the_higher_term_wins() -> None:
    old, new = _Admin(_status(7, "leader", 4)), _Admin(_status(8, "leader", 5))
    async with _serving(old, new) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert seen.view is not None
    assert (seen.view.leader, seen.view.term) == (8, 5)
    assert len(old.asked) == 1  # only GetStatus


async def test_a_forced_quorum_is_newer_than_all_terms_before_it() -> None:
    """The old majority was only partitioned away, and held elections meanwhile."""
    former, forced = _Admin(_status(7, "leader", 9)), _Admin(_status(8, "leader", 5, incarnation=1))
    async with _serving(former, forced) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert seen.view is not None
    assert (seen.view.leader, seen.view.incarnation) == (8, 1)


@pytest.mark.slow
async def test_silent_sidecars_are_omitted_after_the_timeout() -> None:
    silent = _Admin(_status(8))
    silent.silent = True
    fixture = _Fixture()
    async with _serving(_Admin(_status(7)), silent) as addresses:
        addresses["orders-2"] = "127.0.0.1:1"  # a closed port
        async with asyncio.timeout(5):
            seen = await fixture.sidecars.observe(addresses)
    assert set(seen.sidecars) == {"orders-0"}
    assert "DEADLINE_EXCEEDED" in seen.errors["orders-1"]
    assert "UNAVAILABLE" in seen.errors["orders-2"]
    assert sorted(fixture.failures) == [
        ("GetStatus", "DEADLINE_EXCEEDED"),
        ("GetStatus", "UNAVAILABLE"),
    ]


async def test_a_leader_that_stops_answering_gives_no_view() -> None:
    leader = _Admin(_status(7, "leader"))
    leader.lost = Failure(Reason.NO_LEADER, message="not any more")
    async with _serving(leader) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert "orders-0" in seen.sidecars
    assert seen.view is None
    assert "not any more" in seen.errors["orders-0"]


async def test_an_unknown_sidecar_state_becomes_other() -> None:
    async with _serving(_Admin(admin_pb2.Status(state="dreaming"))) as addresses:
        seen = await _Fixture().sidecars.observe(addresses)
    assert seen.sidecars["orders-0"].state is SidecarState.OTHER


def _policy() -> Policy:
    return replace(cluster_spec().policy(3), move_patience_ms=0, load_by="time")


@pytest.mark.parametrize(
    ("action", "request_"),
    [
        (
            SetIntent(9, Intent.REMOVE, expected_config_index=55),
            admin_pb2.SetIntentRequest(
                member_id=9, intent=admin_pb2.INTENT_REMOVE, expected_config_index=55, force=True
            ),
        ),
        (
            DescribeMember(9, "west", 200, "n1"),
            admin_pb2.SetMemberRequest(member_id=9, zone="west", capacity=200, node="n1"),
        ),
        (TransferLeader(8), admin_pb2.TransferLeaderRequest(to_member=8)),
        (
            ForceNewQuorum("orders-0", "uid", "abc", 2),
            admin_pb2.ForceNewQuorumRequest(cluster_id="abc", incarnation=2),
        ),
    ],
)
async def test_actions_become_the_matching_requests(action: SidecarAction, request_: Any) -> None:
    admin = _Admin(_status(7))
    async with _serving(admin) as addresses:
        await _Fixture().sidecars.carry_out(addresses["orders-0"], action)
    assert admin.asked == [request_]


async def test_a_policy_arrives_field_by_field() -> None:
    admin = _Admin(_status(7))
    async with _serving(admin) as addresses:
        sidecars = _Fixture().sidecars
        await sidecars.carry_out(addresses["orders-0"], SetPolicy(_policy()))
        bootstrap = Bootstrap("orders-0", "uid", "abc", 64, _policy(), 2_000)
        await sidecars.carry_out(addresses["orders-0"], bootstrap)
    [policy, bootstrapped] = admin.asked
    assert policy.policy == bootstrapped.policy
    for name in Policy.__dataclass_fields__:
        assert getattr(policy.policy, name) == getattr(_policy(), name)
    assert (bootstrapped.cluster_id, bootstrapped.partitions) == ("abc", 64)
    assert bootstrapped.lease_ttl_ms == 2_000


@pytest.mark.parametrize("policy", [_policy(), cluster_spec().policy(3)])
def test_optional_fields_of_the_policy_stay_present_or_absent(policy: Policy) -> None:
    assert policy_seen(policy_message(policy)) == policy


async def test_a_refusal_names_its_reason() -> None:
    admin = _Admin(_status(7))
    admin.failure = Failure(Reason.CONFLICT, message="the cluster has moved on")
    fixture = _Fixture()
    async with _serving(admin) as addresses:
        with pytest.raises(SidecarError, match="moved on") as failure:
            await fixture.sidecars.carry_out(addresses["orders-0"], TransferLeader(8))
    assert failure.value.reason == "CONFLICT"
    assert [method for method, _ in fixture.failures] == ["TransferLeader"]


def test_the_protobuf_policy_has_the_fields_of_the_dataclass() -> None:
    fields = {field.name for field in admin_pb2.Policy.DESCRIPTOR.fields}
    assert fields == set(Policy.__dataclass_fields__)


async def test_senders_are_not_members_and_are_queried_only_below_require(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    leader, sender = _Admin(_status(7, "leader")), _Admin(_status(9))
    leader.members.members.add(
        member_id=9, name="web", address="127.0.0.1:1", session=1, sender=True
    )
    async with _serving(leader, sender) as addresses:
        port = addresses.pop("orders-1").rpartition(":")[2]
        monkeypatch.setattr("parti_operator.admin_client.ADMIN_PORT", port)
        for mode, known in (("require", {}), ("accept", {"web": None})):
            leader.status.tls.mode = mode
            view = (await _Fixture().sidecars.observe(addresses)).view
            assert view is not None
            assert (view.members, view.senders_tls) == ((), known)
