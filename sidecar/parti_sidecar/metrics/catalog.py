"""The table of all sidecar metrics.

Where a cluster-wide value is useful, the help text says how to derive it: the sum over members, or
the leader's value.

Failure counters are exported as zero from the start. Prometheus sees no increase in a series that
first appears with a failure, so an alert would miss it.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict

from parti_common.formats.checkpoints import Checkpoint
from parti_http2.limits import LIMIT_NAMES
from parti_kv.values import Status
from parti_shard.errors import Reason
from parti_shard.messages.context import LIMITS
from parti_shard.owner.memory import COLD_REASONS, DROP_REASONS
from parti_shard.state_machine.commands import Rejection
from parti_sidecar.metrics.exposition import (
    HistogramValue,
    MemberReading,
    MetricDefinition,
    MetricKind,
    Readings,
    Sample,
    Sources,
    Value,
)
from parti_sidecar.metrics.meters import GatewayMeter
from parti_sidecar.rpc.meter import BUCKET_BOUNDS_SECONDS
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import REFUSALS

# -- Helpers for writing the rows of the metrics catalog.

Read = Callable[[Readings], Iterable[Sample]]

FAILURES = tuple(reason for reason in Reason if reason is not Reason.OK)

REASONS = tuple(reason.name.lower() for reason in FAILURES)


def of_member(read: Callable[[MemberReading], Value]) -> Read:
    """Return a reader of one sample from the member; it yields none before there is a member."""
    return lambda readings: [] if readings.member is None else [((), read(readings.member))]


def of_member_by(read: Callable[[MemberReading], Iterable[Sample]]) -> Read:
    return lambda readings: [] if readings.member is None else read(readings.member)


def of_process(read: Callable[[Sources], Value]) -> Read:
    return lambda readings: [((), read(readings.sources))]


def of_process_by(read: Callable[[Sources], Iterable[Sample]]) -> Read:
    return lambda readings: read(readings.sources)


def by_reason(counts: Mapping[Reason, int]) -> list[Sample]:
    return from_zero(REASONS, {reason.name.lower(): n for reason, n in counts.items()})


def from_zero(known: Iterable[str], counts: Mapping[str, int]) -> list[Sample]:
    return by_name({**dict.fromkeys(known, 0), **counts})


def by_name(counts: Mapping[str, int]) -> list[Sample]:
    return [((name,), count) for name, count in counts.items()]


def by_pair(counts: Mapping[tuple[str, str], int]) -> list[Sample]:
    return [(pair, count) for pair, count in counts.items()]


def counter(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.COUNTER, help_text, read, labels)


def gauge(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.GAUGE, help_text, read, labels)


def histogram(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.HISTOGRAM, help_text, read, labels)


# -- Metrics of partitions, members and moves.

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
    gauge(
        "parti_link_failing",
        "1 while this member's link to the peer cannot be opened, keeps breaking or needs a "
        "detour; else absent.",
        of_member_by(lambda member: by_name(dict.fromkeys(member.failing_links, 1))),
        "peer",
    ),
    gauge(
        "parti_link_detour",
        "1 while this member reaches the peer only via that relay, or via `small packets`, which "
        "suggests a wrong MTU; else absent.",
        of_member_by(lambda member: [(labels, 1) for labels in member.detours]),
        "peer",
        "via",
    ),
    counter(
        "parti_commands_rejected_total",
        "Table commands that no longer applied when they were reached; harmless.",
        of_member_by(lambda member: from_zero(_REJECTIONS, member.commands_rejected)),
        "reason",
    ),
)


# -- Metrics of the message path: at the origin, and at the gate of the owner.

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
        "Messages answered with a failure. The reason cancelled is no error: a reader has left "
        "its stream, or a subscription is renewed.",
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
        "parti_messages_shed_total",
        "Messages refused here because the worker of the member `owner` did not keep up.",
        of_member_by(lambda member: by_name(member.shed)),
        "owner",
    ),
    gauge(
        "parti_handlers_overdue",
        "Partitions or keys whose handler still runs 5 s after its message's deadline.",
        of_member(lambda member: member.router.handlers_overdue),
    ),
    counter(
        "parti_calls_crashing_total",
        "Calls sent from here that two workers held when they died; the log names their keys.",
        of_member(lambda member: member.router.calls_crashing),
    ),
    counter(
        "parti_workers_lost_total",
        "Application processes that disconnected without notice.",
        of_member(lambda member: member.router.workers_lost),
    ),
    gauge(
        "parti_worker_missing",
        "1 while no application process is attached, if this member has had one before.",
        of_member(lambda member: int(member.worker_missing)),
    ),
    gauge(
        "parti_partition_confined",
        "1 while a partition stays at this member because it kills its workers; else absent. "
        "A restart of the worker, a release or `parti move` tries it again.",
        of_member_by(lambda member: [((str(x),), 1) for x in member.confined]),
        "partition",
    ),
    gauge(
        "parti_worker_unhealthy",
        "1 while a health check has failed for `unhealthy_failover_ms`, and until the member takes "
        "partitions again; else absent.",
        of_member_by(lambda member: [((x,), 1) for x in (member.unhealthy_check,) if x]),
        "check",
    ),
    counter(
        "parti_unhealthy_failovers_total",
        "Times that this member gave up its partitions because its worker was unhealthy.",
        of_member(lambda member: member.unhealthy_failovers),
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


# -- Metrics of the key-value store.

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


# -- Metrics of feeds. All are gauges, because a partition's counts move with it to other members.


def _summed(name: str, text: str, read: Callable[[Checkpoint], int | None]) -> MetricDefinition:
    def samples(member: MemberReading) -> list[Sample]:
        return [
            ((feed,), sum(known))
            for feed, checkpoints in member.feeds.items()
            if (known := [n for n in map(read, checkpoints) if n is not None])
        ]

    return gauge(name, text, of_member_by(samples), "feed")


FEEDS = (
    _summed(
        "parti_feed_lag_records",
        "Records that wait for this member's partitions, as far as known; sum over members.",
        lambda checkpoint: checkpoint.lag,
    ),
    _summed(
        "parti_feed_stalled_partitions",
        "Partitions of this member in which reading or a record fails; see `parti feeds list`.",
        lambda checkpoint: bool(checkpoint.error),
    ),
    _summed(
        "parti_feed_stopped_partitions",
        "Stalled partitions of this member that wait for `parti feeds set-position`, as at a gap.",
        lambda checkpoint: bool(checkpoint.stopped),
    ),
    _summed(
        "parti_feed_dead_letters",
        "Dead letters ever stored by the partitions that this member now owns; sum over members.",
        lambda checkpoint: checkpoint.dead_letters,
    ),
    _summed(
        "parti_feed_gaps",
        "How often the broker had deleted records ahead of this member's partitions; sum over "
        "members.",
        lambda checkpoint: checkpoint.gaps,
    ),
    _summed(
        "parti_feed_stray_records",
        "Records in the broker that no partition reads, if known; sum over members.",
        lambda checkpoint: checkpoint.strays,
    ),
)


# -- Metrics that an entity worker reports to its sidecar. They are absent for other workers.


def _reported(name: str) -> Read:
    return of_process_by(lambda x: [((), x.entities.counts[name])] if x.entities.counts else [])


def _entity_crashes(readings: Readings) -> list[Sample]:
    """Add the crashes that this sidecar's calls met, because a dead worker reports nothing."""
    seen = 0 if readings.member is None else readings.member.router.calls_crashing
    reported = readings.sources.entities.counts
    return [((), reported["crashes"] + seen)] if reported else []


def _database_failing(sources: Sources) -> list[Sample]:
    failing = bool(sources.entities.database_problem)
    return [((), int(failing))] if failing or sources.entities.counts else []


_COUNTERS = {
    "turns": "Turns of entities that were saved, including reminders and tells.",
    "commits": "Commits to the database of entities; each saves one or more turns.",
    "repeats": "Calls of entities that got the remembered answer of their id.",
    "busy": "Calls of entities that reached a limit, and that their caller has to repeat.",
    "due_failures": "Reminders and tells that failed; the worker's log names them.",
    "store_failures": "Failed requests to the database of entities.",
    "fenced": "Writes of entities that the database rejected as stale.",
    "reused_ids": "Calls of entities that reused an id with other arguments.",
    "call_failures": "Calls of entities whose method failed or timed out; not `EntityError`s.",
    "lost_commits": "Confirmed commits that the database has lost, counted for each partition.",
    "dropped_fields": "Turns that were not saved, because they would drop newer code's fields.",
}

ENTITIES = (
    *(counter(f"parti_entity_{name}_total", x, _reported(name)) for name, x in _COUNTERS.items()),
    counter(
        "parti_entity_crashes_total",
        "Times that the application died again during the same call, reminder or tell.",
        _entity_crashes,
    ),
    gauge(
        "parti_entity_database_failing",
        "1 while the worker cannot use the database of entities, also before it has attached.",
        of_process_by(_database_failing),
    ),
    gauge(
        "parti_entity_due_failing",
        "Reminders and tells at the worker that have failed at least three times in a row.",
        of_process_by(lambda sources: by_name(sources.entities.due_failing)),
        "kind",
    ),
    gauge(
        "parti_entity_due_late_seconds",
        "How overdue the oldest reminder or tell is that runs or waits at the worker.",
        _reported("due_late_seconds"),
    ),
    gauge(
        "parti_entity_blocked_senders",
        "Pairs of a sender and an entity of this kind whose tells wait behind an earlier one.",
        of_process_by(lambda sources: by_name(sources.entities.blocked_senders)),
        "kind",
    ),
    gauge(
        "parti_entity_blocked_seconds",
        "The age of the oldest tell at the worker that waits behind an earlier one.",
        _reported("blocked_seconds"),
    ),
    gauge("parti_entity_awake", "Entities in the worker's memory.", _reported("awake")),
    gauge(
        "parti_entity_receipt_bytes",
        "Memory of the worker's remembered calls; calls wait above 512 MiB, or 256 at a host.",
        _reported("receipt_bytes"),
    ),
)


# -- Metrics of the gateway. They have no samples in a sidecar without one.

OUTCOMES = ("answered", "abandoned", "invalid", "no_route", "unavailable", "lost", "timed_out")
CUT_REASONS = (
    "move",
    "lease_ended",
    "upstream",
    "server_lost",
    "bad_response",
    "invalid",
    "timeout",
    "slow_request",
    "stalled",
    "memory",
    "crowded",
    "flood",
    "close_timeout",
    "stopping",
)


def _of_gateway(read: Callable[[GatewayMeter], Iterable[Sample]]) -> Read:
    return lambda found: read(found.sources.gateway) if found.sources.gateway.routes else []


def _requests(meter: GatewayMeter) -> Iterable[Sample]:
    zeros = {(route, outcome): 0 for route in meter.routes for outcome in OUTCOMES}
    return by_pair(zeros | {("", "invalid"): 0, ("", "no_route"): 0} | meter.requests)


def _responses(meter: GatewayMeter) -> Iterable[Sample]:
    return by_pair({("", "404"): 0} | meter.responses)


def _waits(meter: GatewayMeter) -> Iterable[Sample]:
    return [((route,), HistogramValue(each.bounds, each)) for route, each in meter.waits.items()]


GATEWAY = (
    counter(
        "parti_gateway_requests_total",
        "Requests of clients at this gateway: answered by the server with any status, abandoned by "
        "the client, invalid (400, 431), no_route (404), lost (502), unavailable (503) or "
        "timed_out (504). gRPC calls count likewise.",
        _of_gateway(_requests),
        "route",
        "outcome",
    ),
    counter(
        "parti_gateway_responses_total",
        "Responses to the clients of this gateway, from the server or the gateway itself. The code "
        "is the HTTP status, or the name of the gRPC status.",
        _of_gateway(_responses),
        "route",
        "code",
    ),
    histogram(
        "parti_gateway_response_seconds",
        "Time from a routed request's head to the beginning of its response, including the wait "
        "for an owner.",
        _of_gateway(_waits),
        "route",
    ),
    gauge(
        "parti_gateway_connections",
        "Open connections of clients (http, websocket, grpc), and the requests and calls that are "
        "open at the local server (server).",
        _of_gateway(
            lambda meter: from_zero(("http", "websocket", "grpc", "server"), meter.connections)
        ),
        "kind",
    ),
    gauge(
        "parti_gateway_waiting",
        "Requests that wait at this gateway for an owner.",
        _of_gateway(lambda meter: [((), meter.waiting)]),
    ),
    counter(
        "parti_gateway_bytes_total",
        "Bytes from (in) and to (out) the clients of this gateway.",
        _of_gateway(lambda meter: from_zero(("in", "out"), meter.bytes)),
        "direction",
    ),
    counter(
        "parti_gateway_cut_total",
        "Connections to clients or to the server that this gateway has reset; upstream: the "
        "client's, because the owner has reset the stream or was lost.",
        _of_gateway(lambda meter: from_zero(CUT_REASONS, meter.cuts)),
        "reason",
    ),
    counter(
        "parti_gateway_log_lines_dropped_total",
        "Lines of the access log that were dropped, because standard error was not read in time.",
        _of_gateway(lambda meter: [((), meter.log_lines_dropped)]),
    ),
    counter(
        "parti_gateway_restarts_total",
        "Times that the gateway process exited or hung, and was replaced.",
        _of_gateway(lambda meter: [((), meter.restarts)]),
    ),
)


# -- Metrics of consensus.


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
    counter(
        "parti_raft_takeovers_total",
        "Elections that this member has won because the leader was lost.",
        of_member(lambda member: member.takeovers),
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


# -- Metrics of the process: disk, calls, the HTTP port, the event loop.


def _rpc_errors(sources: Sources) -> list[Sample]:
    """Return the error counts, including zeros, of the RPCs that have been called."""
    called = ((rpc, reason.name) for rpc in sources.rpc.requests for reason in FAILURES)
    return by_pair({**dict.fromkeys(called, 0), **sources.rpc.errors})


def _rpc_limits(sources: Sources) -> list[Sample]:
    return by_name({**dict.fromkeys(LIMIT_NAMES, 0), **sources.rpc.limits_reached})


def _rpc_seconds(sources: Sources) -> list[Sample]:
    return [
        ((rpc,), HistogramValue(BUCKET_BOUNDS_SECONDS, durations))
        for rpc, durations in sources.rpc.seconds.items()
    ]


PROCESS = (
    histogram(
        "parti_storage_commit_seconds",
        "Time of a durable step: one transaction with its sync.",
        of_process(
            lambda sources: HistogramValue(sources.disk.seconds.bounds, sources.disk.seconds)
        ),
    ),
    gauge(
        "parti_storage_stalled_seconds",
        "Time for which the disk has finished no write, although one is pending.",
        of_member(lambda member: member.disk_stalled_ms / 1000),
    ),
    counter(
        "parti_storage_batches_total",
        "Steps written; divided by commits: the group size.",
        of_process(lambda sources: sources.disk.batches),
    ),
    counter(
        "parti_storage_entries_total",
        "Log entries written.",
        of_process(lambda sources: sources.disk.entries),
    ),
    counter(
        "parti_storage_bytes_total",
        "Bytes of steps written.",
        of_process(lambda sources: sources.disk.size_bytes),
    ),
    counter(
        "parti_rpc_requests_total",
        "Calls begun; a stream is one call.",
        of_process_by(lambda sources: by_name(sources.rpc.requests)),
        "rpc",
    ),
    counter(
        "parti_rpc_errors_total",
        "Calls that ended with an error.",
        of_process_by(_rpc_errors),
        "rpc",
        "reason",
    ),
    histogram("parti_rpc_seconds", "Duration of calls.", of_process_by(_rpc_seconds), "rpc"),
    counter(
        "parti_rpc_frames_total",
        "Frames of streams.",
        of_process_by(lambda sources: by_pair(sources.rpc.frames)),
        "rpc",
        "direction",
    ),
    counter(
        "parti_rpc_messages_total",
        "Messages inside these frames.",
        of_process_by(lambda sources: by_pair(sources.rpc.messages)),
        "rpc",
        "direction",
    ),
    counter(
        "parti_rpc_limits_total",
        "Times that a client reached a limit of the built-in gRPC server.",
        of_process_by(_rpc_limits),
        "limit",
    ),
    counter(
        "parti_rpc_bugs_total",
        "Calls that ended with an unexpected exception. Alert on any.",
        of_process(lambda sources: sources.rpc.bugs),
    ),
    counter(
        "parti_http_answers_total",
        "Answers of the HTTP port.",
        of_process_by(
            lambda sources: [
                ((route, str(status)), n) for (route, status), n in sources.http.answers.items()
            ]
        ),
        "route",
        "status",
    ),
    counter(
        "parti_http_connections_refused_total",
        "Connections to the HTTP port closed because of their number or their unread answers.",
        of_process(lambda sources: sources.http.connections_refused),
    ),
    counter(
        "parti_http_worker_requests_total",
        "Requests to the application at worker_url: ok, busy, failed, too_large, lost, timed_out.",
        of_process_by(lambda sources: [((str(k),), n) for k, n in sources.worker_requests.items()]),
        "outcome",
    ),
    counter(
        "parti_spans_total",
        "Spans of traces. Outcome failed: the collector did not accept them; dropped: too many "
        "were open or waiting.",
        of_process_by(lambda sources: by_name(asdict(sources.spans))),
        "outcome",
    ),
    gauge(
        "parti_loop_lag_worst_seconds",
        "Worst delay of the event loop of the last ten seconds.",
        of_process(lambda sources: sources.loop.worst_recent_ms / 1000),
    ),
    counter(
        "parti_loop_lag_seconds_total",
        "Sum of the probed delays; divided by probes: the mean.",
        of_process(lambda sources: sources.loop.lag_ms_total / 1000),
    ),
    counter(
        "parti_loop_probes_total",
        "Probes of the event loop.",
        of_process(lambda sources: sources.loop.probes),
    ),
)


# -- Metrics of TLS certificates and refused connections.


def _of_tls(read: Callable[[Tls], Value]) -> Callable[[Readings], Iterable[Sample]]:
    """Return a reader of one sample from the TLS state; it yields none without certificates."""
    return lambda readings: (
        [] if readings.sources.tls is None else [((), read(readings.sources.tls))]
    )


def _refused(readings: Readings) -> Iterable[Sample]:
    refused = readings.sources.tls_listeners.refused
    return [((reason,), refused[reason]) for reason in REFUSALS]


TLS_METRICS = (
    MetricDefinition(
        "parti_tls_certificate_expires_timestamp_seconds",
        MetricKind.GAUGE,
        "When the certificate of this sidecar expires; absent without one.",
        _of_tls(lambda tls: tls.credentials.expires_unix_s),
    ),
    MetricDefinition(
        "parti_tls_files_refused",
        MetricKind.GAUGE,
        "1 while the newest files of tls_dir are unusable and older ones serve; the log says why.",
        _of_tls(lambda tls: int(bool(tls.complaint))),
    ),
    MetricDefinition(
        "parti_tls_reloads_total",
        MetricKind.COUNTER,
        "Reloads of tls_dir.",
        _of_tls(lambda tls: tls.reloads),
    ),
    MetricDefinition(
        "parti_tls_reloads_failed_total",
        MetricKind.COUNTER,
        "Failed reloads of tls_dir.",
        _of_tls(lambda tls: tls.reloads_failed),
    ),
    MetricDefinition(
        "parti_tls_plain_connections",
        MetricKind.GAUGE,
        "Connections of other members without TLS, at a sidecar that has certificates.",
        lambda readings: [((), readings.sources.tls_listeners.count_plain())],
    ),
    MetricDefinition(
        "parti_connections_refused_total",
        MetricKind.COUNTER,
        "Refused connections from other machines; the log names them.",
        _refused,
        ("reason",),
    ),
)

CATALOG: tuple[MetricDefinition, ...] = (
    *OWNERSHIP,
    *MESSAGES,
    *GATE,
    *STORE,
    *FEEDS,
    *ENTITIES,
    *GATEWAY,
    *RAFT,
    *PROCESS,
    *TLS_METRICS,
)
