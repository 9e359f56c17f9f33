"""Read-only views of the member's state for the status page and for metrics."""

from parti_shard.ids import NO_MEMBER, MemberId
from parti_shard.member.member import Member
from parti_shard.placement.eligibility import Standing
from parti_shard.state_machine.commands import MemberRecord
from parti_shard.state_machine.table import Phase
from parti_sidecar.app_api.table_messages import member_name
from parti_sidecar.http_api.live.cluster_page import ClusterPage, MemberRow, PinRow
from parti_sidecar.metrics.exposition import MemberReading, StoreReading
from parti_sidecar.metrics.feeds import feeds_of
from parti_sidecar.metrics.items import items_by_set, unserved_items
from parti_sidecar.metrics.meters import TableMeter
from parti_sidecar.running.member_states import is_ready, misses_worker, raft_role


def cluster_page(member: Member | None, name: str, state: str, now_ms: int) -> ClusterPage:
    """Return the data for the status page."""
    if member is None:
        return ClusterPage("", name, state, 0, 0, 0, 0, 0, ())
    table = member.table
    if state == "ready" and member.replica.leader == NO_MEMBER:
        state = "no leader"
    elif state == "ready" and not member.lease_remaining_ms(now_ms):
        state = "no lease"
    return ClusterPage(
        cluster_id=table.cluster_id,
        name=name,
        state=state,
        term=member.replica.raw.term,
        table_index=table.applied_index,
        partitions=table.partitions,
        partitions_free=table.count_free(),
        partitions_revoking=table.phase.count(Phase.REVOKING) + len(table.announced),
        members=tuple(_row(member, each, record) for each, record in table.members.items()),
        pins=tuple(
            PinRow(each, table.pinned_name(each), member_name(table, table.owner[each]))
            for each in (*table.pins, *table.waiting_pins)
        ),
    )


def _row(member: Member, each: MemberId, record: MemberRecord) -> MemberRow:
    intent = record.intent.name.lower() if record.intent else ""
    if intent:
        state = intent
    elif not record.session:
        state = "no session"
    # Only the leader knows whether another member has a worker.
    elif member.last_report(each) is None:
        state = "has a session"
    else:
        state = "ready" if is_ready(member, each) else "no worker"
    return MemberRow(
        name=record.name,
        member_id=f"{each:016x}",
        address=record.address,
        role="voter" if each in member.voters else "learner",
        is_leader=each == member.replica.leader,
        state=state,
        partitions_owned=member.table.owner.count(each),
        has_session=bool(record.session),
        intent=intent,
    )


def reading(
    member: Member,
    table_meter: TableMeter,
    watchers: int,
    now_ms: int,
    failing_links: tuple[str, ...] = (),
    detours: dict[str, str] | None = None,
) -> MemberReading:
    """Return the member's state for one metrics scrape."""
    table, raw = member.table, member.replica.raw
    lease_until_ms = member.session.holder.live_until_ms
    items = items_by_set(member.store)
    return MemberReading(
        router=member.router.stats,
        table=table_meter,
        store=_store_reading(member, watchers),
        now_ms=now_ms,
        raft_role=raft_role(member),
        term=raw.term,
        is_leader=member.is_leader,
        leader_changes=member.leader_changes,
        takeovers=member.replica.raw.takeovers,
        commit_index=raw.commit_index,
        applied_index=table.applied_index,
        last_index=raw.last_index,
        lease_margin_ms=max(0, lease_until_ms - now_ms),
        partitions=table.partitions,
        partitions_owned=table.owner.count(member.me),
        partitions_free=table.count_free(),
        partitions_revoking=table.phase.count(Phase.REVOKING),
        partitions_announced=len(table.announced),
        load_per_second=member.router.load_per_second(),
        members=len(table.members),
        level=table.level,
        newest_level=member.leadership.level_upgrade.newest_level,
        partitions_unsplit=len(table.splits.pending),
        member_loads=_loads(member),
        feeds=feeds_of(member),
        failing_links=failing_links,
        detours=tuple((detours or {}).items()),
        shed=_shed(member),
        worker_missing=misses_worker(member),
        confined=[each.partition for each in member.router.suspects(now_ms) if each.is_confined],
        unhealthy_check=member.router.health.unhealthy_check(now_ms),
        unhealthy_failovers=member.router.health.failovers,
        disk_stalled_ms=member.disk.stalled_ms,
        items=items,
        items_unserved=_unserved_items(member, items),
        commands_rejected={
            reason.name.lower(): count for reason, count in table.rejections.items() if count
        },
    )


def _shed(member: Member) -> dict[str, int]:
    stats, members = member.router.stats, member.table.members
    counts = {**stats.shed_for, member.me: stats.shed}
    return {members[owner].name: count for owner, count in counts.items() if owner in members}


def _unserved_items(member: Member, items: dict[str, int]) -> dict[str, int]:
    """Count, by set, this member's items for which its worker has no function."""
    table, served = member.table, member.router.worker_item_sets
    if served is None or not member.router.worker_attached:
        return {}
    return unserved_items(
        member.store,
        items.keys() - served,
        lambda name: table.owner[table.partition_of(name)] == member.me,
    )


def _store_reading(member: Member, watchers: int) -> StoreReading:
    store, stats = member.store, member.kv.stats
    return StoreReading(
        keys=len(store),
        bytes_used=store.bytes_used,
        bytes_max=store.bytes_max,
        revision=store.revision,
        sessions=len(store.sessions.open),
        sessions_expired=member.kv.keeper.expired,
        locks=len(store.locks.queues),
        watchers=watchers,
        operations=stats.by_outcome(),
        refused=stats.refused_by_reason(),
        batches_repeated=stats.repeated,
        batches_handed_over=stats.handed_over,
    )


def _loads(member: Member) -> tuple[float, ...]:
    """Return the partition count of each eligible owner; empty unless this member leads."""
    if not member.is_leader:
        return ()
    standings = {each: member.coordinator.standing(each) for each in member.table.members}
    return tuple(
        float(member.table.owner.count(each))
        for each, found in standings.items()
        if found is not None and found[0] is Standing.RECEIVES
    )
