"""Builds the admin API's replies about this member, all members and the partitions.

Any member can build them from its own table. Only the leader knows the others' replication progress
and last contact; on other members those fields are marked as unknown.
"""

import hashlib

from parti_proto import admin_pb2, app_pb2
from parti_raft.status import ProgressStatus
from parti_shard.ids import NO_MEMBER, LogIndex, MemberId, PartitionId
from parti_shard.leader.voter_rules import is_caught_up
from parti_shard.levels import NODES_LEVEL
from parti_shard.limits import PROTOCOL_VERSION
from parti_shard.member.member import Member
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import MemberRecord
from parti_shard.state_machine.table import Phase, Table
from parti_sidecar.admin_api.assign_failures import fill_assign_failures
from parti_sidecar.admin_api.requests import policy_message
from parti_sidecar.admin_api.suspects import suspect_messages
from parti_sidecar.app_api.table_messages import member_name, partition_state, whole_table
from parti_sidecar.running.failing_items import failing_items
from parti_sidecar.running.member_states import is_ready, raft_role
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.worker_health import worker_health
from parti_sidecar.tls.listeners import TlsListeners

NOT_HEARD = -1


def status_of(sidecar: RunningSidecar, version: str) -> admin_pb2.Status:
    """Return this member's status; also works before it belongs to a cluster."""
    own = sidecar.membership
    status = admin_pb2.Status(version=version, state=own.state, protocol_version=PROTOCOL_VERSION)
    status.newest_level = sidecar.newest_level
    if own.cluster_id:  # A removed member also has a cluster id, and reports its identity.
        status.cluster_id = own.cluster_id
        status.incarnation = own.incarnation
        status.member_id = sidecar.me
    member = sidecar.member
    if member is not None:
        _fill_identity(status, member)
        _fill_raft(status, member)
        _fill_partitions(status, member)
        _fill_traffic(status, member, sidecar.now_ms())
        _fill_recent_calls(status, member)
        fill_assign_failures(status, member)
        suspects = member.router.suspects(sidecar.now_ms())
        status.suspects.extend(suspect_messages(suspects, member.wall_unix_ms()))
        status.worker_history.CopyFrom(sidecar.worker_history.report())
        if (health := worker_health(member, sidecar.now_ms())) is not None:
            status.worker_health.CopyFrom(health)
    # Report the stored term and commit index, by which the survivor of a forced quorum is chosen.
    elif status.state == "copy":
        status.term, status.commit_index = own.stored_progress
    return status


def tls_state(tls_listeners: TlsListeners, outdated_streams: int) -> admin_pb2.TlsState:
    """Return the TLS state that the operator needs for a mode change or a CA rotation."""
    tls = tls_listeners.tls
    files = tls.credentials
    return admin_pb2.TlsState(
        mode=tls.mode.value,
        certificate_sha256=hashlib.sha256(files.certificate).hexdigest(),
        trusted_sha256=hashlib.sha256(files.trusted).hexdigest(),
        expires_unix_ms=round(files.expires_unix_s * 1000),
        plain_connections=tls_listeners.plain_members,
        complaint=tls.complaint,
        outdated_streams=outdated_streams,
    )


def _fill_recent_calls(status: admin_pb2.Status, member: Member) -> None:
    recent, router = status.recent_calls, member.router
    recent.calls, recent.failed_calls, recent.failing_keys = router.recent_calls.totals()
    recent.inconclusive_calls = router.recent_calls.inconclusive()
    if router.worker_attached:
        status.feeds_connected.update(router.feeds_connected)


def _fill_identity(status: admin_pb2.Status, member: Member) -> None:
    table = member.table
    record = table.members.get(member.me)
    status.name = record.name if record is not None else ""
    status.session = record.session if record is not None else 0
    status.policy.CopyFrom(policy_message(table.policy, table.level))
    status.lease_ttl_ms = table.lease_ttl_ms
    status.mode = "available" if member.available_mode else "strict"
    status.config_index = table.config_index
    status.level = table.level
    status.drained = member.drained


def _fill_raft(status: admin_pb2.Status, member: Member) -> None:
    basic = member.replica.raw.basic_status()
    status.raft_role = raft_role(member)
    status.term = basic.hard_state.term
    status.leader = basic.soft_state.leader
    status.commit_index = basic.hard_state.commit
    status.applied_index = member.table.applied_index
    status.apply_lag = status.commit_index - status.applied_index


def _fill_partitions(status: admin_pb2.Status, member: Member) -> None:
    table = member.table
    status.partitions = table.partitions
    status.partitions_owned = table.owner.count(member.me)
    status.partitions_free = table.count_free()
    status.partitions_unsplit = len(table.splits.pending)
    status.former_partitions.extend(table.splits.counts[:-1])
    status.worker_ignores_splits = not member.router.worker_follows_splits
    if member.router.worker_attached and (sets := member.router.worker_item_sets) is not None:
        status.worker_item_sets.CopyFrom(app_pb2.ItemSets(names=sorted(sets)))
    status.partitions_revoking = table.phase.count(Phase.REVOKING) + len(table.announced)


def _fill_traffic(status: admin_pb2.Status, member: Member, now_ms: int) -> None:
    stats = member.router.stats
    status.lease_remaining_ms = member.lease_remaining_ms(now_ms)
    status.worker_attached = member.router.worker_attached
    status.parked_messages = stats.parked_messages
    status.in_flight_messages = stats.intake_messages
    for set_name, failing in failing_items(member.router, now_ms).items():
        status.failing_items[set_name].CopyFrom(failing)


def members_view(sidecar: RunningSidecar, member: Member) -> admin_pb2.ListMembersReply:
    """List all members in the table, with progress and last contact if this member leads."""
    table = member.table
    progress = member.replica.raw.status().progress
    leader = sidecar.leader()
    reply = admin_pb2.ListMembersReply(
        table_index=table.applied_index, config_index=table.config_index
    )
    for each, record in sorted(table.members.items()):
        row = _member_row(table, each, record, progress.get(each))
        row.role = "voter" if each in member.voters else "learner"
        row.leader = each == leader
        match = LogIndex(row.match_index)
        row.caught_up = is_caught_up(match, member.replica.raw.commit_index)
        _fill_heard(row, sidecar, member)
        reply.members.append(row)
    return reply


def _member_row(
    table: Table, member: MemberId, record: MemberRecord, progress: ProgressStatus | None
) -> admin_pb2.Member:
    return admin_pb2.Member(
        member_id=member,
        name=record.name,
        sender=is_sender(record.name),
        address=record.address,
        zone=record.zone,
        session=record.session,
        intent=int(record.intent),  # type: ignore[arg-type]  # the enums have the same values
        capacity=record.capacity,
        partitions_owned=table.owner.count(member),
        match_index=progress.match_index if progress is not None else 0,
        version=record.version,
        set_zone=record.set_zone,
        set_capacity=record.set_capacity,
        node=record.node if table.level >= NODES_LEVEL else None,
    )


def _fill_heard(row: admin_pb2.Member, sidecar: RunningSidecar, member: Member) -> None:
    """Fill in the fields that come from the member's last lease renewal at the leader."""
    heard = member.last_report(MemberId(row.member_id))
    if heard is None:
        row.last_heard_ms = NOT_HEARD
        return
    row.last_heard_ms = sidecar.now_ms() - heard.at_ms
    row.ready = is_ready(member, MemberId(row.member_id))
    row.draining = heard.draining
    row.not_taken = len(heard.not_taken)
    owners = member.table.owner
    known = (each for each in heard.not_taken if each < len(owners))
    row.owned_not_taken = sum(owners[each] == row.member_id for each in known)
    if heard.session == row.session:
        heard_unix_ms = member.wall_unix_ms() - row.last_heard_ms
        row.suspects.extend(suspect_messages(heard.suspects.values(), heard_unix_ms))


async def partitions_view(table: Table) -> admin_pb2.ListPartitionsReply:
    """List the state of every partition."""
    event = await whole_table(table)
    return admin_pb2.ListPartitionsReply(
        partitions=event.changed,
        member_names=event.member_names,
        table_index=event.table_index,
    )


def partition_view(
    table: Table, partition: PartitionId, explanation: str
) -> admin_pb2.ExplainPartitionReply:
    """Describe one partition: its owner, since when and why, and its recent changes."""
    history = table.history[partition]
    owner = table.owner[partition]
    reply = admin_pb2.ExplainPartitionReply(
        state=partition_state(table, partition),
        owner_name=member_name(table, owner),
        since_unix_ms=history[-1].at_unix_ms if history else 0,
        explanation=explanation,
        pinned_to=table.pins.get(partition, NO_MEMBER),
        pinned_name=table.pinned_name(partition),
    )
    for change in history:
        reply.changes.add(
            index=change.at_index,
            at_unix_ms=change.at_unix_ms,
            change=change.change.label,
            member=change.member,
            epoch=change.epoch,
            cause=change.cause.label,
        )
    return reply
