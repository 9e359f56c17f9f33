"""The Admin API: queries, changes forwarded to the leader, and argument validation."""

import asyncio
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from parti_proto import admin_pb2, app_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.ids import NO_MEMBER, LogIndex, MemberId, PartitionId
from parti_shard.state_machine.commands import DescribeMember, Intent, Pin, SetIntent, SetPolicy
from parti_shard.state_machine.policy import LoadBy, Policy, Strategy
from parti_sidecar.admin_api.requests import policy_from, policy_message
from parti_sidecar.admin_api.service import AdminService
from parti_sidecar.tls.listeners import TlsListeners
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats
from tests.parti_sidecar.admin_api.real_member import PARTITIONS, real_member
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster, Node, StubSidecar
from tests.support.certificates import authority, folder

TWO = MemberId(2)


async def test_status_is_of_the_member_asked(cluster: FakeCluster) -> None:
    for node in cluster.nodes:
        async with Client(node.bound.admin) as client:
            status = await client.open("Admin.GetStatus", admin_pb2.GetStatusRequest())
        assert (status.cluster_id, status.member_id) == (CLUSTER, node.sidecar.me)
        assert (status.name, status.version) == (f"m{node.sidecar.me}", "9.9")
        assert (status.state, status.mode) == ("ready", "strict")
        assert status.raft_role == ("leader" if node.sidecar.me == 1 else "learner")
        assert (status.term, status.partitions) == (2 if node.sidecar.me == 1 else 1, PARTITIONS)
        assert status.partitions_owned == (1 if node.sidecar.me == 1 else 0)
        assert status.partitions_free == PARTITIONS - 1
        assert status.policy.strategy == "balanced"


async def test_before_bootstrap_a_member_waits_and_says_so() -> None:
    node = Node(StubSidecar(me=MemberId(1), table=None))
    await node.start()
    async with Client(node.bound.admin) as client:
        status = await client.open("Admin.GetStatus", admin_pb2.GetStatusRequest())
        assert status.state == "waiting"
        for name, request in (
            ("Admin.ListMembers", admin_pb2.ListMembersRequest()),
            ("Admin.ListPartitions", admin_pb2.ListPartitionsRequest()),
            ("Admin.Plan", admin_pb2.PlanRequest()),
            ("Admin.Move", admin_pb2.MoveRequest()),
            ("Admin.Ping", admin_pb2.PingRequest()),
        ):
            assert (await client.fails(name, request)).reason is Reason.NOT_READY
    await node.stop()


async def test_bootstrap_happens_once_and_may_be_repeated() -> None:
    node = Node(StubSidecar(me=MemberId(1), table=None))
    await node.start()
    async with Client(node.bound.admin) as client:
        reply = await client.open("Admin.Bootstrap", admin_pb2.BootstrapRequest(partitions=4))
        assert len(reply.cluster_id) == 16
        assert node.sidecar.table is not None
        assert (node.sidecar.table.partitions, node.sidecar.table.policy) == (4, Policy())
        again = await client.open("Admin.Bootstrap", admin_pb2.BootstrapRequest(partitions=4))
        assert again.cluster_id == reply.cluster_id
        other = admin_pb2.BootstrapRequest(partitions=4, cluster_id="other")
        assert (await client.fails("Admin.Bootstrap", other)).reason is Reason.CONFLICT
    await node.stop()


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("name", "request_", "reason", "says"),
    [
        ("Bootstrap", admin_pb2.BootstrapRequest(), Reason.INVALID_ARGUMENT, "partitions is 0"),
        (
            "Bootstrap",
            admin_pb2.BootstrapRequest(partitions=65_537),
            Reason.INVALID_ARGUMENT,
            "1..65536",
        ),
        (
            "Bootstrap",
            admin_pb2.BootstrapRequest(partitions=1, cluster_id="no spaces"),
            Reason.INVALID_ARGUMENT,
            "cluster_id",
        ),
        (
            "SetIntent",
            admin_pb2.SetIntentRequest(member_id=99),
            Reason.UNKNOWN_MEMBER,
            "no member 0x63",
        ),
        (
            "SetIntent",
            admin_pb2.SetIntentRequest(member_id=1, intent=9),  # type: ignore[arg-type]
            Reason.INVALID_ARGUMENT,
            "intent 9",
        ),
        (
            "SetMember",
            admin_pb2.SetMemberRequest(member_id=99),
            Reason.UNKNOWN_MEMBER,
            "no member 0x63",
        ),
        (
            "SetMember",
            admin_pb2.SetMemberRequest(member_id=1, zone="a b"),
            Reason.INVALID_ARGUMENT,
            "zone must be printable",
        ),
        (
            "SetMember",
            admin_pb2.SetMemberRequest(member_id=1, capacity=1001),
            Reason.INVALID_ARGUMENT,
            "capacity must be 1 to 1000",
        ),
        ("Move", admin_pb2.MoveRequest(partition=8), Reason.BAD_PARTITION, "0..7"),
        ("Move", admin_pb2.MoveRequest(to_member=99), Reason.UNKNOWN_MEMBER, "0x63"),
        (
            "TransferLeader",
            admin_pb2.TransferLeaderRequest(to_member=99),
            Reason.UNKNOWN_MEMBER,
            "0x63",
        ),
        ("SetPolicy", admin_pb2.SetPolicyRequest(), Reason.INVALID_ARGUMENT, "strategy ''"),
        (
            "SetPolicy",
            admin_pb2.SetPolicyRequest(policy=admin_pb2.Policy(strategy="balanced", voters_max=2)),
            Reason.INVALID_ARGUMENT,
            "voters_max is 2",
        ),
        (
            "ExplainPartition",
            admin_pb2.ExplainPartitionRequest(partition=8),
            Reason.BAD_PARTITION,
            "0..7",
        ),
        ("Ping", admin_pb2.PingRequest(partition=8), Reason.BAD_PARTITION, "0..7"),
    ],
)
async def test_a_bad_argument_is_refused_by_name(
    client: Client, leader: StubSidecar, name: str, request_: Any, reason: Reason, says: str
) -> None:
    failure = await client.fails(f"Admin.{name}", request_)
    assert (failure.reason, failure.executed) == (reason, Executed.NO), failure
    assert says in failure.message
    assert not leader.proposed


async def test_changes_reach_the_leaders_log(client: Client, leader: StubSidecar) -> None:
    policy = Policy(strategy=Strategy.ROUND_ROBIN, rebalance=False, voters_max=3)
    await client.open(
        "Admin.SetIntent",
        admin_pb2.SetIntentRequest(member_id=2, intent=admin_pb2.INTENT_DRAIN, force=True),
    )
    await client.open("Admin.Move", admin_pb2.MoveRequest(partition=3, to_member=2))
    await client.open("Admin.Move", admin_pb2.MoveRequest(partition=4))
    await client.open("Admin.SetPolicy", admin_pb2.SetPolicyRequest(policy=policy_message(policy)))
    assert leader.proposed == [
        SetIntent(TWO, Intent.DRAIN),
        Pin(PartitionId(3), TWO),
        Pin(PartitionId(4), NO_MEMBER),
        SetPolicy(policy),
    ]


async def test_the_last_remaining_member_cannot_be_removed(
    client: Client, leader: StubSidecar
) -> None:
    def removal(member: int) -> admin_pb2.SetIntentRequest:
        return admin_pb2.SetIntentRequest(
            member_id=member, intent=admin_pb2.INTENT_REMOVE, force=True
        )

    await client.open("Admin.SetIntent", removal(2))
    assert leader.member is not None
    table = leader.member.table
    table.apply(LogIndex(table.applied_index + 1), 0, SetIntent(TWO, Intent.REMOVE))
    refused = await client.fails("Admin.SetIntent", removal(1))
    assert refused.reason is Reason.CONFLICT
    assert "m1 is the last remaining member" in refused.message
    await client.open("Admin.SetIntent", removal(2))  # idempotent
    assert leader.proposed == [SetIntent(TWO, Intent.REMOVE)] * 2


async def test_of_two_removals_at_once_the_last_member_stays(
    leader: StubSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def commit(command: SetIntent, *, expected_config_index: int) -> int:
        await asyncio.sleep(0)  # let the other request run before this one is applied
        assert leader.member is not None
        table = leader.member.table
        table.apply(LogIndex(table.applied_index + 1), 0, command)
        return expected_config_index

    monkeypatch.setattr(leader, "propose", commit)
    calls: Any = SimpleNamespace(leads_here=lambda _context: True)
    unused: Any = None
    service = AdminService(leader, unused, calls, "")
    removals = (
        admin_pb2.SetIntentRequest(member_id=member, intent=admin_pb2.INTENT_REMOVE, force=True)
        for member in (1, 2)
    )
    asked = (service.set_intent(removal, unused) for removal in removals)
    ended = await asyncio.gather(*asked, return_exceptions=True)
    [refused] = [each for each in ended if isinstance(each, PartiError)]
    assert refused.failure.reason is Reason.CONFLICT


async def test_zone_and_capacity_reach_the_leaders_log(client: Client, leader: StubSidecar) -> None:
    await client.open(
        "Admin.SetMember", admin_pb2.SetMemberRequest(member_id=2, zone="b", capacity=300)
    )
    await client.open("Admin.SetMember", admin_pb2.SetMemberRequest(member_id=2))
    assert leader.proposed == [DescribeMember(TWO, "b", 300), DescribeMember(TWO, "", 0)]


async def test_a_node_is_listed_from_level_5_on_and_kept_by_a_request_without_one(client, leader):
    async def listed():
        reply = await client.open("Admin.ListMembers", admin_pb2.ListMembersRequest())
        return next(each for each in reply.members if each.member_id == 2)

    table = leader.member.table
    table.level = 4
    assert not (await listed()).HasField("node")
    table.level = 5
    await client.open("Admin.SetMember", admin_pb2.SetMemberRequest(member_id=2, node="n1"))
    table.apply(table.applied_index, 0, leader.proposed[0])
    table.restore(table.snapshot())
    assert (await listed()).node == "n1"
    await client.open("Admin.SetMember", admin_pb2.SetMemberRequest(member_id=2, zone="b"))
    assert leader.proposed[1] == DescribeMember(TWO, "b", 0, "n1")


async def test_the_status_reports_the_certificate_in_use(
    leader: StubSidecar, tmp_path: Path
) -> None:
    """The operator continues a mode change or CA rotation when all members report the new files."""
    files = folder(tmp_path / "tls", authority(), mode="prefer")
    tls_listeners = TlsListeners(Tls(files), tmp_path, ListenerStats())
    unused: Any = None
    request = admin_pb2.GetStatusRequest()
    service = AdminService(leader, unused, unused, "", tls_listeners)
    said = (await service.get_status(request, unused)).tls
    assert (said.mode, said.complaint, said.plain_connections) == ("prefer", "", 0)
    assert said.certificate_sha256 == sha256((files / "tls.crt").read_bytes()).hexdigest()
    assert said.trusted_sha256 == sha256((files / "ca.crt").read_bytes()).hexdigest()
    assert said.expires_unix_ms == tls_listeners.tls.credentials.expires_unix_s * 1_000
    (files / "tls.key").write_text("half")
    tls_listeners.tls.reload_if_changed()
    assert "do not match" in (await service.get_status(request, unused)).tls.complaint
    plain = await AdminService(leader, unused, unused, "").get_status(request, unused)
    assert not plain.HasField("tls")


CHANGES: list[tuple[str, Any]] = [
    (
        "SetIntent",
        admin_pb2.SetIntentRequest(member_id=2, intent=admin_pb2.INTENT_DRAIN, force=True),
    ),
    ("SetMember", admin_pb2.SetMemberRequest(member_id=2, zone="b")),
    ("Move", admin_pb2.MoveRequest(partition=3, to_member=2)),
    ("SetPolicy", admin_pb2.SetPolicyRequest(policy=policy_message(Policy()))),
    ("TransferLeader", admin_pb2.TransferLeaderRequest(to_member=2)),
]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("name", "change"), CHANGES, ids=[name for name, _ in CHANGES])
async def test_a_change_with_a_stale_config_index_is_refused(
    client: Client, leader: StubSidecar, name: str, change: Any
) -> None:
    reply = await client.open("Admin.ListMembers", admin_pb2.ListMembersRequest())
    assert leader.table is not None
    assert reply.config_index == leader.table.config_index > 0
    change = type(change).FromString(change.SerializeToString())
    change.expected_config_index = reply.config_index
    await client.open(f"Admin.{name}", change)
    leader.leader_is = MemberId(1)
    leader.proposed.clear()
    change.expected_config_index = reply.config_index + 1
    assert (await client.fails(f"Admin.{name}", change)).reason is Reason.CONFLICT
    assert not leader.proposed
    assert leader.leader_is == 1


async def test_a_new_quorum_is_for_the_member_asked(cluster: FakeCluster) -> None:
    one, two = (node.sidecar for node in cluster.nodes)
    async with Client(cluster.nodes[1].bound.admin) as client:
        status = await client.open("Admin.GetStatus", admin_pb2.GetStatusRequest())
        request = admin_pb2.ForceNewQuorumRequest(
            cluster_id=CLUSTER, incarnation=status.incarnation
        )
        await client.open("Admin.ForceNewQuorum", request)
    assert (one.new_quorums, two.new_quorums) == ([], [(CLUSTER, two.incarnation)])


async def test_preparing_to_stop_answers_when_it_is_done(
    client: Client, cluster: FakeCluster
) -> None:
    asked = [node.sidecar for node in cluster.nodes]
    waiting = client.open("Admin.PrepareToStop", admin_pb2.PrepareToStopRequest())
    for sidecar in asked:
        sidecar.prepared.set()
    await waiting
    assert sorted(sidecar.preparing for sidecar in asked) == [0, 1]  # only the one that was asked


@pytest.mark.slow
@pytest.mark.usefixtures("early_answers")
async def test_preparing_to_stop_says_in_time_what_remains(cluster: FakeCluster) -> None:
    async with Client(cluster.nodes[0].bound.admin) as client:
        request = admin_pb2.PrepareToStopRequest()
        failure = await client.fails("Admin.PrepareToStop", request)
    assert failure.reason is Reason.DEADLINE_EXCEEDED
    assert failure.message == "not yet: it owns 1 partitions"


async def test_preparing_to_stop_fails_when_no_member_takes_over(cluster: FakeCluster) -> None:
    sidecar = cluster.nodes[0].sidecar
    sidecar.left = "it owns 3 partitions"
    sidecar.prepared.set()
    async with Client(cluster.nodes[0].bound.admin) as client:
        request = admin_pb2.PrepareToStopRequest()
        failure = await client.fails("Admin.PrepareToStop", request)
    assert failure.reason is Reason.NO_LEADER
    assert "it owns 3 partitions" in failure.message


async def test_a_rejection_by_the_table_is_returned(client: Client, leader: StubSidecar) -> None:
    def refuse(_command: object) -> int:
        raise PartiError(Failure(Reason.CONFLICT, Executed.NO, "the table refuses"))

    leader.on_propose = refuse
    failure = await client.fails("Admin.Move", admin_pb2.MoveRequest(partition=3))
    assert (failure.reason, failure.message) == (Reason.CONFLICT, "the table refuses")


async def test_leadership_is_handed_over(client: Client, leader: StubSidecar) -> None:
    reply = await client.open("Admin.TransferLeader", admin_pb2.TransferLeaderRequest(to_member=2))
    assert (reply.leader, leader.leader_is) == (2, TWO)


async def test_members_are_listed(client: Client) -> None:
    reply = await client.open("Admin.ListMembers", admin_pb2.ListMembersRequest())
    rows = {each.member_id: each for each in reply.members}
    assert (rows[1].name, rows[1].leader, rows[1].role) == ("m1", True, "voter")
    assert (rows[2].name, rows[2].leader, rows[2].role) == ("m2", False, "learner")
    assert rows[1].partitions_owned == 1
    assert rows[2].last_heard_ms == -1


async def test_partitions_are_listed_and_explained(client: Client) -> None:
    listed = await client.open("Admin.ListPartitions", admin_pb2.ListPartitionsRequest())
    assert [each.partition for each in listed.partitions] == list(range(PARTITIONS))
    assert listed.partitions[3].owner == 1
    assert dict(listed.member_names) == {1: "m1", 2: "m2"}
    request = admin_pb2.ExplainPartitionRequest(partition=3)
    explained = await client.open("Admin.ExplainPartition", request)
    assert (explained.state.owner, explained.owner_name) == (1, "m1")
    assert explained.state.phase == app_pb2.PHASE_OWNED
    assert [(each.change, each.epoch) for each in explained.changes] == [("granted", 1)]
    assert "m1" in explained.explanation


async def test_a_plan_is_only_a_view(client: Client, leader: StubSidecar) -> None:
    reply = await client.open("Admin.Plan", admin_pb2.PlanRequest())
    assert reply.explanation
    assert not leader.proposed


async def test_a_plan_lists_no_moves_without_a_target(client: Client) -> None:
    reply = await client.open("Admin.Plan", admin_pb2.PlanRequest())
    assert not reply.moves
    assert reply.explanation.startswith("8 partitions need an owner, and no member can take them")
    assert "`parti members`" in reply.explanation


async def test_without_a_leader_views_are_given_and_changes_are_refused(
    cluster: FakeCluster,
) -> None:
    for node in cluster.nodes:
        node.sidecar.leader_is = NO_MEMBER
        node.sidecar.member = real_member(node.sidecar)
    async with Client(cluster.nodes[1].bound.admin) as client:
        listed = await client.open("Admin.ListMembers", admin_pb2.ListMembersRequest())
        assert len(listed.members) == 2
        request = admin_pb2.ExplainPartitionRequest(partition=3)
        explained = await client.open("Admin.ExplainPartition", request)
        assert explained.owner_name == "m1"
        assert "cannot be reached" in explained.explanation
        for name, change in (
            ("Admin.Plan", admin_pb2.PlanRequest()),
            ("Admin.Move", admin_pb2.MoveRequest(partition=3)),
        ):
            assert (await client.fails(name, change)).reason is Reason.NO_LEADER


async def test_a_change_sent_to_a_dead_leader_has_an_unknown_outcome(cluster: FakeCluster) -> None:
    """The leader may have applied the change before it died."""
    two = cluster.nodes[1]
    two.sidecar.addresses = {MemberId(1): "127.0.0.1:1"}
    async with Client(two.bound.admin) as client:
        failure = await client.fails("Admin.Move", admin_pb2.MoveRequest(partition=3))
        assert failure.reason is Reason.CONNECTION_LOST
        assert failure.executed is Executed.UNKNOWN
        listed = await client.open("Admin.ListMembers", admin_pb2.ListMembersRequest())
        assert len(listed.members) == 2


async def test_a_ping_goes_to_the_owner_and_back(cluster: FakeCluster) -> None:
    """The owner's gate answers itself: no worker is attached."""
    for hops, node in enumerate(cluster.nodes):
        async with Client(node.bound.admin) as client:
            reply = await client.open("Admin.Ping", admin_pb2.PingRequest(partition=3))
        assert (reply.owner, reply.owner_name, reply.epoch) == (1, "m1", 1)
        assert reply.hops == hops
        assert reply.microseconds > 0


@pytest.mark.slow
@pytest.mark.usefixtures("early_answers")
async def test_an_unanswered_ping_fails_before_the_callers_deadline(
    cluster: FakeCluster,
) -> None:
    """Partition 2 has no owner."""
    async with Client(cluster.nodes[0].bound.admin) as client:
        failure = await client.fails("Admin.Ping", admin_pb2.PingRequest(partition=2))
    assert (failure.reason, failure.executed) == (Reason.DEADLINE_EXCEEDED, Executed.NO)


def test_a_policy_survives_the_wire() -> None:
    policy = Policy(load_aware=True, voters_max=7, moves_in_flight_max=3)
    assert policy_from(policy_message(policy)) == policy


async def test_a_move_to_a_router_only_member_is_refused(
    client: Client, leader: StubSidecar
) -> None:
    assert leader.member is not None
    members = leader.member.table.members
    members[TWO] = replace(members[TWO], router_only=True)
    failure = await client.fails("Admin.Move", admin_pb2.MoveRequest(partition=3, to_member=2))
    assert failure.reason is Reason.CONFLICT
    assert "member m2 only routes" in failure.message
    assert not leader.proposed


def test_the_fields_of_level_3_are_kept_if_a_caller_omits_them() -> None:
    current = Policy(move_patience_ms=0, load_by=LoadBy.TIME)
    assert policy_from(policy_message(current), Policy()) == current
    assert policy_from(policy_message(Policy(), level=2), current) == current
    unknown = policy_message(current)
    unknown.load_by = "cpu"
    with pytest.raises(PartiError, match="'cpu' is not one of messages, time, charges"):
        policy_from(unknown)
