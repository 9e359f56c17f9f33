"""Ends the service of clients when this member stops.

A load balancer still sends requests for a moment after a pod has begun to stop. So the gateway
keeps answering, with `Connection: close`, until requests stop arriving or `finish_ms` has passed.
gRPC clients get GOAWAY instead. Requests that are running then may continue until the deadline of
the member's drain.
"""

import logging
from collections.abc import Callable
from typing import Final

from parti_common.logs import event
from parti_gateway.origin.client import Clients

QUIET_MS: Final = 1_000

_log = logging.getLogger(__name__)


class Leaving:
    """Decides when a stopping gateway closes its listener, and when it has finished."""

    def __init__(self, clients: Clients, stop_listening: Callable[[], None]) -> None:
        self._clients = clients
        self._stop_listening = stop_listening
        self._requests_seen = 0
        self._quiet_at_ms = 0
        self._listens_until_ms = self._until_ms = 0
        self._is_listening = True
        self._is_overdue = False

    def begin(self, now_ms: int, until_ms: int) -> None:
        """Send Close 1012 to all WebSockets, and start the deadline."""
        self._clients.is_leaving, self._clients.keeps_alive = True, False
        self._until_ms = until_ms
        self._listens_until_ms = min(now_ms + self._clients.context.settings.finish_ms, until_ms)
        for client in list(self._clients.open):
            client.go_away()
        self._clients.grpc.is_leaving = True
        self._clients.grpc.go_away()

    def tick(self, now_ms: int) -> bool:
        """Advance the shutdown, if it has begun; return whether no client is left."""
        clients = self._clients
        begun = clients.requests_begun + clients.grpc.calls_begun
        if begun != self._requests_seen:
            self._requests_seen, self._quiet_at_ms = begun, now_ms + QUIET_MS
        if not clients.is_leaving or now_ms < min(self._quiet_at_ms, self._listens_until_ms):
            return False
        if self._is_listening:
            self._is_listening = False
            self._stop_listening()
            return False  # connections that were just accepted get one tick to send their request
        for client in list(clients.open):
            is_idle = client.exchange is None and client not in clients.heads.due
            if is_idle and not client.unsent_bytes():
                client.close()
            elif self._is_overdue:
                client.cut("stopping")
        if now_ms >= self._until_ms:
            self._end_requests()
        else:
            clients.grpc.go_away()
        return not clients.open and not clients.grpc.open

    def _end_requests(self) -> None:
        """Fail the remaining requests. Their connections close with the next tick."""
        clients, self._is_overdue = self._clients, True
        running = [client.exchange for client in clients.open if client.exchange is not None]
        if count := len(running) + clients.grpc.calls:
            what = "ending requests that outlast the drain"
            event(_log, what, level=logging.WARNING, requests=count)
        for exchange in running:
            exchange.stop()
        clients.grpc.end_calls()
