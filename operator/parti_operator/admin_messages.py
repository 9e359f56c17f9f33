"""Convert the admin API's replies to observations, and actions to its requests. Pure."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from google.protobuf.message import Message

from parti_common.text.problems import ProblemKind
from parti_operator.actions import (
    Bootstrap,
    DeclareItems,
    DescribeMember,
    ForceNewQuorum,
    RaiseLevel,
    SetIntent,
    SetPolicy,
    Split,
    TransferLeader,
)
from parti_operator.observed import (
    ClusterView,
    Intent,
    MemberSeen,
    PartitionCounts,
    Role,
    SidecarSeen,
    SidecarState,
    SidecarTls,
    WorkerHistory,
)
from parti_operator.spec.values import Policy
from parti_proto import admin_pb2

_INTENTS: Final = {
    Intent.NONE: admin_pb2.INTENT_NONE,
    Intent.CORDON: admin_pb2.INTENT_CORDON,
    Intent.DRAIN: admin_pb2.INTENT_DRAIN,
    Intent.REMOVE: admin_pb2.INTENT_REMOVE,
}
_INTENTS_BY_NUMBER: Final = {number: intent for intent, number in _INTENTS.items()}


def sidecar_seen(status: admin_pb2.Status) -> SidecarSeen:
    """Convert a sidecar's Status reply to a `SidecarSeen`."""
    recent, feeds, health = status.recent_calls, status.feeds_connected, status.worker_health
    return SidecarSeen(
        member_id=status.member_id,
        state=_state(status.state),
        cluster_id=status.cluster_id,
        incarnation=status.incarnation,
        leader=status.leader,
        term=status.term,
        commit_index=status.commit_index,
        apply_lag=status.apply_lag,
        partitions_owned=status.partitions_owned,
        version=status.version,
        tls=_sidecar_tls(status.tls) if status.HasField("tls") else None,
        database_problem=status.database_problem,
        lacks_cpu=status.lacks_cpu,
        has_stuck_handler=any(each.kind == ProblemKind.STUCK for each in status.health.problems),
        failed_check=f"{health.check}: {health.problem}" if health.check else "",
        unhealthy=health.unhealthy,
        partitions_starting=status.partitions_starting,
        partitions_failed=len(status.troubles),
        failure=next((each.error for each in status.troubles), ""),
        errors_by_partition={each.partition: each.error for each in status.troubles},
        failing_keys=recent.failing_keys if status.HasField("recent_calls") else None,
        entity_versions=dict(status.entity_versions),
        calls=recent.calls,
        failed_calls=recent.failed_calls,
        inconclusive_calls=recent.inconclusive_calls,
        feeds_connected=frozenset(name for name in feeds if feeds[name]),
        feeds_disconnected=frozenset(name for name in feeds if not feeds[name]),
        worker_history=_worker_history(status.worker_history),
    )


def _worker_history(history: admin_pb2.WorkerHistory) -> WorkerHistory:
    return WorkerHistory(
        attached=history.attached,
        left_unix_ms=history.left_unix_ms,
        lost=history.lost,
        frozen=history.frozen,
        lost_unix_ms=history.lost_unix_ms,
        cause=history.cause,
        loading=tuple(history.loading),
    )


def _sidecar_tls(state: admin_pb2.TlsState) -> SidecarTls:
    return SidecarTls(
        mode=state.mode,
        certificate=state.certificate_sha256,
        trusted=state.trusted_sha256,
        outdated=state.outdated_streams > 0,
        plain=state.plain_connections > 0,
    )


def cluster_view(status: admin_pb2.Status, reply: admin_pb2.ListMembersReply) -> ClusterView:
    """Build the `ClusterView` from the leader's status and member list."""
    return ClusterView(
        cluster_id=status.cluster_id,
        incarnation=status.incarnation,
        term=status.term,
        leader=status.member_id,
        config_index=reply.config_index,
        policy=policy_seen(status.policy),
        members=tuple(
            _member_seen(row, status.commit_index) for row in reply.members if not row.sender
        ),
        partitions=_partition_counts(status),
        level=status.level,
    )


def _partition_counts(status: admin_pb2.Status) -> PartitionCounts:
    """Count partitions by state. During a split, the total includes those not yet created."""
    total, unsplit = status.partitions, status.partitions_unsplit
    former = status.former_partitions[-1] if unsplit else 0
    unborn = unsplit * (total // former - 1) if unsplit else 0
    moving, free = status.partitions_revoking, status.partitions_free
    return PartitionCounts(total, total - unborn - moving - free, moving, free, former, unsplit)


def policy_seen(policy: admin_pb2.Policy) -> Policy:
    """Convert a policy. Optional fields that the leader did not send become None."""
    return replace(
        Policy(**{name: getattr(policy, name) for name in _POLICY_FIELDS}),
        move_patience_ms=policy.move_patience_ms if policy.HasField("move_patience_ms") else None,
        load_by=policy.load_by if policy.HasField("load_by") else None,
    )


def policy_message(policy: Policy) -> admin_pb2.Policy:
    return admin_pb2.Policy(**{name: getattr(policy, name) for name in _POLICY_FIELDS})


# The protobuf message and the dataclass have the same fields, so one list converts both ways.
_POLICY_FIELDS: Final = tuple(Policy.__dataclass_fields__)


def _state(word: str) -> SidecarState:
    try:
        return SidecarState(word)
    except ValueError:
        return SidecarState.OTHER


def _member_seen(row: admin_pb2.Member, commit_index: int) -> MemberSeen:
    return MemberSeen(
        member_id=row.member_id,
        name=row.name,
        role=Role.VOTER if row.role == Role.VOTER else Role.LEARNER,
        leader=row.leader,
        session=row.session,
        intent=_INTENTS_BY_NUMBER.get(row.intent, Intent.NONE),
        ready=row.ready,
        draining=row.draining,
        caught_up=row.caught_up,
        partitions_owned=row.partitions_owned,
        capacity=row.capacity,
        zone=row.zone,
        node=row.node if row.HasField("node") else None,
        last_heard_ms=row.last_heard_ms,
        version=row.version,
        address=row.address,
        lag=max(0, commit_index - row.match_index),
        partitions_refused=row.owned_not_taken,
        refusal=row.trouble,
        has_suspects=bool(row.suspects),
        confined=tuple((each.partition, each.cause) for each in row.suspects if each.confined),
    )


def _bootstrap(action: Bootstrap) -> Message:
    return admin_pb2.BootstrapRequest(
        cluster_id=action.cluster_id,
        partitions=action.partitions,
        policy=policy_message(action.policy),
        lease_ttl_ms=action.lease_ttl_ms,
    )


def _set_intent(action: SetIntent) -> Message:
    return admin_pb2.SetIntentRequest(
        member_id=action.member_id,
        intent=_INTENTS[action.intent],
        expected_config_index=action.expected_config_index,
        force=True,  # the plan has its own rules, and must also drain a single pod
    )


def _describe(action: DescribeMember) -> Message:
    return admin_pb2.SetMemberRequest(
        member_id=action.member_id, zone=action.zone, capacity=action.capacity, node=action.node
    )


def _set_policy(action: SetPolicy) -> Message:
    return admin_pb2.SetPolicyRequest(policy=policy_message(action.policy))


def _transfer(action: TransferLeader) -> Message:
    return admin_pb2.TransferLeaderRequest(to_member=action.to_member_id)


def _force_new_quorum(action: ForceNewQuorum) -> Message:
    return admin_pb2.ForceNewQuorumRequest(
        cluster_id=action.cluster_id, incarnation=action.incarnation
    )


def _declare_items(action: DeclareItems) -> Message:
    request = admin_pb2.DeclareItemsRequest()
    for item in action.items:
        request.items.add(set=item.set_name, name=item.name, weight=item.weight, data=item.data)
    return request


def _split(action: Split) -> Message:
    return admin_pb2.SplitRequest(partitions=action.partitions, force=action.force)


CALLS: Final[dict[type[Any], tuple[str, Callable[[Any], Message], type[Message]]]] = {
    Bootstrap: ("Bootstrap", _bootstrap, admin_pb2.BootstrapReply),
    ForceNewQuorum: ("ForceNewQuorum", _force_new_quorum, admin_pb2.ForceNewQuorumReply),
    SetIntent: ("SetIntent", _set_intent, admin_pb2.SetIntentReply),
    DescribeMember: ("SetMember", _describe, admin_pb2.SetMemberReply),
    SetPolicy: ("SetPolicy", _set_policy, admin_pb2.SetPolicyReply),
    TransferLeader: ("TransferLeader", _transfer, admin_pb2.TransferLeaderReply),
    DeclareItems: ("DeclareItems", _declare_items, admin_pb2.DeclareItemsReply),
    RaiseLevel: ("RaiseLevel", lambda _: admin_pb2.RaiseLevelRequest(), admin_pb2.RaiseLevelReply),
    Split: ("Split", _split, admin_pb2.SplitReply),
}
