"""The sidecar's pages: probes for Kubernetes, metrics for Prometheus, a page for browsers.

- `/startupz`: the process has started and listens; gates the other two.
- `/healthz`: the event loop turns and nothing has failed; restarting helps if it does not answer.
- `/readyz`: traffic may come: the member is in a cluster, its table is current, it does not drain.

A probe answers 200 or 503 with JSON; `reasons` says what is missing. Everything is read from one
view that the driver gives; nothing here changes anything. What the page loads is in `live`.
"""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Protocol

import msgspec

from parti_sidecar.http_api.exchange import (
    Handler,
    HttpRequest,
    HttpResponse,
    Routes,
    json_response,
)
from parti_sidecar.http_api.live.cluster_page import ClusterPage, MemberRow
from parti_sidecar.http_api.live.markup import document
from parti_sidecar.http_api.local_callers import why_stranger

__all__ = ["ClusterPage", "MemberRow", "SidecarView", "sidecar_routes"]

# No inline script runs, and no other site can put the controls into a frame under the mouse.
_POLICY = (
    "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HTML_HEADERS = (("content-security-policy", _POLICY), ("x-content-type-options", "nosniff"))


class SidecarView(Protocol):
    """What the pages read of the running sidecar. Empty tuples mean: nothing is missing."""

    def start_missing(self) -> tuple[str, ...]: ...

    def health_missing(self) -> tuple[str, ...]: ...

    def ready_missing(self) -> tuple[str, ...]: ...

    def cluster_page(self) -> ClusterPage: ...


def sidecar_routes(view: SidecarView, exposition: Handler, *, guarded: bool = False) -> Routes:
    """All pages; `exposition` gives the metrics.

    `guarded`: names and addresses of members are for this machine alone.
    """
    return {
        "/": {"GET": _for_neighbours(_page(view)) if guarded else _page(view)},
        "/startupz": {"GET": _probe(view.start_missing)},
        "/healthz": {"GET": _probe(view.health_missing)},
        "/readyz": {"GET": _probe(view.ready_missing)},
        "/metrics": {"GET": exposition},
    }


def _probe(missing: Callable[[], tuple[str, ...]]) -> Handler:
    async def answer(_request: HttpRequest) -> HttpResponse:
        reasons = missing()
        status = HTTPStatus.SERVICE_UNAVAILABLE if reasons else HTTPStatus.OK
        return json_response(status, {"ok": not reasons, "reasons": reasons})

    return answer


def _for_neighbours(page: Handler) -> Handler:
    async def answer(request: HttpRequest) -> HttpResponse:
        headers = dict(request.headers)
        if headers.get("sec-fetch-dest") == "document":  # a link, as from another member's page
            headers.pop("sec-fetch-site", None)
        why = why_stranger(msgspec.structs.replace(request, headers=headers))
        return (
            HttpResponse(HTTPStatus.FORBIDDEN, f"{why}\n".encode()) if why else await page(request)
        )

    return answer


def _page(view: SidecarView) -> Handler:
    async def answer(_request: HttpRequest) -> HttpResponse:
        html = document(view.cluster_page())
        return HttpResponse(HTTPStatus.OK, html.encode(), "text/html; charset=utf-8", _HTML_HEADERS)

    return answer
