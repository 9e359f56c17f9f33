"""Answers `/metrics`. A sidecar that nobody scrapes saves the 3 MB of the Prometheus client."""

from __future__ import annotations

import asyncio

from parti_sidecar.http_api.exchange import Handler, HttpRequest, HttpResponse
from parti_sidecar.metrics.exposition import Sources


class Scrapes:
    """The first scrape imports in a thread, so that the loop goes on renewing the lease."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._loading = asyncio.Lock()
        self._handler: Handler | None = None

    async def answer(self, request: HttpRequest) -> HttpResponse:
        async with self._loading:
            if self._handler is None:
                self._handler = await asyncio.to_thread(self._load)
        return await self._handler(request)

    def _load(self) -> Handler:
        """Reads no source: they belong to the loop."""
        from parti_sidecar.metrics import catalog, prometheus  # noqa: PLC0415

        return prometheus.exposition(prometheus.make_registry(catalog.CATALOG, self._sources))
