"""The limits that a user's program can reach, as the tables of the manual.

Every figure comes from the constant that the code checks. Each row names the tests that reach its
limit, as `FILE::TEST` or `FILE::TEST[CASE]` below `tests/`. `tests/manual/test_limits_page.py`
checks that they exist.
"""

from __future__ import annotations

from typing import NamedTuple

from parti import _limits as sdk
from parti.entities import _limits as entities
from parti.entities._runtime.hello import HELLO_BYTES_MAX
from parti.feeds import _limits as feeds
from parti.feeds._feed import NAME_CHARS_MAX as FEED_NAME_CHARS_MAX
from parti_common.formats import gateway_routes, items
from parti_common.net import grpc_transport
from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_common.text.yaml_aliases import EXPANDED_BYTES_MAX, EXPANSION_MAX
from parti_gateway import limits as gateway
from parti_gateway.links.socket_link import HANDSHAKE_S
from parti_host import limits as host
from parti_http1.connection import HEAD_BYTES_MAX as WORKER_HEAD_BYTES_MAX
from parti_http1.health import FAILURES_MAX
from parti_http2.limits import Limits
from parti_kv import limits as kv
from parti_server.http import connection, events, request_reader, server
from parti_shard.kv import access
from parti_shard.limits import RouterLimits
from parti_shard.owner.reported_load import AMOUNT_MAX
from parti_shard.protocol.kv_frames import KEEP_SESSIONS_MAX
from parti_shard.senders import SENDERS_MAX
from parti_sidecar.admin_api import backups
from parti_sidecar.app_api import router_service, worker_service
from parti_sidecar.config.connections import Connections
from parti_sidecar.config.settings import PAYLOAD_BYTES_LIMIT
from parti_sidecar.gateway.server import PROBE_TIMEOUT_S
from parti_sidecar.http_api import batches, ownership, sending, store
from parti_sidecar.http_api.entities.requests import ID_BYTES_MAX
from parti_sidecar.http_api.kv import locks
from parti_sidecar.http_api.live.routes import VIEWERS_MAX
from parti_sidecar.http_worker import bridge
from parti_sidecar.kv_api import service, watches
from parti_sidecar.metrics.feeds import PAGES_MAX
from parti_sidecar.rpc import http2_call, large_requests
from parti_sidecar.rpc.budget import SMALL_BYTES_MAX


class Limit(NamedTuple):
    """A row of a table of limits."""

    what: str
    value: str
    beyond: str
    tests: tuple[str, ...]


def row(what: str, value: int | str, beyond: str, *tests: str) -> Limit:
    """Return a row; a number is a count."""
    return Limit(what, f"{value:,}" if isinstance(value, int) else value, beyond, tests)


def size(size_bytes: int) -> str:
    """Return a size in the largest unit that divides it."""
    for unit, shift in (("MiB", 20), ("KiB", 10)):
        if size_bytes % (1 << shift) == 0:
            return f"{size_bytes >> shift:,} {unit}"
    return f"{size_bytes:,} bytes"


def span(span_ms: float) -> str:
    """Return a duration in seconds."""
    return f"{span_ms / 1000:,g} s"


def setting(name: str, default: str) -> str:
    """Return the value of a limit that a setting changes."""
    return f"`{name}`, by default {default}"


ROUTER, HTTP2 = RouterLimits(), Limits()
_LOCAL = connection.Callers(server.LOCAL_CONNECTIONS_MAX, server.LOCAL_IDLE_S)
_FEW = connection.Callers(server.CONNECTIONS_MAX, server.LOCAL_IDLE_S)

_TOO_LARGE, _INVALID = "`PAYLOAD_TOO_LARGE`", "`INVALID_ARGUMENT`"
_OVERLOADED, _TURN_FAILS = "`OVERLOADED`", "The turn fails."
_RETRIED, _RESET = "The SDK waits and tries again.", "The connection is reset."
_FEW_FILES = "; fewer if open files are scarce"
_CALM = "The connection is closed with `ENHANCE_YOUR_CALM`."

_BOUNDARY = "::test_the_limit_passes_and_one_more_is_refused_by_name"
_SIDECAR = f"process/limits/test_boundaries.py{_BOUNDARY}"
_ENTITY = f"parti/entities/test_boundaries.py{_BOUNDARY}"
_GATEWAY = f"parti_gateway/http/test_boundaries.py{_BOUNDARY}"
_ORIGIN = "parti_shard/origin/test_origin.py::test_"
_HTTP2 = "parti_http2/test_limits.py::test_"
_STORE = "parti_kv/test_store.py::test_"
_WATCHES = "parti/_kv/test_many_watches.py::test_"
_SERVER = "parti_server/test_server.py::test_"
_SLOW = "parti_server/test_slow_clients.py::test_"
_SENDING = "parti_sidecar/http_api/test_sending.py::test_"
_FLOODS = "process/gateway/test_floods.py::test_"
_TIMEOUTS = "parti_gateway/test_timeouts.py::test_"
_LARGE_CALLS = "process/limits/test_large_calls.py::test_"

MESSAGES = (
    row(
        "A payload, a reply, or a chunk of a streamed reply",
        f"{setting('payload_bytes_max', size(ROUTER.payload_bytes_max))}; "
        f"at most {size(PAYLOAD_BYTES_LIMIT)}",
        f"{_TOO_LARGE}. A message whose reply is too large fails, although it has run.",
        *(f"{_SIDECAR}[{case}]" for case in ("payload", "reply", "chunk")),
    ),
    row("A key", size(ROUTER.key_bytes_max), _TOO_LARGE, f"{_SIDECAR}[key]"),
    row(
        "The headers of a message, serialized",
        size(ROUTER.headers_bytes_max),
        _TOO_LARGE,
        f"{_SIDECAR}[headers]",
    ),
    row(
        "The timeout of a message",
        f"{span(ROUTER.timeout_ms_max)}; {span(ROUTER.default_timeout_ms)} if it names none",
        f"The Python SDK refuses it with {_INVALID}. The sidecar shortens it.",
        f"{_SIDECAR}[timeout]",
        f"{_ORIGIN}timeouts_are_capped_and_have_a_default",
    ),
    row(
        "Messages of one SDK client that have no outcome yet",
        f"{sdk.UNSETTLED_ITEMS_MAX:,} or {size(sdk.UNSETTLED_BYTES_MAX)}",
        f"{_OVERLOADED}; a call that sends many messages waits.",
        "parti/_sending/test_pending.py::"
        "test_limits_of_items_and_bytes_refuse_at_once_and_are_counted",
    ),
    row(
        "Messages that are parked for one partition",
        f"{setting('parked_messages_per_partition', f'{ROUTER.parked_messages_per_partition:,}')}; "
        f"{setting('parked_bytes_per_partition', size(ROUTER.parked_bytes_per_partition))}",
        "`PARKING_FULL`",
        "process/limits/test_limits.py::"
        "test_a_full_parking_queue_refuses_immediately_and_loses_nothing",
    ),
    row(
        "Messages that are parked in one sidecar",
        f"{setting('parked_messages_max', f'{ROUTER.parked_messages_max:,}')}; "
        f"{setting('parked_bytes_max', size(ROUTER.parked_bytes_max))}",
        "`PARKING_FULL`",
        f"{_ORIGIN}full_parking_answers_at_once",
        f"{_ORIGIN}a_refusal_of_parking_names_the_limit_and_its_value",
        f"{_ORIGIN}full_parking_of_one_partition_lets_a_healthy_one_through",
    ),
    row(
        "The time that a message is parked",
        setting("parked_age_ms_max", span(ROUTER.parked_age_ms_max)),
        "`PARKING_FULL`",
        f"{_ORIGIN}a_message_does_not_park_beyond_the_age_limit",
    ),
    row(
        f"Parked messages of clients that have over {ROUTER.backlog_from:,} unanswered ones",
        f"{ROUTER.backlog_messages_max:,} or {size(ROUTER.backlog_bytes_max)} in one sidecar",
        "The three limits above apply to further ones.",
        "parti_shard/member/test_overload.py::test_a_clients_backlog_is_parked_under_its_own_limits",
    ),
    row(
        f"A client's messages, if they have waited {span(ROUTER.slow_target_ms)} for a partition",
        "15/16 of its limit on messages, bytes or requests",
        f"{_OVERLOADED} for the slow key or partition; the rest is kept for others.",
        "parti_shard/member/test_overload.py::"
        "test_the_reserve_refuses_slow_keys_first_and_then_their_partitions",
    ),
    row(
        "Messages that wait for the worker at their owner",
        f"{ROUTER.intake_messages_per_partition:,} for a partition; "
        f"{ROUTER.intake_messages_max:,} or {size(ROUTER.intake_bytes_max)} in all",
        _OVERLOADED,
        "parti_shard/owner/test_owner.py::test_a_full_intake_is_overloaded",
    ),
    row(
        "Open streamed replies of one sidecar",
        ROUTER.streamed_replies_max,
        _OVERLOADED,
        "parti_shard/member/test_streamed_replies.py::"
        "test_streams_beyond_the_limit_are_refused_until_one_ends",
    ),
    row(
        "Streams of SDK clients and workers at one sidecar; a client has one or two",
        setting("client_streams_max", f"{Connections().client_streams:,}") + _FEW_FILES,
        f"{_OVERLOADED}. The SDK connects again, and a call that times out names the refusal.",
        "process/limits/test_open_files.py::"
        "test_clients_beyond_the_limit_are_refused_with_a_reason_and_counted",
    ),
    row(
        f"gRPC streams of one sidecar that may send {size(http2_call.WIDE_WINDOW_BYTES)} ahead, "
        f"after a frame above {size(SMALL_BYTES_MAX)}",
        http2_call.WIDE_STREAMS_MAX,
        "Further ones send 64 KiB ahead, so their large frames are slower.",
        "parti_sidecar/app_api/test_grpc_wire.py::"
        "test_wide_windows_are_limited_across_connections_and_passed_on",
    ),
    row(
        "Watches of the partition table at one sidecar",
        router_service.WATCHERS_MAX,
        _OVERLOADED,
        f"{_SIDECAR}[table watches]",
    ),
    row(
        "[Senders](../run/senders.md) of one cluster",
        SENDERS_MAX,
        "A further sender cannot join.",
        "parti_sidecar/membership/test_senders.py::"
        "test_senders_beyond_the_limit_stay_out_and_other_members_do_not",
    ),
)

WORKERS = (
    row("The credits of a worker", worker_service.CREDITS_MAX, _INVALID, f"{_SIDECAR}[credits]"),
    row(
        "The characters in a worker's name",
        worker_service.NAME_CHARACTERS_MAX,
        _INVALID,
        f"{_SIDECAR}[worker name]",
    ),
    row(
        "The characters in a memory format",
        sdk.MEMORY_FORMAT_CHARS_MAX,
        "It is refused.",
        f"{_SIDECAR}[memory format]",
    ),
    row(
        "The load that one call charges", f"{AMOUNT_MAX:g}", "It is refused.", f"{_SIDECAR}[charge]"
    ),
    row(
        "Calls of `on_assigned` and `on_revoked` that run at once",
        sdk.CALLBACKS_MAX,
        "The others wait.",
        "parti/test_warm.py::test_callbacks_beyond_the_limit_wait_for_their_turn",
    ),
    row(
        "Plain handlers that run at once in a Python worker",
        f"{sdk.HANDLER_THREADS}, and {sdk.OVERDUE_THREADS_MAX} more that are "
        f"{span(sdk.OVERDUE_MS)} past their deadline",
        "The others wait, and their keys take turns.",
        "parti/_serving/test_shedding.py::test_keys_take_turns_for_threads",
    ),
    row(
        "Further threads for the messages of plain handlers, while all of those wait for a reply",
        sdk.NESTED_THREADS_MAX,
        "The other messages wait until their timeout.",
        "parti/test_nested_sends.py::test_further_threads_are_limited",
    ),
    row(
        "Calls of `prepare` that run at once ahead of their moves",
        sdk.PREPARES_MAX,
        "The others wait.",
        "parti/test_warm.py::test_hanging_prepares_are_limited_and_do_not_delay_an_assignment",
    ),
    row(
        "The memory of moving partitions in one sidecar",
        setting("memory_bytes_max", size(ROUTER.memory_bytes_max)),
        "The partition starts without its memory, and the worker logs a warning.",
        "parti/test_warm.py::test_memory_above_the_limit_is_logged_and_the_next_epoch_is_cold",
    ),
    row(
        "The time in which a worker answers no ping",
        setting("worker_silence_ms", span(ROUTER.worker_silence_ms)),
        "The worker is detached. An idle worker that answers pings stays.",
        "parti_sidecar/app_api/test_stream_transports.py::"
        "test_a_frozen_worker_is_dropped_after_worker_silence_ms",
        "parti_common/streams/test_frame_stream.py::"
        "test_silence_triggers_a_ping_and_a_pong_keeps_the_stream_open",
    ),
    row(
        "The time for a worker's health check",
        span(sdk.HEALTH_CHECK_MS_MAX),
        "It is cancelled and started again. After 1 s, it already counts as failing.",
        "parti/_serving/test_health_checks.py::"
        "test_a_check_that_hangs_fails_each_second_and_is_started_again_after_ten",
    ),
    row(
        "The time in which an SDK's worker or client reads nothing",
        f"{span(WRITE_STALL_MS)}, or `worker_silence_ms` if that is longer",
        "The stream ends.",
        "parti_common/streams/test_slow_readers.py::"
        "test_a_slow_reader_keeps_its_stream_until_it_stops_reading",
    ),
    row(
        "The head of an HTTP worker's response",
        size(WORKER_HEAD_BYTES_MAX),
        "The message fails, unless the whole head arrives at once.",
        "parti_sidecar/http_worker/test_statuses.py::"
        "test_oversized_response_bodies_and_headers_fail_the_message",
    ),
    row(
        "The time in which an HTTP worker does not answer, or sends no event",
        "`worker_timeout_ms`",
        "`WORKER_LOST`",
        "parti_sidecar/http_worker/test_event_streams.py::"
        "test_the_worker_timeout_limits_silence_and_not_the_whole_stream",
    ),
    row(
        "The time for a health check of an HTTP worker",
        f"`worker_timeout_ms`, but {span(bridge.PROBE_S_MIN * 1000)} to "
        f"{span(bridge.PROBE_S_MAX * 1000)}",
        f"The check fails. After {FAILURES_MAX} failures in a row, the worker is detached.",
        "parti_sidecar/http_worker/test_presence.py::"
        "test_an_unresponsive_worker_is_detached_until_it_responds",
    ),
)

PROTOCOL = (
    row(
        "A frame to the sidecar",
        size(grpc_transport.FROM_APPLICATIONS_BYTES_MAX),
        "The stream ends.",
        "parti_sidecar/app_api/test_router_service.py::"
        "test_a_frame_beyond_the_transport_limit_ends_its_stream_only",
    ),
    row(
        "Unanswered messages of a stream",
        f"{ROUTER.client_in_flight_max:,} or {size(ROUTER.client_in_flight_bytes_max)}",
        _OVERLOADED,
        "process/limits/test_bad_input.py::test_more_in_flight_than_allowed_is_refused",
        f"{_ORIGIN}too_many_bytes_in_flight_is_overloaded_until_answers_come",
    ),
    row(
        "Unread answers of a stream",
        ROUTER.answers_unread_max,
        "The stream ends.",
        f"{_ORIGIN}a_client_that_reads_no_answers_is_cut_off",
    ),
    row(
        "Unread replies of a stream",
        size(ROUTER.answers_unread_bytes_max),
        "An error replaces the reply; the message ran.",
        "parti_shard/origin/test_pace.py::"
        "test_an_answer_without_room_is_dropped_and_reported_as_executed",
    ),
    row(
        "Calls and streams of one connection",
        grpc_transport.CONCURRENT_STREAMS_MAX,
        "Further ones wait in the client.",
        f"{_HTTP2}a_stream_beyond_the_limit_is_refused_and_its_data_ignored",
    ),
    row(
        "Connections",
        f"twice `client_streams_max`{_FEW_FILES}",
        "The connection is closed.",
        "parti_sidecar/rpc/test_http2_server.py::test_connections_beyond_the_limit_are_closed",
    ),
    row(
        "The sessions in one `KeepAlive`",
        KEEP_SESSIONS_MAX,
        _INVALID,
        "parti_sidecar/kv_api/test_service.py::"
        "test_a_keep_alive_names_a_limited_number_of_sessions",
    ),
    row(
        "The metadata of a call",
        size(HTTP2.header_list_bytes_max),
        f"`RESOURCE_EXHAUSTED`; above {size(HTTP2.header_block_bytes_max)}, the connection is "
        "closed.",
        f"{_HTTP2}oversized_metadata_gets_431_and_the_connection_continues",
    ),
    row(
        "The time in which a request or the reading of a reply makes no progress",
        f"{span(HTTP2.stall_ms)}, or `worker_silence_ms` if that is longer",
        "The call is reset. A watch has no limit.",
        f"{_HTTP2}a_stream_is_reset_after_ten_seconds_without_progress",
        f"{_HTTP2}a_stream_that_allows_a_slow_reader_is_not_reset",
    ),
    row(
        "The time in which a client sends nothing and answers no ping",
        f"{span(HTTP2.silence_ms_max)}, or `worker_silence_ms` if that is longer",
        "The connection is closed.",
        f"{_HTTP2}a_silent_peer_is_pinged_after_five_seconds_and_dropped_after_seven",
    ),
    row(
        "Pings of a connection that carries no data",
        f"{HTTP2.pings_per_tick_max:,} a second",
        _CALM,
        f"{_HTTP2}a_flood_ends_the_connection_with_enhance_your_calm",
    ),
    row(
        "Cancelled calls of a connection",
        f"{HTTP2.resets_per_tick_max:,} a second",
        _CALM,
        f"{_HTTP2}pings_after_data_and_resets_in_later_ticks_are_no_flood",
    ),
)

LARGE_CALLS = (
    row(
        "`Send` requests until they are answered, for one second at most",
        size(large_requests.ARRIVING_SENDS_BYTES_MAX),
        f"Further ones wait. The router holds up to {size(ROUTER.client_in_flight_bytes_max)}.",
        f"{_LARGE_CALLS}a_burst_of_large_messages_fits",
    ),
    row(
        "`Put`, `CompareAndSet` and `Txn` requests until they are answered",
        size(large_requests.PENDING_WRITES_BYTES_MAX),
        "Further ones wait.",
        f"{_LARGE_CALLS}a_burst_of_large_writes_waits",
    ),
    row(
        "Replies of `Get` and `Range` until the client reads them",
        size(service.UNREAD_READS_BYTES_MAX),
        "Further ones wait.",
        f"{_LARGE_CALLS}unread_replies_fit_and_do_not_starve_other_clients",
    ),
    row(
        "Replies of `Watch` and `WatchLock` until the client reads them",
        size(service.UNREAD_WATCHES_BYTES_MAX),
        "Further ones wait.",
        f"{_LARGE_CALLS}unread_replies_fit_and_do_not_starve_other_clients",
    ),
)

STORE = (
    row(
        "A key, or the name of a lock",
        size(kv.KEY_BYTES_MAX),
        _TOO_LARGE,
        *(f"{_SIDECAR}[{case}]" for case in ("store key", "lock name", "http key")),
    ),
    row(
        "A value",
        size(kv.VALUE_BYTES_MAX),
        _TOO_LARGE,
        *(f"{_SIDECAR}[{case}]" for case in ("value", "http value")),
    ),
    row(
        f"All keys, values, locks and sessions, with {size(kv.RECORD_OVERHEAD_BYTES)} for each",
        f"{setting('kv_bytes_max', size(kv.STORE_BYTES_MAX))}; "
        f"at most {size(kv.STORE_BYTES_MAX_MAX)}",
        "Writes that need more room fail with `STORE_FULL`.",
        "parti/_kv/test_client.py::test_a_full_store_refuses_writes",
    ),
    row("The compares of a transaction", kv.COMPARES_MAX, _INVALID, f"{_SIDECAR}[compares]"),
    row("The actions in each of its branches", kv.TXN_OPS_MAX, _INVALID, f"{_SIDECAR}[actions]"),
    row(
        "A whole transaction",
        f"{size(sdk.KV_TXN_BYTES_MAX)}; over HTTP, the limit of a body",
        _TOO_LARGE,
        f"{_SIDECAR}[transaction]",
    ),
    row(
        "The values that a transaction reads",
        size(kv.TXN_ANSWER_BYTES_MAX),
        f"{_TOO_LARGE}, and nothing changes.",
        f"{_SIDECAR}[transaction reads]",
    ),
    row(
        "A page of a range",
        f"{kv.RANGE_ITEMS_MAX:,} keys or {size(kv.RANGE_BYTES_MAX)}",
        "The page says that more follow.",
        f"{_STORE}a_page_is_bounded_in_bytes_and_items",
    ),
    row(
        "The time that the sidecar waits for a read or a write",
        f"{span(access.TIMEOUT_MS_MAX)}; {span(access.TIMEOUT_MS)} if the request names none",
        "`DEADLINE_EXCEEDED`, also if the request has a longer timeout.",
        "parti_shard/kv/test_access.py::test_a_timeout_above_the_limit_is_shortened",
    ),
    row(
        "The writes of a session without an acknowledged answer",
        f"{kv.DEDUP_WINDOW:,}; {kv.ANSWERS_KEPT_MAX:,} for all sessions",
        f"{_OVERLOADED}. The SDK waits.",
        f"{_STORE}the_window_of_unacknowledged_writes_is_bounded",
        f"{_STORE}all_kept_answers_are_bounded",
    ),
    row(
        "Pending batches of reads, and of writes, at one sidecar",
        f"{access.PENDING_MAX:,}; {size(access.PENDING_BYTES_MAX)} of writes",
        f"{_OVERLOADED}. The SDK waits.",
        "parti_shard/kv/test_access.py::test_requests_beyond_the_pending_limit_are_refused",
        "parti_shard/kv/test_access.py::test_waiting_bytes_are_bounded",
    ),
    row("Sessions", kv.SESSIONS_MAX, "`STORE_FULL`", f"{_STORE}sessions_are_bounded"),
    row(
        "The TTL of a session or a lock",
        f"{span(kv.SESSION_TTL_MS_MIN)} to {span(kv.SESSION_TTL_MS_MAX)}",
        _INVALID,
        *(f"{_SIDECAR}[{case}]" for case in ("ttl", "http ttl")),
    ),
    row("Locks", kv.LOCKS_MAX, "`STORE_FULL`", f"{_STORE}locks_and_queues_are_bounded"),
    row(
        "The holder and the waiters of one lock together",
        kv.LOCK_TICKETS_MAX,
        "`STORE_FULL`",
        f"{_WATCHES}a_full_queue_of_tasks_gets_the_lock_in_turn",
    ),
    row(
        "Watches of keys at one sidecar",
        f"{watches.WATCHERS_MAX:,} over gRPC, and as many over HTTP",
        _OVERLOADED,
        f"{_WATCHES}all_permitted_watches_yield_and_leave_room_for_calls_and_locks",
    ),
    row(
        "Waits for locks and watches of locks at one sidecar",
        f"{watches.WATCHERS_MAX:,} over gRPC, and as many over HTTP",
        _OVERLOADED,
        f"{_WATCHES}a_waiter_beyond_the_limit_raises_and_leaves_the_queue",
    ),
    row(
        "[Backups](../run/backups.md) that one sidecar sends at once",
        backups.RUNNING_MAX,
        _OVERLOADED,
        "parti_sidecar/membership/test_restore.py::"
        "test_unread_backups_are_limited_in_number_and_time",
    ),
    row(
        "The changes that a member keeps for watches",
        f"{kv.HISTORY_EVENTS_MAX:,} or {size(kv.HISTORY_BYTES_MAX)}",
        "A watch that is further behind ends with `COMPACTED`.",
        "parti_kv/test_parts.py::test_history_is_bounded_in_number",
        "parti_kv/test_parts.py::test_history_is_bounded_in_bytes",
    ),
)

ITEMS = (
    row("The name of an item", size(items.NAME_BYTES_MAX), "It is refused.", f"{_SIDECAR}[item]"),
    row("Its weight", items.WEIGHT_MAX, "It is refused.", f"{_SIDECAR}[item weight]"),
    row(
        "Its weight and data as JSON",
        size(items.VALUE_BYTES_MAX),
        "It is refused.",
        f"{_SIDECAR}[item data]",
    ),
    row("The items in one HTTP request", items.BATCH_ITEMS, "413", f"{_SIDECAR}[http items]"),
    row(
        "The items that a PartiCluster declares",
        items.DECLARED_MAX,
        "The list is refused.",
        "parti_sidecar/admin_api/test_declared_items.py::test_only_declared_items_follow_the_list",
        "parti_sidecar/admin_api/test_declared_items.py::test_a_wrong_list_changes_nothing",
    ),
    row(
        "What YAML aliases repeat in one item, or in a manifest for `convert` or `restore`",
        f"{size(EXPANDED_BYTES_MAX)}, or {EXPANSION_MAX} times its own size if that is more",
        "The command refuses the file.",
        "parti_common/text/test_yaml_aliases.py::test_aliases_expand_up_to_the_limit",
    ),
)

HTTP = (
    row(
        "The head of a request",
        size(request_reader.HEAD_BYTES_MAX),
        "431, unless the whole head arrives at once",
        f"{_SLOW}a_head_in_pieces_may_have_the_limit_and_no_more",
    ),
    row(
        "A body",
        f"{size(server.BODY_BYTES_MAX)}, or `payload_bytes_max` if that is more",
        "413",
        f"{_SIDECAR}[http body]",
    ),
    row("The lines of `/v1/send-many`", batches.LINES_MAX, "413", f"{_SIDECAR}[http lines]"),
    row(
        "The id of an entity call",
        size(ID_BYTES_MAX),
        "400",
        f"{_ENTITY}[http call id]",
    ),
    row(
        "`timeout_ms`",
        f"{span(sending.TIMEOUT_MS_MAX)}; for the store, {span(store.TIMEOUT_MS_MAX)}; "
        f"for `/v1/stream`, {span(ROUTER.timeout_ms_max)}",
        "It is shortened.",
        "parti_sidecar/http_api/test_data.py::test_a_timeout_above_the_limit_is_shortened",
    ),
    row(
        "The time that one request waits for a lock",
        span(locks.WAIT_MS_MAX),
        "The answer names a session, which keeps its place in the queue.",
        "parti_sidecar/http_api/test_kv.py::"
        "test_a_long_wait_for_a_lock_is_shortened_and_keeps_its_place",
    ),
    row(
        "Streams of `/v1/ownership`",
        ownership.STREAMS_MAX,
        "429",
        "parti_sidecar/http_worker/test_ownership.py::"
        "test_streams_are_limited_and_need_an_http_worker",
    ),
    row(
        "Unanswered requests, open streams and watches together",
        f"{_LOCAL.held_max:,}; down to {_FEW.held_max} where the process may open few files",
        "429. The holder of a lock can still renew and release it.",
        "parti_sidecar/http_api/test_kv.py::"
        "test_watches_count_as_requests_and_leave_room_for_the_holder_of_a_lock",
        "parti_sidecar/http_api/test_data.py::test_slow_messages_leave_room_for_probes",
    ),
    row(
        "The messages in those requests",
        f"{ROUTER.client_in_flight_max:,} or {size(connection.UNANSWERED_BYTES_MAX)}",
        f"429, or {_OVERLOADED} on the line",
        f"{_SENDING}unanswered_requests_share_a_limit_of_bytes",
    ),
    row(
        "Replies that wait for the rest of their batch",
        size(batches.ANSWER_BYTES_MAX),
        f'{_OVERLOADED} with `"executed":"YES"`',
        f"{_SENDING}buffered_batch_replies_are_limited",
    ),
    row(
        "Responses that callers have not read",
        f"{connection.UNREAD_BODIES_MAX} times the largest body",
        "The connection that has waited longest is closed.",
        f"{_SERVER}unread_responses_are_limited_in_bytes_and_the_oldest_is_dropped",
    ),
    row(
        "Connections",
        f"{server.LOCAL_CONNECTIONS_MAX:,} from the same pod, and {server.CONNECTIONS_MAX} from "
        "elsewhere",
        "An idle connection is closed, or else the new one.",
        f"{_SERVER}connections_are_bounded",
    ),
    row(
        "The time for the head of a request, and a pause in its body",
        span(connection.REQUEST_TIMEOUT_S * 1000),
        "408",
        f"{_SLOW}a_body_may_take_any_time_if_it_never_pauses_too_long",
        f"{_SLOW}a_head_must_be_complete_in_time_however_it_trickles",
    ),
    row(
        "The time in which a caller reads nothing",
        f"{span(connection.ANSWER_TIMEOUT_S * 1000)} for a response, "
        f"{span(events.STALL_S * 1000)} for a watch, and `timeout_ms` for a streamed reply",
        "The connection is closed.",
        f"{_SLOW}a_slow_reader_keeps_its_connection_until_it_stops_reading",
    ),
    row(
        "The time between two requests on a connection from the same pod",
        span(server.LOCAL_IDLE_S * 1000),
        "The connection is closed.",
        f"{_SLOW}a_connection_stays_open_while_its_requests_follow_in_time",
    ),
    row(
        "Viewers of the [live page](../run/monitoring.md) at one sidecar",
        VIEWERS_MAX,
        "503",
        "parti_sidecar/http_api/test_live.py::test_viewers_are_limited",
    ),
)

GATEWAY = (
    row("A key", size(gateway.KEY_BYTES_MAX), "400", f"{_GATEWAY}[key]"),
    row(
        "The head of a request, or the metadata of a call",
        f"{size(gateway.HEAD_BYTES_MAX)}; over HTTP/1, {gateway.HEADERS_MAX} headers",
        "431",
        *(f"{_GATEWAY}[{case}]" for case in ("head", "headers")),
    ),
    row(
        "The parameters or cookies among which the key is",
        gateway.PARAMETERS_MAX,
        "400",
        *(f"{_GATEWAY}[{case}]" for case in ("parameters", "cookies")),
    ),
    row(
        "The head of a response",
        size(gateway.RESPONSE_HEAD_BYTES_MAX),
        "502",
        "parti_gateway/http/test_response_reader.py::"
        "test_the_limit_applies_to_each_head_and_not_to_all_interim_responses",
    ),
    row("Routes", gateway_routes.ROUTES_MAX, "The routes are refused.", f"{_GATEWAY}[routes]"),
    row(
        "The path, the pattern and the timeout of a route",
        f"{gateway_routes.PATH_CHARACTERS_MAX} characters, "
        f"{gateway_routes.PATTERN_CHARACTERS_MAX} characters and "
        f"{gateway_routes.TIMEOUT_MS_MAX // 3_600_000} hours",
        "The routes are refused.",
        *(f"{_GATEWAY}[{case}]" for case in ("path", "pattern", "timeout")),
    ),
    row(
        "Keys whose eviction by `evictPath` is remembered",
        gateway.EVICTED_KEYS_MAX,
        "The key that has been idle longest is evicted again before its next request.",
        "parti_gateway/test_handover.py::test_beyond_the_limit_only_idle_keys_are_evicted_again",
    ),
    row(
        "Connections and gRPC calls of clients",
        f"{gateway.CLIENTS_MAX:,}{_FEW_FILES}",
        "503",
        f"{_FLOODS}connections_beyond_the_limit_get_503",
    ),
    row(
        "The gRPC calls of one connection",
        gateway.CALLS_PER_CONNECTION_MAX,
        "Further ones wait in the client.",
        "parti_gateway/test_grpc_operation.py::"
        "test_a_request_that_never_becomes_a_call_is_logged_and_counted",
    ),
    row(
        "Requests that wait for an owner, and those that wait for their key",
        f"{gateway.WAITING_MAX:,} of each",
        "503",
        f"{_FLOODS}waiting_requests_beyond_the_limit_get_503_and_the_others_are_served",
        "parti_gateway/test_key_limit.py::test_the_requests_that_wait_for_their_key_are_limited",
    ),
    row(
        "Further requests that wait for an owner",
        f"{gateway.WAITING_RESERVE}, for owners or unowned partitions for which fewer than "
        f"{gateway.WAITING_FEW} wait",
        "503",
        "parti_gateway/test_limits.py::"
        "test_requests_for_one_partition_leave_room_for_those_of_others",
    ),
    row(
        "Requests that wait for the server because of `maxRequests`",
        f"{gateway.WAITING_MAX:,}; the last eighth is kept for keys with few of them",
        "503",
        "parti_gateway/test_server_limit.py::test_the_end_of_the_queue_is_kept_for_other_keys",
    ),
    row(
        "All buffers",
        size(gateway.BUFFERED_BYTES_MAX),
        "The slowest reader is reset.",
        f"{_FLOODS}waiting_uploads_beyond_the_buffers_are_reset",
    ),
    row(
        "The copy of a gRPC request that is kept for a repeat",
        f"{size(gateway.COPY_BYTES_MAX)}; {size(gateway.COPIES_BYTES_MAX)} in all",
        "The gateway does not repeat the call.",
        "parti_gateway/test_grpc_calls.py::"
        "test_an_unprocessed_call_is_repeated_while_the_origin_has_its_copy",
    ),
    row(
        "The time for the head of a request",
        span(gateway.HEAD_MS),
        _RESET,
        "parti_gateway/test_limits.py::test_a_head_must_be_complete_in_time_however_it_trickles",
    ),
    row(
        "The time without progress in sending a body or in reading",
        span(gateway.STALL_MS),
        _RESET,
        f"{_TIMEOUTS}a_body_may_take_any_time_if_it_never_pauses_too_long",
        f"{_TIMEOUTS}a_client_that_reads_nothing_is_reset",
    ),
    row(
        "The time between two requests on a connection",
        span(gateway.IDLE_MS),
        "The connection is closed.",
        f"{_TIMEOUTS}a_connection_stays_open_while_its_requests_follow_in_time",
    ),
    row(
        "The time for the handshake of a link between two pods",
        span(HANDSHAKE_S * 1000),
        "The link is closed, and dialled again while requests wait.",
        "parti_gateway/test_links.py::test_a_peer_that_sends_no_handshake_is_closed",
        "parti_gateway/test_links.py::test_an_owner_that_answers_no_handshake_is_dialled_again",
    ),
    row(
        "The time for a health check of the server",
        span(PROBE_TIMEOUT_S * 1000),
        f"The check fails. After {FAILURES_MAX} failures in a row, the member stops serving.",
        "parti_sidecar/gateway/test_server.py::test_a_server_that_answers_no_check_is_unhealthy",
    ),
)

ENTITIES = (
    row("A key", size(sdk.KEY_BYTES_MAX), "The call is refused.", f"{_ENTITY}[key]"),
    row(
        "The name of a kind, a method, a log or a reminder",
        size(entities.NAME_BYTES_MAX),
        "It is refused.",
        f"{_ENTITY}[reminder name]",
    ),
    row(
        "The state, an answer, a tell, a reminder, or an entry of a log, each as it is encoded",
        size(entities.VALUE_BYTES_MAX),
        _TURN_FAILS,
        *(f"{_ENTITY}[{case}]" for case in ("state", "answer", "tell", "entry")),
    ),
    row(
        "A Python state together with the exact forms that keep its values' classes",
        size(entities.EXACT_BYTES_MAX),
        _TURN_FAILS,
        "parti/entities/test_boundaries.py::test_a_state_with_its_exact_forms_has_a_limit",
    ),
    row(
        "The `version` of a class; one less if it has logs",
        entities.VERSION_MAX,
        "The class is refused.",
        f"{_ENTITY}[version]",
    ),
    row(
        "The delay or the period of a reminder",
        f"{entities.SPAN_S_MAX // (365 * 86_400):,} years",
        _TURN_FAILS,
        f"{_ENTITY}[delay]",
    ),
    row(
        "All chunks of one turn together",
        size(entities.CHUNKS_BYTES_MAX),
        _TURN_FAILS,
        f"{_ENTITY}[chunks]",
    ),
    row(
        "The reminders and tells that one erasure deletes",
        entities.ERASED_DUE_MAX,
        "The call fails, and nothing is deleted.",
        "parti/entities/test_erasure.py::test_an_impossible_erasure_changes_nothing",
    ),
    row(
        f"The tells, reminders and entries of one turn, with {size(entities.ROW_BYTES)} for each",
        size(entities.TURN_BYTES_MAX),
        _TURN_FAILS,
        f"{_ENTITY}[turn]",
    ),
    row(
        "One read of a log",
        size(entities.LOG_READ_BYTES_MAX),
        "The read raises an error.",
        f"{_ENTITY}[read]",
    ),
    row(
        "Shared methods that call each other",
        f"{entities.DEPTH_MAX} levels below the first",
        "The call is refused.",
        f"{_ENTITY}[depth]",
    ),
    row(
        "Calls that wait for one entity",
        f"{entities.CALLS_PER_ENTITY_MAX:,}",
        _RETRIED,
        "parti/entities/test_calls.py::test_the_caller_retries_while_a_limit_is_exceeded",
    ),
    row(
        "Shared methods that run at once",
        f"{entities.SHARED_PER_ENTITY_MAX} for an entity and {entities.PLACES} for a worker; each "
        "further level of calls allows as many more. An entity gets no more than remain free",
        _RETRIED,
        "parti/entities/test_backlogs.py::test_slow_shared_calls_of_one_entity_are_limited",
        "parti/entities/test_calls.py::test_call_chains_finish_when_they_outnumber_the_credits",
    ),
    row(
        "Subscriptions",
        f"{entities.SUBSCRIPTIONS_PER_PARTITION_MAX} for a partition and "
        f"{entities.SUBSCRIPTIONS_MAX:,} for a worker",
        _RETRIED,
        "parti/entities/test_generators.py::test_subscriptions_have_their_own_limit",
    ),
    row(
        "Running resumable turns of one worker",
        entities.RESUMABLE_TURNS_MAX,
        _RETRIED,
        "parti/entities/test_resumable.py::test_a_worker_runs_a_limited_number_of_resumable_turns",
    ),
    row(
        "Remembered answers at one worker",
        size(entities.RECEIPTS_BYTES_MAX),
        _RETRIED,
        "parti/entities/test_calls.py::test_the_caller_retries_while_a_limit_is_exceeded",
    ),
    row(
        "Entities that run reminders or tells at once",
        f"{entities.DUE_ENTITIES_PER_PARTITION_MAX} for a partition and "
        f"{entities.DUE_ENTITIES_MAX:,} for a worker",
        "The others wait.",
        "parti/entities/test_boundaries.py::test_entities_beyond_the_limit_run_their_tells_later",
    ),
    row(
        "Entities whose reminders and tells wait for a pod with a higher version",
        f"{entities.DUE_WAITING_PER_PARTITION_MAX:,} for a partition",
        "Further ones count as running, so they can delay those of other entities.",
        "parti/entities/versions/test_tells.py::test_tells_above_the_limit_keep_their_order",
    ),
    row(
        "The time for one call to the database",
        span(entities.DATABASE_CALL_S_MAX * 1000),
        "The worker logs a warning and tries again. A commit is still applied only once.",
        "parti/entities/test_boundaries.py::test_a_database_call_that_hangs_is_repeated",
    ),
    row(
        "The names of a worker's kinds and shared methods, together",
        f"about {HELLO_BYTES_MAX:,} bytes",
        "The worker logs a warning. Each release counts as raising a version, and some shared "
        "methods can wait behind turns.",
        "parti/entities/test_many_kinds.py::test_a_worker_with_many_kinds_serves",
    ),
)

HOST = (
    row(
        "The manifest",
        size(host.MANIFEST_BYTES_MAX),
        "The host refuses the application.",
        f"{_ENTITY}[manifest]",
    ),
    row(
        "An answer line",
        size(host.LINE_BYTES_MAX),
        _TURN_FAILS,
        "parti_host/test_failures.py::test_a_wrong_line_fails_only_its_own_turn",
    ),
    row(
        "The times that the connection to the application breaks during one call",
        host.LOSSES_MAX,
        "The call fails. If its partition has moved meanwhile, its outcome is unknown.",
        "parti_host/test_failures.py::test_a_poison_call_fails_alone",
    ),
    row(
        "The time for a probe of the application",
        span(host.PROBE_TIMEOUT_S * 1000),
        f"After {host.PROBE_FAILURES_MAX} failures in a row, the host detaches. It first waits for "
        "`worker_silence_ms`, and for the timeout of a running turn.",
        "parti_host/test_failures.py::"
        "test_a_silent_application_is_given_up_after_the_sidecars_silence",
        "parti_host/test_failures.py::"
        "test_a_silent_application_is_given_up_when_its_turn_has_timed_out",
    ),
)

FEEDS = (
    row(
        "The name of a feed",
        f"{FEED_NAME_CHARS_MAX} characters",
        "It is refused.",
        "feeds/test_feeds.py::test_the_name_of_a_feed_has_a_limit",
    ),
    row(
        "A position in a source of your own",
        f"{feeds.POSITION_CHARS_MAX} characters",
        "The partition's feed stops with an error.",
        "feeds/test_feeds.py::test_a_position_has_a_limit",
    ),
    row(
        "The records of a partition that are read but not done",
        f"`partition_credits`, but at most {feeds.WINDOW_RECORDS_MAX:,} or "
        f"{size(feeds.WINDOW_BYTES_MAX)}, plus one fetch",
        "Reading pauses. A single larger record still runs.",
        "feeds/test_feeds.py::test_reading_ahead_is_bounded_in_bytes",
    ),
    row(
        "The time to open a source, find a position or store a dead letter",
        span(feeds.CALL_S_MAX * 1000),
        "The feed reports the error and tries again.",
        "feeds/test_timeouts.py::test_a_source_that_hangs_while_it_opens_is_opened_again",
    ),
    row(
        "The NATS subjects or Redis keys that are searched for stray records",
        feeds.STRAY_NAMES_MAX,
        "Only likely places are searched, also if NATS subjects exceed half of `max_payload`, or "
        f"{feeds.STRAY_TRANSFORMED_MAX:,} with a transform. If none is found there, the count is "
        "unknown.",
        "feeds/test_strays.py::test_redis_streams_with_other_numbers_are_strays",
    ),
    row(
        "The checkpoints that the metrics read, one for each partition of each feed",
        PAGES_MAX * kv.RANGE_ITEMS_MAX,
        "The feeds run, but the metrics leave out the further checkpoints.",
        "feeds/test_metrics.py::test_a_scrape_reads_a_limited_number_of_checkpoints",
    ),
)

TABLES = {
    "message-limits": MESSAGES,
    "worker-limits": WORKERS,
    "protocol-limits": PROTOCOL,
    "large-call-limits": LARGE_CALLS,
    "store-limits": STORE,
    "item-limits": ITEMS,
    "http-limits": HTTP,
    "gateway-limits": GATEWAY,
    "entity-limits": ENTITIES,
    "host-limits": HOST,
    "feed-limits": FEEDS,
}
