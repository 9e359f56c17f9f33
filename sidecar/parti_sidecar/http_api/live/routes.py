"""Routes below `/live/`: style sheet, script, server-sent events, lookups and commands.

The events contain application keys, so they are served only to local clients. Traffic is measured
only while the page has viewers.
"""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from parti_common.clocks import wall_clock_unix_ms
from parti_proto import admin_pb2
from parti_server.http.events import opening
from parti_server.http.exchange import Handler, HttpRequest, HttpResponse, Pieces, Routes
from parti_server.http.local_callers import why_not_local
from parti_shard.errors import PartiError
from parti_sidecar.app_api.table_messages import table_of
from parti_sidecar.http_api.live.cluster_page import ClusterPage
from parti_sidecar.http_api.live.controls import Controls
from parti_sidecar.http_api.live.lookup import Lookup
from parti_sidecar.http_api.live.markup import asset, parts
from parti_sidecar.http_api.live.moves import LastMoves
from parti_sidecar.http_api.live.partition_map import partition_map
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.traffic.survey import Survey

EVERY_S: Final = 1.0
VIEWERS_MAX: Final = 16
_SCRIPTS: Final = ("page.js", "entities.js", "escapes.js", "lookup.js", "map.js", "shared.js")
_COMPACT: Final = (",", ":")


class LivePage:
    """Serves the live page's routes. One event per second is built and shared by all viewers."""

    def __init__(
        self,
        sidecar: RunningSidecar,
        page: Callable[[], ClusterPage],
        survey: Survey,
        *,
        controls: bool,
    ) -> None:
        self._sidecar = sidecar
        self._page = page
        self._survey = survey
        self._controls = Controls(sidecar, enabled=controls)
        self._lookup = Lookup(sidecar)
        self._moves = LastMoves()
        self._building = asyncio.Lock()
        self._event = b""
        self._due_s = 0.0
        self._viewers = 0

    @property
    def routes(self) -> Routes:
        return {
            "/live/page.css": {"GET": _file("page.css", "text/css")},
            **{f"/live/{name}": {"GET": _file(name, "text/javascript")} for name in _SCRIPTS},
            "/live/events": {"GET": self._watch},
            "/live/lookup": {"POST": self._lookup.answer},
            "/live/order": {"POST": self._controls.answer},
        }

    async def _watch(self, request: HttpRequest) -> HttpResponse | Pieces:
        why = why_not_local(request)
        if why:
            return HttpResponse(HTTPStatus.FORBIDDEN, f"{why}\n".encode())
        if self._viewers >= VIEWERS_MAX:
            text = f"too many viewers: the limit is {VIEWERS_MAX}\n"
            return HttpResponse(HTTPStatus.SERVICE_UNAVAILABLE, text.encode())
        return self._events()

    async def _events(self) -> Pieces:
        yield opening()
        yield b"retry: 1000\n\n"
        loop, sent = asyncio.get_running_loop(), None
        self._viewers += 1
        try:
            # Check the viewer limit again: several viewers may be admitted in one loop iteration.
            while self._viewers <= VIEWERS_MAX:
                async with self._building:
                    now_s = loop.time()
                    if self._event is sent or now_s >= self._due_s:
                        self._event, self._due_s = await self._new_event(), now_s + EVERY_S
                    sent = self._event
                yield sent
                await asyncio.sleep(self._due_s - loop.time())
        finally:
            self._viewers -= 1

    async def _new_event(self) -> bytes:
        traffic, moves, cells, epochs = admin_pb2.GetTrafficReply(), [], None, 0
        with suppress(PartiError):  # not in a cluster yet; the page shows that
            traffic = await self._survey.cluster()
            moves = await self._moves.of(table_of(self._sidecar))
            cells = partition_map(table_of(self._sidecar), traffic)
            epochs = sum(table_of(self._sidecar).epoch)
        total = traffic.total
        rates = {"sent": total.sent_per_s, "failed": sum(total.failed_per_s.values())}
        data = {
            "parts": parts(self._page(), traffic, moves, wall_clock_unix_ms()),
            "rates": rates if total.measured_ms else None,
            "map": cells,
            "epochs": epochs,  # changes whenever another worker gets a partition
            "controls": self._controls.enabled,
        }
        return f"data: {json.dumps(data, separators=_COMPACT)}\n\n".encode()


def _file(name: str, kind: str) -> Handler:
    async def answer(_request: HttpRequest) -> HttpResponse:
        return HttpResponse(HTTPStatus.OK, asset(name).encode(), f"{kind}; charset=utf-8")

    return answer
