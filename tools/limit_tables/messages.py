"""The limits of messages and workers."""

from parti import _limits as sdk
from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_http1_client.connection import HEAD_BYTES_MAX as WORKER_HEAD_BYTES_MAX
from parti_http1_client.health import FAILURES_MAX
from parti_shard.limits import STREAM_WINDOW_BYTES
from parti_shard.owner.reported_load import AMOUNT_MAX
from parti_shard.senders import SENDERS_MAX
from parti_sidecar.app_api import router_service, worker_service
from parti_sidecar.config.connections import Connections
from parti_sidecar.config.settings import PAYLOAD_BYTES_LIMIT
from parti_sidecar.http_worker import bridge
from parti_sidecar.rpc import http2_call
from parti_sidecar.rpc.budget import SMALL_BYTES_MAX
from tools.limit_tables.rows import (
    FEW_FILES,
    INVALID,
    ORIGIN_TEST,
    OVERLOADED,
    ROUTER,
    SIDECAR_TEST,
    TOO_LARGE,
    named,
    row,
    setting,
    size,
    span,
)

MESSAGES = (
    row(
        "A payload, a reply, or a chunk of a streamed reply",
        f"{setting('payload_bytes_max', size(ROUTER.payload_bytes_max))}; "
        f"at most {size(PAYLOAD_BYTES_LIMIT)}",
        f"{TOO_LARGE}. A message whose reply is too large fails, although it has run.",
        *(f"{SIDECAR_TEST}[{case}]" for case in ("payload", "reply", "chunk")),
    ),
    row("A key", size(ROUTER.key_bytes_max), TOO_LARGE, f"{SIDECAR_TEST}[key]"),
    row(
        "The headers of a message, serialized",
        size(ROUTER.headers_bytes_max),
        TOO_LARGE,
        f"{SIDECAR_TEST}[headers]",
    ),
    row(
        "The timeout of a message",
        f"{span(ROUTER.timeout_ms_max)}; {span(ROUTER.default_timeout_ms)} if it names none",
        f"The Python SDK refuses it with {INVALID}. The sidecar shortens it.",
        f"{SIDECAR_TEST}[timeout]",
        f"{ORIGIN_TEST}timeouts_are_capped_and_have_a_default",
    ),
    row(
        "Messages of one SDK client that have no outcome yet",
        f"{sdk.UNSETTLED_ITEMS_MAX:,} or {size(sdk.UNSETTLED_BYTES_MAX)}",
        f"{OVERLOADED}; a call that sends many messages waits.",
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
        f"{ORIGIN_TEST}full_parking_answers_at_once",
        f"{ORIGIN_TEST}a_refusal_of_parking_names_the_limit_and_its_value",
        f"{ORIGIN_TEST}full_parking_of_one_partition_lets_a_healthy_one_through",
    ),
    row(
        "The time that a message is parked",
        setting("parked_age_ms_max", span(ROUTER.parked_age_ms_max)),
        "`PARKING_FULL`",
        f"{ORIGIN_TEST}a_message_does_not_park_beyond_the_age_limit",
    ),
    row(
        f"Parked messages of clients that have over {ROUTER.backlog_from:,} unanswered ones",
        f"{named('backlog_messages_max', ROUTER.backlog_messages_max)} or "
        f"{named('backlog_bytes_max', size(ROUTER.backlog_bytes_max))} in one sidecar",
        "The three limits above apply to further ones.",
        "parti_shard/member/test_overload.py::test_a_clients_backlog_is_parked_under_its_own_limits",
    ),
    row(
        "A client's messages, if they have waited "
        f"{named('slow_target_ms', span(ROUTER.slow_target_ms))} for a partition",
        "15/16 of its limit on messages, bytes or requests",
        f"{OVERLOADED} for the slow key or partition; the rest is kept for others.",
        "parti_shard/member/test_overload.py::"
        "test_the_reserve_refuses_slow_keys_first_and_then_their_partitions",
    ),
    row(
        "Messages that wait for the worker at their owner",
        f"{named('intake_messages_per_partition', ROUTER.intake_messages_per_partition)} per "
        f"partition; {named('intake_messages_max', ROUTER.intake_messages_max)} or "
        f"{named('intake_bytes_max', size(ROUTER.intake_bytes_max))} in all",
        OVERLOADED,
        "parti_shard/owner/test_owner.py::test_a_full_intake_is_overloaded",
    ),
    row(
        "Open streamed replies of one sidecar",
        named("streamed_replies_max", ROUTER.streamed_replies_max),
        OVERLOADED,
        "parti_shard/member/test_streamed_replies.py::"
        "test_streams_beyond_the_limit_are_refused_until_one_ends",
    ),
    row(
        "Chunks of a streamed reply that its caller has not read",
        named("stream_window_bytes", size(STREAM_WINDOW_BYTES)),
        "An SDK's handler waits. If a worker sends more anyway, that stream fails.",
        "parti_shard/member/test_streamed_replies.py::"
        "test_a_worker_that_ignores_its_window_loses_only_that_stream",
    ),
    row(
        "Streams of SDK clients and workers at one sidecar; a client has up to three",
        setting("client_streams_max", f"{Connections().client_streams:,}") + FEW_FILES,
        f"{OVERLOADED}. The SDK connects again, and a call that times out names the refusal.",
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
        OVERLOADED,
        f"{SIDECAR_TEST}[table watches]",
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
    row("The credits of a worker", worker_service.CREDITS_MAX, INVALID, f"{SIDECAR_TEST}[credits]"),
    row(
        "The characters in a worker's name",
        worker_service.NAME_CHARACTERS_MAX,
        INVALID,
        f"{SIDECAR_TEST}[worker name]",
    ),
    row(
        "The characters in a memory format",
        sdk.MEMORY_FORMAT_CHARS_MAX,
        "It is refused.",
        f"{SIDECAR_TEST}[memory format]",
    ),
    row(
        "The load that one call charges",
        f"{AMOUNT_MAX:g}",
        "It is refused.",
        f"{SIDECAR_TEST}[charge]",
    ),
    row(
        "Calls of `on_assigned` and `on_revoked` that run at once",
        sdk.CALLBACKS_MAX,
        "The others wait.",
        "parti/test_warm.py::test_callbacks_beyond_the_limit_wait_for_their_turn",
    ),
    row(
        "The exit of a Python worker's lifespan",
        span(sdk.LIFESPAN_EXIT_MS_MAX),
        "It is cancelled, and the worker raises `TimeoutError`.",
        "parti/test_lifespan.py::test_an_exit_that_hangs_is_cancelled",
    ),
    row(
        "Plain handlers that run at once in a Python worker",
        f"`threads` ({sdk.HANDLER_THREADS}), and {sdk.OVERDUE_THREADS_MAX} more that are "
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
        "The wait of a partition that may have killed its worker",
        span(ROUTER.suspect_wait_ms),
        "It moves if no worker has attached, and otherwise starts beside the other suspects. "
        "A confined partition stays.",
        "parti_shard/owner/test_suspects.py::test_suspects_leave_if_no_worker_returns",
        "parti_shard/owner/test_suspects.py::test_slow_loads_delay_no_suspect_by_more_than_the_wait",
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
        f"`worker_timeout_ms`, but {span(bridge.PROBE_MS_MIN)} to {span(bridge.PROBE_MS_MAX)}; "
        "and at least a third of `worker_silence_ms`",
        f"The check fails. After {FAILURES_MAX} failures in a row, the worker is detached.",
        "parti_sidecar/http_worker/test_probes.py::"
        "test_an_unresponsive_worker_is_detached_until_it_responds",
    ),
)
