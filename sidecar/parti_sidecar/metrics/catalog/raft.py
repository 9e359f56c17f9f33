"""Metrics of consensus."""

from __future__ import annotations

from parti_sidecar.metrics.catalog.rows import (
    counter,
    gauge,
    of_member,
    of_member_by,
)
from parti_sidecar.metrics.exposition import (
    MemberReading,
    Sample,
)


def _roles(member: MemberReading) -> list[Sample]:
    return [((member.raft_role,), 1)]


RAFT = (
    gauge("parti_raft_term", "Raft's term.", of_member(lambda member: member.term)),
    gauge("parti_raft_role", "1 for the role this member has.", of_member_by(_roles), "role"),
    gauge(
        "parti_raft_leader",
        "1 if this member leads (of the cluster: the sum is 1).",
        of_member(lambda member: int(member.is_leader)),
    ),
    counter(
        "parti_raft_leader_changes_total",
        "Changes of leader this member has seen.",
        of_member(lambda member: member.leader_changes),
    ),
    gauge(
        "parti_raft_last_index",
        "Last entry of the log here.",
        of_member(lambda member: member.last_index),
    ),
    gauge(
        "parti_raft_commit_index",
        "Last entry known to be committed.",
        of_member(lambda member: member.commit_index),
    ),
    gauge(
        "parti_raft_applied_index",
        "Last entry applied to the table.",
        of_member(lambda member: member.applied_index),
    ),
    gauge(
        "parti_raft_commit_lag_entries",
        "Entries of the log that are not committed yet.",
        of_member(lambda member: member.last_index - member.commit_index),
    ),
    gauge(
        "parti_raft_apply_lag_entries",
        "Committed entries that are not applied yet.",
        of_member(lambda member: member.commit_index - member.applied_index),
    ),
)
