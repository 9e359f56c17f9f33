"""The host's HTTP pages: probes and metrics. The sidecar exports the counters of entities."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from parti_host.host import Host
from parti_sidecar.http_api.exchange import HttpRequest, HttpResponse, Routes, plain_response

_COUNTERS: Final = {
    "attaches": "Manifests that the host began to serve.",
    "requests": "Requests to the application.",
    "lines": "Turns and shared calls in those requests.",
    "lost_turns": "Turns and shared calls whose connection ended before their answer.",
    "timed_out_turns": "Turns that the application did not answer in time.",
}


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
    rows = [("app_up", "gauge", "1 while the application answers.", int(is_up))]
    rows += [(f"{x}_total", "counter", y, getattr(host.counts, x)) for x, y in _COUNTERS.items()]
    return "".join(
        f"# HELP parti_host_{name} {text}\n# TYPE parti_host_{name} {kind}\n"
        f"parti_host_{name} {value}\n"
        for name, kind, text, value in rows
    )
