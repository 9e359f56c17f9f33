"""The host's HTTP pages: probes and metrics. The sidecar exports the counters of entities."""

import dataclasses
from http import HTTPStatus
from typing import Final

from parti_host.host import Host
from parti_server.http.exchange import HttpRequest, HttpResponse, Routes, plain_response

# The name, kind and meaning of each metric. A counter is the field of `HostCounts` with its name.
METRICS: Final = (
    ("parti_host_app_up", "gauge", "1 while the application answers."),
    ("parti_host_attaches_total", "counter", "Manifests that the host began to serve."),
    ("parti_host_requests_total", "counter", "Requests to the application."),
    ("parti_host_lines_total", "counter", "Turns and shared calls in those requests."),
    (
        "parti_host_lost_turns_total",
        "counter",
        "Turns and shared calls whose connection ended before their answer.",
    ),
    (
        "parti_host_timed_out_turns_total",
        "counter",
        "Turns that the application did not answer in time.",
    ),
)


def routes(host: Host) -> Routes:
    """Return the routes. `/healthz` does not depend on the application, which starts later."""

    async def health(_request: HttpRequest) -> HttpResponse:
        return plain_response(HTTPStatus.OK)

    async def readiness(_request: HttpRequest) -> HttpResponse:
        return plain_response(HTTPStatus.OK if host.is_ready else HTTPStatus.SERVICE_UNAVAILABLE)

    async def metrics(_request: HttpRequest) -> HttpResponse:
        return HttpResponse(HTTPStatus.OK, _exposition(host).encode(), "text/plain; version=0.0.4")

    return {
        "/healthz": {"GET": health},
        "/readyz": {"GET": readiness},
        "/metrics": {"GET": metrics},
    }


def _exposition(host: Host) -> str:
    """Return the metrics in Prometheus' text format, without its client library to save memory."""
    is_up = host.application is not None and host.application.is_up
    values = {f"parti_host_{x}_total": y for x, y in dataclasses.asdict(host.counts).items()}
    values["parti_host_app_up"] = int(is_up)
    return "".join(
        f"# HELP {name} {text}\n# TYPE {name} {kind}\n{name} {values[name]}\n"
        for name, kind, text in METRICS
    )
