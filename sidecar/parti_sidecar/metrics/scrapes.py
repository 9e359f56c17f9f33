"""Serves `/metrics`, importing the Prometheus client (3 MB) only at the first scrape."""

import asyncio

from parti_server.http.exchange import Handler, HttpRequest, HttpResponse
from parti_sidecar.metrics.exposition import Sources


class Scrapes:
    """Answers scrapes. The import runs in a thread, so that the loop keeps renewing the lease."""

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
        """Build the handler. Runs in a thread, so it must not read the sources."""
        from parti_sidecar.metrics import catalog, prometheus  # noqa: PLC0415

        return prometheus.exposition(prometheus.make_registry(catalog.CATALOG, self._sources))
