"""The webhook's HTTPS server. Every operator replica runs it, not only the leader."""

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
# Interval for restoring the webhook's CA bundle, which re-applying the Helm chart may remove.
REFRESH_S: Final = 30.0
RETRY_S: Final = 2.0
REVIEW_BYTES_MAX: Final = 8 << 20  # the API server accepts objects of up to 3 MiB
_SHUTDOWN_S: Final = 1.0

_log = logging.getLogger(__name__)


class Webhook:
    """Serves admission requests and refreshes the certificate. Use it from one event loop."""

    def __init__(self, cache: Cache, certificate: WebhookCertificate) -> None:
        self._cache = cache
        self._certificate = certificate
        self._failure = ""

    @property
    def failure(self) -> str:
        """The reason why the webhook cannot serve, or "" if it can."""
        if self._certificate.shown:
            return ""
        return f"the webhook has no certificate: {self._failure or 'not issued yet'}"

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
                event(_log, "webhook refresh failed", level=logging.WARNING, reason=str(error))
            self._failure = str(error)
        else:
            self._failure = ""

    async def _answer(self, request: web.Request) -> web.Response:
        try:
            answer = review(self._cache, (await request.json())["request"])
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            return web.Response(status=400, text=f"invalid AdmissionReview for a pod: {error!r}\n")
        return web.json_response(answer)
