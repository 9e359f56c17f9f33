"""Metrics of the process: disk, calls, the HTTP port, the event loop."""

from __future__ import annotations

from dataclasses import asdict

from parti_http2.limits import LIMIT_NAMES
from parti_sidecar.metrics.catalog.rows import (
    FAILURES,
    by_name,
    by_pair,
    counter,
    gauge,
    histogram,
    of_process,
    of_process_by,
)
from parti_sidecar.metrics.exposition import (
    HistogramValue,
    Sample,
    Sources,
)
from parti_sidecar.rpc.meter import BUCKET_BOUNDS_SECONDS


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
