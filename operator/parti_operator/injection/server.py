"""The webhook's HTTPS server. Every replica of the operator runs it, elected or not."""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import Final

from aiohttp import web

from parti_common.logs import event
from parti_operator.injection.certificate import WebhookCertificate
from parti_operator.injection.review import review
from parti_operator.kube.api import KubeError
from parti_operator.kube.cache import Cache

PATH: Final = "/inject"
REFRESH_S: Final = 30.0  # a tool that applies the chart anew may have taken the CA out
RETRY_S: Final = 2.0
REVIEW_BYTES_MAX: Final = 8 << 20  # the API server takes objects of 3 MiB
_SHUTDOWN_S: Final = 1.0

_log = logging.getLogger(__name__)


class Webhook:
    """Belongs to one running loop."""

    def __init__(self, cache: Cache, certificate: WebhookCertificate) -> None:
        self._cache = cache
        self._certificate = certificate
        self._failure = ""

    @property
    def failure(self) -> str:
        """Why it cannot answer; empty if it can."""
        if self._certificate.shown:
            return ""
        return f"the webhook has no certificate: {self._failure or 'not yet'}"

    async def run(self, listening: socket.socket) -> None:
        """Serve until cancelled."""
        app = web.Application(client_max_size=REVIEW_BYTES_MAX)
        app.router.add_post(PATH, self._answer)
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=_SHUTDOWN_S)
        with listening:
            await runner.setup()
            try:
                await web.SockSite(runner, listening, ssl_context=self._certificate.context).start()
                while True:
                    await self._refresh()
                    await asyncio.sleep(RETRY_S if self._failure else REFRESH_S)
            finally:
                await runner.cleanup()

    async def _refresh(self) -> None:
        try:
            await self._certificate.refresh()
        except (KubeError, OSError) as error:
            if str(error) != self._failure:
                event(_log, "webhook not refreshed", level=logging.WARNING, reason=str(error))
            self._failure = str(error)
        else:
            self._failure = ""

    async def _answer(self, request: web.Request) -> web.Response:
        try:
            answer = review(self._cache, (await request.json())["request"])
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            return web.Response(status=400, text=f"no AdmissionReview of a pod: {error!r}\n")
        return web.json_response(answer)
