"""The limits of the gateway."""

from parti_common.formats import gateway_routes
from parti_gateway import limits as gateway
from parti_gateway.links.socket_link import HANDSHAKE_S
from parti_gateway.owner import grpc_pool
from parti_http1_client.health import FAILURES_MAX
from parti_http1_client.pool import SPENT_MAX, SPENT_MS
from parti_sidecar.gateway.server import PROBE_TIMEOUT_S
from tools.limit_tables.rows import (
    BOUNDARY_TEST,
    FEW_FILES,
    row,
    size,
    span,
)

_RESET = "The connection is reset."
_GATEWAY = f"parti_gateway/http/test_boundaries.py{BOUNDARY_TEST}"
_FLOODS = "process/gateway/test_floods.py::test_"
_TIMEOUTS = "parti_gateway/test_timeouts.py::test_"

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
        "Unused connections that stay open after an event stream, also at an HTTP worker",
        f"{SPENT_MAX}, each for {span(SPENT_MS)}",
        "The oldest is closed.",
        "parti_http1_client/test_pool.py::test_beyond_the_limit_the_oldest_spent_connection_is_closed",
    ),
    row(
        "Connections and gRPC calls of clients",
        f"{gateway.CLIENTS_MAX:,}{FEW_FILES}",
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
        "The gRPC connections to the server",
        grpc_pool.CONNECTIONS_MAX,
        "Further calls wait.",
        "parti_gateway/test_grpc_limits.py::"
        "test_without_another_connection_a_call_waits_for_the_window",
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
        "The time for other gateways to close their links to a stopping pod",
        span(gateway.LINKS_CLOSED_MS),
        "The pod logs a warning and exits.",
        "parti_gateway/test_handover.py::test_a_leaving_owner_waits_for_a_silent_origin_only_so_long",
    ),
    row(
        "The time for a health check of the server",
        span(PROBE_TIMEOUT_S * 1000),
        f"The check fails. After {FAILURES_MAX} failures in a row, the member stops serving.",
        "parti_sidecar/gateway/test_server.py::test_a_server_that_answers_no_check_is_unhealthy",
    ),
)
