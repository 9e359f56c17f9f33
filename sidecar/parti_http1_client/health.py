"""Checks whether the application listens and is healthy."""

import asyncio
import logging
from typing import Final

from parti_common.logs import event
from parti_http1_client.connection import Response, fetch
from parti_http1_client.dialling import Endpoint

FAILURES_MAX: Final = 3  # consecutive failed checks, after which the application counts as lost
POLL_S: Final = 0.1
REPROBE_S: Final = 0.5  # A server that responds is probed less often, because it logs every probe.

_log = logging.getLogger(__name__)


class HealthCheck:
    """With a `path`, a GET of it must succeed. Without one, reaching the server is enough.

    `url` names the server in the log. `readiness_path` replaces a missing `path`; for it a redirect
    passes too, as it does for the kubelet.
    """

    def __init__(
        self, endpoint: Endpoint, path: str, timeout_s: float, url: str, readiness_path: str = ""
    ) -> None:
        self.path = path or readiness_path
        self._passing = (2,) if path else (2, 3)  # classes of status codes
        self._endpoint = endpoint
        self._timeout_s = timeout_s
        self._url = url
        self._logged_cause: tuple[int, str] | None = None

    async def probe(self, *, asks: bool = False) -> Response:
        """Connect, and request the path. Without a path, `asks` sends `OPTIONS *`.

        That request needs no route. It detects a frozen process, which still accepts connections.
        """
        line = f"GET {self.path}" if self.path else "OPTIONS *"
        head = f"{line} HTTP/1.1\r\nHost: {self._endpoint.authority}\r\nConnection: close\r\n\r\n"
        request = head.encode() if self.path or asks else b""
        return await fetch(self._endpoint, request, self._timeout_s)

    def passes(self, response: Response) -> bool:
        """Return whether the response to a probe shows a healthy application."""
        return response.status // 100 in self._passing if self.path else response.error is None

    async def poll(self, *, asks: bool = False) -> bool:
        """Return whether one probe passes; if not, log a new cause and pause first."""
        response = await self.probe(asks=asks)
        if self.passes(response):
            self._logged_cause = None
            return True
        cause = response.status, response.failure  # not the body, which may change every time
        if cause != self._logged_cause:
            self._logged_cause = cause
            event(_log, "waiting for the application", worker=self._url, why=response.text)
        await asyncio.sleep(REPROBE_S if response.status else POLL_S)
        return False
