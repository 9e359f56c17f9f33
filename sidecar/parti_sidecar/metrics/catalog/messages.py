"""Metrics of the message path: at the origin, and at the gate of the owner."""

from __future__ import annotations

from parti_shard.errors import Reason
from parti_shard.messages.context import LIMITS
from parti_sidecar.metrics.catalog.rows import (
    by_reason,
    counter,
    from_zero,
    gauge,
    of_member,
    of_member_by,
)

MESSAGES = (
    counter(
        "parti_messages_accepted_total",
        "Messages from applications.",
        of_member(lambda member: member.router.accepted),
    ),
    counter(
        "parti_messages_succeeded_total",
        "Messages answered with success.",
        of_member(lambda member: member.router.succeeded),
    ),
    counter(
        "parti_messages_failed_total",
        "Messages answered with a failure.",
        of_member_by(lambda member: by_reason(member.router.failed)),
        "reason",
    ),
    counter(
        "parti_messages_abandoned_total",
        "Messages whose application went away before the answer.",
        of_member(lambda member: member.router.abandoned),
    ),
    counter(
        "parti_messages_forwarded_total",
        "Messages sent to another member.",
        of_member(lambda member: member.router.forwarded),
    ),
    counter(
        "parti_messages_local_total",
        "Messages for partitions owned here.",
        of_member(lambda member: member.router.sent_locally),
    ),
    counter(
        "parti_messages_put_back_total",
        "Messages parked again, refused by an owner or unsent. Divided by forwarded: the "
        "misrouted ratio.",
        of_member(lambda member: member.router.put_back),
    ),
    counter(
        "parti_messages_sent_again_total",
        "Idempotent messages sent again although they may have run.",
        of_member(lambda member: member.router.sent_again),
    ),
    counter(
        "parti_results_late_total",
        "Results that arrived after their message had failed.",
        of_member(lambda member: member.router.results_late),
    ),
    counter(
        "parti_messages_parked_total",
        "Messages that had to wait for their partition.",
        of_member(lambda member: member.router.parked),
    ),
    gauge(
        "parti_parking_messages",
        "Messages waiting for their partition now.",
        of_member(lambda member: member.router.parked_messages),
    ),
    gauge(
        "parti_parking_bytes",
        "Bytes waiting for their partition now.",
        of_member(lambda member: member.router.parked_bytes),
    ),
    counter(
        "parti_parking_dropped_total",
        "Messages refused because the parking was full.",
        of_member(lambda member: member.router.failed.get(Reason.PARKING_FULL, 0)),
    ),
    gauge(
        "parti_streams_open",
        "Streamed replies that are open now.",
        of_member(lambda member: member.router.streams_open),
    ),
    counter(
        "parti_streams_opened_total",
        "Messages that asked for a streamed reply.",
        of_member(lambda member: member.router.streams_opened),
    ),
    counter(
        "parti_streams_cancelled_total",
        "Streamed replies that were cancelled or timed out.",
        of_member(lambda member: member.router.streams_cancelled),
    ),
    counter(
        "parti_stream_chunks_total",
        "Chunks passed to applications.",
        of_member(lambda member: member.router.chunks),
    ),
    counter(
        "parti_limits_hit_total",
        "Times a limit of the message path was reached.",
        of_member_by(lambda member: from_zero(LIMITS, member.router.limits_hit)),
        "limit",
    ),
)

GATE = (
    counter(
        "parti_gate_arrived_total",
        "Messages that arrived for partitions of this member.",
        of_member(lambda member: member.router.arrived),
    ),
    counter(
        "parti_gate_admitted_total",
        "Messages given to the worker.",
        of_member(lambda member: member.router.admitted),
    ),
    counter(
        "parti_gate_overtime_admitted_total",
        "Messages admitted after lease expiry (mode available): one owner is not guaranteed. "
        "Alert on any.",
        of_member(lambda member: member.router.admitted_overtime),
    ),
    counter(
        "parti_gate_refused_total",
        "Messages refused; reason stale_epoch: the sender's table was old.",
        of_member_by(lambda member: by_reason(member.router.refused)),
        "reason",
    ),
    gauge(
        "parti_intake_messages",
        "Messages waiting at the gate now.",
        of_member(lambda member: member.router.intake_messages),
    ),
    gauge(
        "parti_intake_bytes",
        "Bytes waiting at the gate now.",
        of_member(lambda member: member.router.intake_bytes),
    ),
    counter(
        "parti_workers_attached_total",
        "Application processes that attached.",
        of_member(lambda member: member.router.workers_attached),
    ),
    counter(
        "parti_workers_lost_total",
        "Application processes that disconnected without notice.",
        of_member(lambda member: member.router.workers_lost),
    ),
    counter(
        "parti_handovers_cut_off_total",
        "Partitions taken from a worker that did not release them in time.",
        of_member(lambda member: member.router.handovers_cut_off),
    ),
    counter(
        "parti_partitions_given_back_total",
        "Partitions that the worker gave back because on_assigned raised; retried later.",
        of_member(lambda member: member.router.given_back),
    ),
)
