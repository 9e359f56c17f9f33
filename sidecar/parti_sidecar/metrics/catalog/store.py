"""Metrics of the key-value store."""

from __future__ import annotations

from parti_kv.values import Status
from parti_sidecar.metrics.catalog.rows import (
    REASONS,
    by_pair,
    counter,
    from_zero,
    gauge,
    of_member,
    of_member_by,
)

_REFUSALS_OF_STORE = tuple(status.name.lower() for status in Status if status.refused)

STORE = (
    gauge("parti_kv_keys", "Keys of the store.", of_member(lambda m: m.store.keys)),
    gauge(
        "parti_kv_bytes",
        "What counts against the store's limit: keys, values, locks and sessions.",
        of_member(lambda member: member.store.bytes_used),
    ),
    gauge(
        "parti_kv_bytes_max",
        "How much the store may hold; over it writes are refused.",
        of_member(lambda member: member.store.bytes_max),
    ),
    gauge(
        "parti_kv_revision",
        "Changes of the store since the cluster began, as far as they are applied here.",
        of_member(lambda member: member.store.revision),
    ),
    gauge(
        "parti_kv_sessions", "Client sessions that are open.", of_member(lambda m: m.store.sessions)
    ),
    counter(
        "parti_kv_sessions_expired_total",
        "Client sessions that this member expired as the leader (of the cluster: the sum).",
        of_member(lambda member: member.store.sessions_expired),
    ),
    gauge("parti_kv_locks", "Locks that are held.", of_member(lambda m: m.store.locks)),
    gauge(
        "parti_kv_watchers",
        "Watches of keys and locks at this sidecar, and calls that wait for a lock.",
        of_member(lambda member: member.store.watchers),
    ),
    counter(
        "parti_kv_operations_total",
        "Requests to the store made at this sidecar that have their outcome (of the cluster: the "
        "sum). Outcome refused: nothing was changed; unknown: possibly applied.",
        of_member_by(lambda member: by_pair(member.store.operations)),
        "kind",
        "outcome",
    ),
    counter(
        "parti_kv_refused_total",
        "Requests to the store that were refused.",
        of_member_by(
            lambda member: from_zero((*_REFUSALS_OF_STORE, *REASONS), member.store.refused)
        ),
        "reason",
    ),
    counter(
        "parti_kv_batches_handed_over_total",
        "Batches of writes made here and given to a leader elsewhere.",
        of_member(lambda member: member.store.batches_handed_over),
    ),
    counter(
        "parti_kv_batches_repeated_total",
        "Batches of writes proposed again because no answer came in time.",
        of_member(lambda member: member.store.batches_repeated),
    ),
)
