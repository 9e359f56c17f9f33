"""Routes for Kubernetes probes, Prometheus metrics and the live page.

- `/startupz`: the process has started and is listening; gates the other two probes.
- `/healthz`: the event loop is running and no task has failed; otherwise a restart helps.
- `/readyz`: the member is in a cluster, its table is current, and it is not draining.
- `/handlerz`: the application's handlers do not hang; only a user's own liveness probe asks.
  With `?frozen=true`, the worker is not frozen either. Older sidecars ignore the query, whereas a
  new path would fail there.

A probe answers 200 or 503 with JSON, in which `reasons` lists the unmet conditions. All routes only
read the driver's view. The page's assets and events are in `live`.
"""

from collections.abc import Callable
from http import HTTPStatus
from typing import Protocol
from urllib.parse import parse_qsl

import msgspec

from parti_server.http.exchange import (
    Handler,
    HttpRequest,
    HttpResponse,
    Routes,
    json_response,
)
from parti_server.http.local_callers import why_not_local
from parti_server.http.queries import flag
from parti_sidecar.http_api.live.cluster_page import ClusterPage, MemberRow
from parti_sidecar.http_api.live.markup import document
from parti_sidecar.http_api.openapi import describe_api

__all__ = ["ClusterPage", "MemberRow", "SidecarView", "sidecar_routes"]

# Forbid inline scripts, and framing by other sites (clickjacking).
_POLICY = (
    "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HTML_HEADERS = (("content-security-policy", _POLICY), ("x-content-type-options", "nosniff"))


class SidecarView(Protocol):
    """The sidecar state that the pages read. Each `why_*` method lists reasons, or none."""

    def why_not_started(self) -> tuple[str, ...]: ...

    def why_unhealthy(self) -> tuple[str, ...]: ...

    def why_not_ready(self) -> tuple[str, ...]: ...

    def why_stuck(self) -> tuple[str, ...]: ...

    def frozen_worker(self) -> tuple[str, ...]: ...

    def cluster_page(self) -> ClusterPage: ...


def sidecar_routes(
    view: SidecarView,
    exposition: Handler,
    *,
    guarded: bool = False,
    why_else_not_ready: Callable[[], tuple[str, ...]] = tuple,
    database_problem: Callable[[], str] = str,
) -> Routes:
    """Return the routes for probes, the page and metrics, which `exposition` renders.

    With `guarded`, only local clients get the page, as it shows member names and addresses.
    `why_else_not_ready` lists unmet conditions for readiness that the view does not know. During a
    `database_problem`, entities' turns wait for their commits, which no restart would end.
    """
    return {
        "/": {"GET": _local_only(_page(view)) if guarded else _page(view)},
        "/startupz": {"GET": _probe(view.why_not_started)},
        "/healthz": {"GET": _probe(view.why_unhealthy)},
        "/readyz": {"GET": _probe(lambda: view.why_not_ready() + why_else_not_ready())},
        "/handlerz": {"GET": _handlers_probe(view, database_problem)},
        "/metrics": {"GET": exposition},
        "/openapi.json": {"GET": describe_api},
    }


def _probe(missing: Callable[[], tuple[str, ...]]) -> Handler:
    async def answer(_request: HttpRequest) -> HttpResponse:
        return _probe_response(missing())

    return answer


def _handlers_probe(view: SidecarView, database_problem: Callable[[], str]) -> Handler:
    async def answer(request: HttpRequest) -> HttpResponse:
        query = dict(parse_qsl(request.query, keep_blank_values=True))  # it accepts any query
        frozen = view.frozen_worker() if flag(query, "frozen") else ()
        return _probe_response(frozen or (() if database_problem() else view.why_stuck()))

    return answer


def _probe_response(reasons: tuple[str, ...]) -> HttpResponse:
    status = HTTPStatus.SERVICE_UNAVAILABLE if reasons else HTTPStatus.OK
    return json_response(status, {"ok": not reasons, "reasons": reasons})


def _local_only(page: Handler) -> Handler:
    async def answer(request: HttpRequest) -> HttpResponse:
        headers = dict(request.headers)
        if headers.get("sec-fetch-dest") == "document":  # allow following a link from another page
            headers.pop("sec-fetch-site", None)
        why = why_not_local(msgspec.structs.replace(request, headers=headers))
        return (
            HttpResponse(HTTPStatus.FORBIDDEN, f"{why}\n".encode()) if why else await page(request)
        )

    return answer


def _page(view: SidecarView) -> Handler:
    async def answer(_request: HttpRequest) -> HttpResponse:
        html = document(view.cluster_page())
        return HttpResponse(HTTPStatus.OK, html.encode(), "text/html; charset=utf-8", _HTML_HEADERS)

    return answer
