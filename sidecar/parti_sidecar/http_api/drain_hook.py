"""`GET /wait-for-drain`: the preStop hook for an application that exits on SIGTERM.

Kubernetes runs the hooks of all containers concurrently, and signals each container when its own
hook returns. This one returns when the sidecar's hook has handed the partitions over. The kubelet
calls it from outside the pod, so it is open to all clients: it changes nothing, and the number of
waiting requests is limited.

With `?pause=true`, the response also waits until Services have stopped sending to the pod.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from http import HTTPStatus
from typing import Any, Protocol

from parti_sidecar.http_api.exchange import (
    Direct,
    HttpRequest,
    MixedRoutes,
    Respond,
    json_response,
    plain_response,
)

# How long to wait for a drain to begin; none does if only the application's container restarts. The
# sidecar's hook must start Python first, which takes seconds under a low CPU limit.
BEGIN_S = 5.0
PAUSE_S = 5.0  # time for proxies and load balancers to learn that the pod is terminating
WAITING_MAX = 16


class Draining(Protocol):
    """The membership operations that the hook awaits."""

    async def drain_begun(self) -> None: ...
    async def hand_over_partitions(self) -> None: ...


class DrainHook:
    """Serves `/wait-for-drain`. It responds within `drain_ms` or the pause, as the kubelet never
    cancels a hook.
    """

    def __init__(
        self, member: Draining, drain_ms: int, spawn: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        self.routes: MixedRoutes = {"/wait-for-drain": {"GET": Direct(self._take)}}
        self._member = member
        self._drain_s = drain_ms / 1000
        self._spawn = spawn
        self._waiting = 0

    def _take(self, request: HttpRequest, respond: Respond) -> None:
        if self._waiting >= WAITING_MAX:
            respond(plain_response(HTTPStatus.TOO_MANY_REQUESTS))
            return
        self._waiting += 1
        pauses = "pause=true" in request.query.split("&")
        self._spawn(self._answer(respond, PAUSE_S if pauses else 0.0))

    async def _answer(self, respond: Respond, pause_s: float) -> None:
        state = "not begun"
        loop = asyncio.get_running_loop()
        earliest_s = loop.time() + pause_s
        try:
            async with asyncio.timeout(self._drain_s):
                async with asyncio.timeout(BEGIN_S):
                    await self._member.drain_begun()
                state = "running"
                # The handover is already running, so this call only waits for its end.
                await self._member.hand_over_partitions()
                state = "ended"
        except TimeoutError:
            pass
        await asyncio.sleep(earliest_s - loop.time())
        self._waiting -= 1
        respond(json_response(HTTPStatus.OK, {"drain": state}))
