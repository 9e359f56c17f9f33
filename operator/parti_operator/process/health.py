"""Serve /healthz, /readyz and /metrics for the kubelet and Prometheus.

A replica is live while no pass is stuck, all watches run, and the last resync is recent (counted
from startup at first, which allows for a slow start). It is ready when its cache is filled and no
other operator installation manages its clusters. A standby replica is as ready as the leader.
"""

from collections.abc import Callable
from dataclasses import dataclass

from aiohttp import web

from parti_common.net.listening_sockets import listening_socket

PASS_MS_MAX = 240_000
RESYNCS_MISSED_MAX = 3
LISTED_MAX = 5
_SHUTDOWN_S = 1.0
_METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8"


@dataclass(frozen=True, slots=True)
class Vitals:
    """The inputs of the health checks, collected for each probe."""

    longest_pass_ms: int
    since_resync_ms: int  # time since the last full listing, or since startup before the first
    resync_ms: int
    dead_watches: int
    cache_filled: bool
    left_to_others: tuple[str, ...] = ()  # clusters that another operator manages
    webhook_failure: str = ""


def readiness_failures(vitals: Vitals) -> list[str]:
    """Return the reasons why this replica is not ready; [] if it is."""
    if not vitals.cache_filled:
        return ["the cache is not filled yet"]
    if vitals.webhook_failure:
        return [vitals.webhook_failure]
    left = vitals.left_to_others
    if not left:
        return []
    listed = ", ".join([*left[:LISTED_MAX], *(["..."] if len(left) > LISTED_MAX else ())])
    return [f"another operator manages {len(left)} clusters: {listed}"]


def liveness_failures(vitals: Vitals) -> list[str]:
    """Return the reasons why this process should be restarted; [] if it is healthy."""
    found = []
    if vitals.longest_pass_ms > PASS_MS_MAX:
        found.append(f"a pass has been running for {vitals.longest_pass_ms} ms")
    if vitals.since_resync_ms > vitals.resync_ms * RESYNCS_MISSED_MAX:
        found.append(f"no resync has succeeded for {vitals.since_resync_ms} ms")
    if vitals.dead_watches:
        found.append(f"{vitals.dead_watches} watches have stopped")
    return found


class HealthServer:
    """The HTTP server for the health probes and the metrics."""

    def __init__(self, vitals: Callable[[], Vitals], metrics: Callable[[], bytes]) -> None:
        self._vitals = vitals
        self._metrics = metrics
        self._runner: web.AppRunner | None = None

    async def start(self, host: str, port: int) -> int:
        """Start listening and return the bound port. Raises OSError if the address is in use."""
        app = web.Application()
        app.router.add_get("/healthz", self._healthz)
        app.router.add_get("/readyz", self._readyz)
        app.router.add_get("/metrics", self._serve_metrics)
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=_SHUTDOWN_S)
        await self._runner.setup()
        await web.SockSite(self._runner, listening_socket(host, port)).start()
        bound: int = self._runner.addresses[0][1]
        return bound

    async def stop(self) -> None:
        if self._runner is not None:
            await self._runner.cleanup()

    async def _healthz(self, _: web.Request) -> web.Response:
        return _page(liveness_failures(self._vitals()))

    async def _readyz(self, _: web.Request) -> web.Response:
        return _page(readiness_failures(self._vitals()))

    async def _serve_metrics(self, _: web.Request) -> web.Response:
        return web.Response(body=self._metrics(), headers={"Content-Type": _METRICS_TYPE})


def _page(found: list[str]) -> web.Response:
    return web.Response(status=503 if found else 200, text="\n".join(found or ["ok"]) + "\n")
