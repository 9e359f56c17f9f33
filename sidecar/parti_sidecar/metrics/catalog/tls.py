"""Metrics of TLS certificates and refused connections."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from parti_sidecar.metrics.exposition import MetricDefinition, MetricKind, Readings, Sample, Value
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import REFUSALS


def _of(read: Callable[[Tls], Value]) -> Callable[[Readings], Iterable[Sample]]:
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
        _of(lambda tls: tls.credentials.expires_unix_s),
    ),
    MetricDefinition(
        "parti_tls_files_refused",
        MetricKind.GAUGE,
        "1 while the newest files of tls_dir are unusable and older ones serve; the log says why.",
        _of(lambda tls: int(bool(tls.complaint))),
    ),
    MetricDefinition(
        "parti_tls_reloads_total",
        MetricKind.COUNTER,
        "Reloads of tls_dir.",
        _of(lambda tls: tls.reloads),
    ),
    MetricDefinition(
        "parti_tls_reloads_failed_total",
        MetricKind.COUNTER,
        "Failed reloads of tls_dir.",
        _of(lambda tls: tls.reloads_failed),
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
