"""The limits of the sidecar's gRPC and HTTP ports."""

from parti_common.net import grpc_transport
from parti_http2.limits import Limits
from parti_server.http import connection, events, request_reader, server
from parti_shard.protocol.kv_frames import KEEP_SESSIONS_MAX
from parti_sidecar.http_api import batches, ownership, sending, store
from parti_sidecar.http_api.entities.requests import ID_BYTES_MAX
from parti_sidecar.http_api.kv import locks
from parti_sidecar.http_api.live.routes import VIEWERS_MAX
from parti_sidecar.kv_api import service
from parti_sidecar.rpc import large_requests
from tools.limit_tables.rows import (
    ENTITY_TEST,
    FEW_FILES,
    INVALID,
    ORIGIN_TEST,
    OVERLOADED,
    ROUTER,
    SIDECAR_TEST,
    named,
    row,
    size,
    span,
)

HTTP2 = Limits()
_LOCAL = connection.Callers(server.LOCAL_CONNECTIONS_MAX, server.LOCAL_IDLE_S)
_FEW = connection.Callers(server.CONNECTIONS_MAX, server.LOCAL_IDLE_S)
_CALM = "The connection is closed with `ENHANCE_YOUR_CALM`."
_HTTP2 = "parti_http2/test_limits.py::test_"
_SERVER = "parti_server/test_server.py::test_"
_SLOW = "parti_server/test_slow_clients.py::test_"
_SENDING = "parti_sidecar/http_api/test_sending.py::test_"
_LARGE_CALLS = "process/limits/test_large_calls.py::test_"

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
        f"{named('client_in_flight_max', ROUTER.client_in_flight_max)} or "
        f"{named('client_in_flight_bytes_max', size(ROUTER.client_in_flight_bytes_max))}",
        OVERLOADED,
        "process/limits/test_bad_input.py::test_more_in_flight_than_allowed_is_refused",
        f"{ORIGIN_TEST}too_many_bytes_in_flight_is_overloaded_until_answers_come",
    ),
    row(
        "Unread answers of a stream",
        named("answers_unread_max", ROUTER.answers_unread_max),
        "The stream ends.",
        f"{ORIGIN_TEST}a_client_that_reads_no_answers_is_cut_off",
    ),
    row(
        "Unread replies of a stream",
        named("answers_unread_bytes_max", size(ROUTER.answers_unread_bytes_max)),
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
        f"twice `client_streams_max`{FEW_FILES}",
        "The connection is closed.",
        "parti_sidecar/rpc/test_http2_server.py::test_connections_beyond_the_limit_are_closed",
    ),
    row(
        "The sessions in one `KeepAlive`",
        KEEP_SESSIONS_MAX,
        INVALID,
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
        "The time in which a client answers no ping",
        "`worker_silence_ms`",
        "The connection is closed.",
        f"{_HTTP2}a_silent_peer_is_pinged_after_five_seconds_and_dropped_after_seven",
        "parti_sidecar/rpc/test_http2_server.py::"
        "test_a_frozen_worker_is_given_up_after_its_silence",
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
        f"{SIDECAR_TEST}[http body]",
    ),
    row("The lines of `/v1/send-many`", batches.LINES_MAX, "413", f"{SIDECAR_TEST}[http lines]"),
    row(
        "The id of an entity call",
        size(ID_BYTES_MAX),
        "400",
        f"{ENTITY_TEST}[http call id]",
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
        f"429, or {OVERLOADED} on the line",
        f"{_SENDING}unanswered_requests_share_a_limit_of_bytes",
    ),
    row(
        "Replies that wait for the rest of their batch",
        size(batches.ANSWER_BYTES_MAX),
        f'{OVERLOADED} with `"executed":"YES"`',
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
