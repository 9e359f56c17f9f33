"""`GET /wait-for-drain`: the preStop hook for an application that exits on SIGTERM.

Kubernetes runs the hooks of all containers concurrently, and signals each container when its own
hook returns. This one returns when the partitions are handed over. The kubelet calls it from
outside the pod, so it is open to all clients, and the number of waiting requests is limited.

With `?begin=TOKEN`, the request itself begins the handover, so the stop does not depend on the
sidecar's hook, which has to start a process. That needs `drain_token` or a caller on this machine.
With `drain_source`, the token counts only from the pod's own node (see `kubelet_addresses`).
The kubelet also runs the hook before it restarts a single container, so the member takes partitions
again unless the sidecar is told to stop within `RESUME_S` after the response.

With `?pause=true`, the response also waits until Services have stopped sending to the pod.
"""

import asyncio
import hmac
import logging
from collections.abc import Callable, Coroutine
from http import HTTPStatus
from typing import Any, Protocol
from urllib.parse import parse_qsl

from parti_common.logs import event
from parti_server.http.exchange import (
    Direct,
    HttpRequest,
    MixedRoutes,
    Respond,
    json_response,
    plain_response,
)
from parti_server.http.local_callers import why_not_local
from parti_sidecar.http_api.kubelet_addresses import address_of, kubelet_addresses

# How long a request without `begin` waits for a drain to begin; none does if only the application's
# container restarts.
BEGIN_S = 5.0
PAUSE_S = 5.0  # time for proxies and load balancers to learn that the pod is terminating
RESUME_S = 30.0  # time for the server to stop listening after its SIGTERM
WAITING_MAX = 16
# Istio relays the kubelet's hooks from these addresses, but other clients' requests too. So they
# begin no handover; the sidecar's own hook does, and nothing needs to be corrected.
_ISTIO_SOURCES = frozenset(map(address_of, ("127.0.0.6", "::6")))

_log = logging.getLogger(__name__)


class Draining(Protocol):
    """The membership operations that the hook uses."""

    def begin_drain(self) -> None: ...
    def cancel_drain(self) -> None: ...
    async def drain_begun(self) -> None: ...
    async def drain_ended(self) -> None: ...


class DrainHook:
    """Serves `/wait-for-drain`. It responds within `drain_ms` or the pause, as the kubelet never
    cancels a hook.
    """

    def __init__(
        self,
        member: Draining,
        drain_ms: int,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        token: str = "",
        source: str = "",
    ) -> None:
        self.routes: MixedRoutes = {"/wait-for-drain": {"GET": Direct(self._take)}}
        self._member = member
        self._drain_s = drain_ms / 1000
        self._spawn = spawn
        self._token = token.encode()
        self._sources = kubelet_addresses(source) if source else None
        self._is_source_logged = False
        self._waiting = {False: 0, True: 0}  # by whether the request begins the drain
        self._resuming: asyncio.TimerHandle | None = None

    def _take(self, request: HttpRequest, respond: Respond) -> None:
        query = dict(parse_qsl(request.query))
        begins = "begin" in query and self._may_begin(request, query["begin"])
        # Counted separately, so that other clients cannot use up the places of the kubelet.
        if self._waiting[begins] >= WAITING_MAX:
            respond(plain_response(HTTPStatus.TOO_MANY_REQUESTS))
            return
        self._waiting[begins] += 1
        if begins:
            self._cancel_resuming()
            self._member.begin_drain()
        self._spawn(self._answer(respond, pauses=query.get("pause") == "true", begins=begins))

    def _may_begin(self, request: HttpRequest, token: str) -> bool:
        has_token = bool(self._token) and hmac.compare_digest(token.encode(), self._token)
        return not why_not_local(request) or (has_token and self._is_allowed(request.peer))

    def _is_allowed(self, peer: str) -> bool:
        if self._sources is None or address_of(peer) in self._sources:
            return True
        if not self._is_source_logged and address_of(peer) not in _ISTIO_SOURCES:
            self._is_source_logged = True
            text = "a stop hook does not begin the handover: its caller is not in drain_source"
            event(_log, text, level=logging.WARNING, caller=peer)
        return False

    async def _answer(self, respond: Respond, *, pauses: bool, begins: bool) -> None:
        loop = asyncio.get_running_loop()
        earliest_s = loop.time() + (PAUSE_S if pauses else 0.0)
        state = await self._wait()
        if state != "ended":
            text = "a stop hook returns before the handover has ended"
            event(_log, text, level=logging.WARNING, drain=state)
        await asyncio.sleep(earliest_s - loop.time())
        self._waiting[begins] -= 1
        if begins and not self._waiting[True]:
            self._resuming = loop.call_later(RESUME_S, self._member.cancel_drain)
        respond(json_response(HTTPStatus.OK, {"drain": state}))

    async def _wait(self) -> str:
        """Wait for the end of the drain, and return the state that it has reached."""
        state = "not begun"
        try:
            async with asyncio.timeout(self._drain_s):
                async with asyncio.timeout(BEGIN_S):
                    await self._member.drain_begun()
                state = "running"
                await self._member.drain_ended()
        except TimeoutError:
            return state
        return "ended"

    def _cancel_resuming(self) -> None:
        if self._resuming is not None:
            self._resuming.cancel()
            self._resuming = None
