"""Turns the gateway's reports into metrics, spans, and figures for the live page."""

from collections.abc import Callable, Iterable
from typing import Final

from parti_common.formats.gateway_routes import Route
from parti_common.formats.trace_context import read_parent
from parti_gateway.control import FinishedSpan, Report
from parti_gateway.limits import RESPONSE_BOUNDS_MS
from parti_proto import admin_pb2
from parti_sidecar.metrics.meters import Meters, SecondsHistogram
from parti_sidecar.tracing.otlp import KIND_CLIENT, Span

_BOUNDS_S: Final = tuple(bound_ms / 1000 for bound_ms in RESPONSE_BOUNDS_MS)


class Reports:
    """Accumulates reports. `traffic` always has the latest figures."""

    def __init__(self, meters: Meters, routes: Iterable[Route]) -> None:
        self.traffic = admin_pb2.GatewayTraffic()
        self.export_span: Callable[[Span], None] | None = None  # None without tracing
        self._meter = meters.gateway
        self._meter.routes = tuple(route.path for route in routes)
        self._meter.waits = {path: SecondsHistogram(_BOUNDS_S) for path in self._meter.routes}
        self._span_counts = meters.spans

    def add(self, report: Report) -> None:
        """Record one report."""
        meter = self._meter
        meter.requests.update(report.requests)
        meter.responses.update(report.responses)
        for route, (*counts, sum_ms) in report.waits.items():
            if (waits := meter.waits.get(route)) is not None:
                waits.buckets = [old + new for old, new in zip(waits.buckets, counts, strict=True)]
                waits.sum_seconds += sum_ms / 1000
        meter.log_lines_dropped += report.log_lines_dropped
        meter.cuts.update(report.cuts)
        meter.bytes.update(report.bytes)
        meter.connections, meter.waiting = report.connections, report.waiting
        meter.failing_links = report.failing_links
        self.traffic.CopyFrom(_traffic_of(report))
        self._span_counts.dropped += report.spans_dropped
        for span in report.spans:
            self._export(span)

    def process_exited(self) -> None:
        """Count a restart, and reset the gauges."""
        self._meter.restarts += 1
        self._meter.connections, self._meter.waiting = {}, 0
        self._meter.failing_links = {}
        self.traffic.Clear()

    def _export(self, span: FinishedSpan) -> None:
        parent = read_parent(span.parent)
        if parent is not None and self.export_span is not None:
            ids = span.name, KIND_CLIENT, parent, span.span_id
            times = span.start_unix_ns, span.end_unix_ns
            self.export_span(Span(*ids, "", span.attributes, *times, span.error))


def _traffic_of(report: Report) -> admin_pb2.GatewayTraffic:
    seconds, requests = max(report.duration_ms, 1) / 1000, report.requests
    return admin_pb2.GatewayTraffic(
        requests_per_s=sum(requests.values()) / seconds,
        failed_per_s=report.errors / seconds,
        http_connections=report.connections["http"] + report.connections.get("grpc", 0),
        websockets=report.connections["websocket"],
        waiting=report.waiting,
        server_connections=report.connections["server"],
    )
