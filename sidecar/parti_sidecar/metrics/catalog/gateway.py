"""Metrics of the gateway. They have no samples in a sidecar without one."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from parti_sidecar.metrics.catalog.rows import Read, by_pair, counter, from_zero, gauge, histogram
from parti_sidecar.metrics.exposition import HistogramValue, Sample
from parti_sidecar.metrics.meters import GatewayMeter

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


def _of(read: Callable[[GatewayMeter], Iterable[Sample]]) -> Read:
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
        _of(_requests),
        "route",
        "outcome",
    ),
    counter(
        "parti_gateway_responses_total",
        "Responses to the clients of this gateway, from the server or the gateway itself. The code "
        "is the HTTP status, or the name of the gRPC status.",
        _of(_responses),
        "route",
        "code",
    ),
    histogram(
        "parti_gateway_response_seconds",
        "Time from a routed request's head to the beginning of its response, including the wait "
        "for an owner.",
        _of(_waits),
        "route",
    ),
    gauge(
        "parti_gateway_connections",
        "Open connections of clients (http, websocket, grpc), and the requests and calls that are "
        "open at the local server (server).",
        _of(lambda meter: from_zero(("http", "websocket", "grpc", "server"), meter.connections)),
        "kind",
    ),
    gauge(
        "parti_gateway_waiting",
        "Requests that wait at this gateway for an owner.",
        _of(lambda meter: [((), meter.waiting)]),
    ),
    counter(
        "parti_gateway_bytes_total",
        "Bytes from (in) and to (out) the clients of this gateway.",
        _of(lambda meter: from_zero(("in", "out"), meter.bytes)),
        "direction",
    ),
    counter(
        "parti_gateway_cut_total",
        "Connections to clients or to the server that this gateway has reset; upstream: the "
        "client's, because the owner has reset the stream or was lost.",
        _of(lambda meter: from_zero(CUT_REASONS, meter.cuts)),
        "reason",
    ),
    counter(
        "parti_gateway_log_lines_dropped_total",
        "Lines of the access log that were dropped, because standard error was not read in time.",
        _of(lambda meter: [((), meter.log_lines_dropped)]),
    ),
    counter(
        "parti_gateway_restarts_total",
        "Times that the gateway process exited or hung, and was replaced.",
        _of(lambda meter: [((), meter.restarts)]),
    ),
)
