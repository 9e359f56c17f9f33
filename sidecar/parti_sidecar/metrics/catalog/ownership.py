"""Metrics of partitions, members and moves."""

from __future__ import annotations

from parti_shard.owner.memory import COLD_REASONS, DROP_REASONS
from parti_shard.state_machine.commands import Rejection
from parti_sidecar.metrics.catalog.rows import (
    counter,
    from_zero,
    gauge,
    histogram,
    of_member,
    of_member_by,
)
from parti_sidecar.metrics.exposition import (
    HistogramValue,
    MemberReading,
    Sample,
)

_REJECTIONS = tuple(each.name.lower() for each in Rejection if each is not Rejection.NONE)


def _handovers(member: MemberReading) -> list[Sample]:
    return [
        ((kind,), HistogramValue(seconds.bounds, seconds))
        for kind, seconds in member.table.handovers.items()
    ]


def _announced_moves(member: MemberReading) -> list[Sample]:
    return [(("quiet",), member.router.moves_quiet), (("patience",), member.router.moves_impatient)]


def _imbalance(member: MemberReading) -> list[Sample]:
    total = sum(member.member_loads)
    if total <= 0:
        return []
    return [((), max(member.member_loads) * len(member.member_loads) / total)]


OWNERSHIP = (
    histogram(
        "parti_handover_seconds",
        "How long a partition that moved here was without an owner that serves.",
        of_member_by(_handovers),
        "kind",
    ),
    counter(
        "parti_partition_unowned_seconds_total",
        "Seconds without an owner that serves, summed over partitions; as this member's table "
        "says (of the cluster: the leader's).",
        of_member(lambda member: member.table.unowned_seconds(member.now_ms)),
    ),
    counter(
        "parti_moves_total",
        "Partitions granted to this member (of the cluster: the sum).",
        of_member_by(
            lambda member: [((cause.label,), n) for cause, n in member.table.moves.items()]
        ),
        "cause",
    ),
    counter(
        "parti_warm_starts_total",
        "Partitions that the worker started with the memory of their previous owner.",
        of_member(lambda member: member.router.warm_starts),
    ),
    counter(
        "parti_cold_starts_total",
        "Partitions that a worker which uses memory started without it.",
        of_member_by(lambda member: from_zero(COLD_REASONS, member.router.cold_starts)),
        "reason",
    ),
    counter(
        "parti_move_memory_dropped_total",
        "Partitions whose memory this member got from its worker but did not pass on.",
        of_member_by(lambda member: from_zero(DROP_REASONS, member.router.memory_dropped)),
        "reason",
    ),
    gauge(
        "parti_move_memory_bytes",
        "Memory of moving partitions that this member holds.",
        of_member(lambda member: member.router.memory_bytes),
    ),
    gauge("parti_partitions", "Partitions of the cluster.", of_member(lambda m: m.partitions)),
    gauge(
        "parti_partitions_owned",
        "Partitions this member owns.",
        of_member(lambda m: m.partitions_owned),
    ),
    gauge("parti_partitions_free", "Unowned partitions.", of_member(lambda m: m.partitions_free)),
    gauge(
        "parti_partitions_unsplit",
        "Partitions that the split under way has still to divide.",
        of_member(lambda member: member.partitions_unsplit),
    ),
    gauge(
        "parti_partitions_revoking",
        "Partitions their owner is handing over.",
        of_member(lambda member: member.partitions_revoking),
    ),
    gauge(
        "parti_partitions_announced",
        "Partitions that keep serving while their move waits for a quiet moment.",
        of_member(lambda member: member.partitions_announced),
    ),
    counter(
        "parti_announced_moves_total",
        "Announced moves away from this member, by what began them: quiet or patience.",
        of_member_by(_announced_moves),
        "began",
    ),
    counter(
        "parti_move_pauses_abandoned_total",
        "Pauses of 100 ms for a quiet moment in which the running calls did not end.",
        of_member(lambda member: member.router.pauses_abandoned),
    ),
    gauge(
        "parti_load",
        "This member's load per second over 15 s, as the policy's `load_by` measures it.",
        of_member(lambda member: member.load_per_second),
    ),
    gauge("parti_members", "Members of the cluster.", of_member(lambda member: member.members)),
    gauge("parti_level", "Cluster's level (`parti level`).", of_member(lambda m: m.level)),
    gauge("parti_level_newest", "Newest supported level.", of_member(lambda m: m.newest_level)),
    gauge(
        "parti_items",
        "Named items of the cluster. Sets after the first 100 count as (other).",
        of_member_by(lambda member: [((name,), count) for name, count in member.items.items()]),
        "set",
    ),
    gauge(
        "parti_items_unserved",
        "Items owned here for whose set the worker has no function; a lower bound above 10,000.",
        of_member_by(lambda member: [((name,), n) for name, n in member.items_unserved.items()]),
        "set",
    ),
    gauge(
        "parti_load_imbalance_ratio",
        "Largest number of partitions of a member divided by the mean; leader only.",
        of_member_by(_imbalance),
    ),
    histogram(
        "parti_table_propagation_seconds",
        "From the proposal of a grant to its arrival here, by the wall clocks of both.",
        of_member(lambda member: HistogramValue(member.table.lag.bounds, member.table.lag)),
    ),
    gauge(
        "parti_lease_margin_seconds",
        "Time until this member's lease ends; 0 without a lease.",
        of_member(lambda member: member.lease_margin_ms / 1000),
    ),
    counter(
        "parti_commands_rejected_total",
        "Table commands that no longer applied when they were reached; harmless.",
        of_member_by(lambda member: from_zero(_REJECTIONS, member.commands_rejected)),
        "reason",
    ),
)
