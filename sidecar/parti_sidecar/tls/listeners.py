"""All front doors of a sidecar that has certificates."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import Final

import grpc.aio

from parti_common.logs import event
from parti_common.net.credentials import Caller, Role
from parti_common.net.grpc_transport import bind_socket
from parti_sidecar.tls.grpc_proxy import GrpcProxy, caller_of_call
from parti_sidecar.tls.listener import UNAUTHENTICATED_MAX, Admit, TlsListener
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats

GRACE_PERIOD_S: Final = 60.0  # members replace their streams in that time

_log = logging.getLogger(__name__)


class TlsListeners:
    """`directory` is for sockets between this process and itself; nobody else may read it."""

    def __init__(
        self,
        tls: Tls,
        directory: Path,
        stats: ListenerStats,
        unauthenticated_max: int = UNAUTHENTICATED_MAX,
    ) -> None:
        self._unauthenticated_max = unauthenticated_max
        self.tls = tls
        self._directory = directory
        self._stats = stats
        self._listeners: list[TlsListener] = []
        self._proxies: list[GrpcProxy] = []
        self._callers: dict[str, Caller] = {}
        self._checks: list[asyncio.TimerHandle] = []
        tls.watchers.append(self._changed)
        stats.count_plain = lambda: self.plain_members

    @property
    def plain_members(self) -> int:
        """Connections of members, and of whoever says he is one, without TLS."""
        return sum(
            listener.connections.plain for listener in self._listeners if listener.for_members
        )

    def new_proxy(self, name: str) -> GrpcProxy:
        """Make the place where a gRPC server listens."""
        self._proxies.append(GrpcProxy(self._directory, name, self._callers))
        return self._proxies[-1]

    def caller_of(self, context: grpc.aio.ServicerContext) -> Caller:
        """Tell who makes a call."""
        return caller_of_call(self._callers, context)

    def open(self, address: str, admit: Admit, min_role: Role) -> str:
        """Listen; gives the address with the port that was bound. Raises BindError."""
        listening, bound = bind_socket(address)
        self._listeners.append(
            TlsListener(
                listening,
                self.tls,
                self._stats,
                admit,
                min_role,
                unauthenticated_max=self._unauthenticated_max,
            )
        )
        return bound

    async def close(self) -> None:
        """Let nobody in any more."""
        if self._changed in self.tls.watchers:
            self.tls.watchers.remove(self._changed)
        for check in self._checks:
            check.cancel()
        await asyncio.gather(*(listener.stop() for listener in self._listeners))
        self._listeners.clear()

    def release(self) -> None:
        """After the servers have ended."""
        for proxy in self._proxies:
            proxy.close()
        self._proxies.clear()

    def _changed(self) -> None:
        """Who would not get in any more goes, after the time to dial anew."""
        loop = asyncio.get_running_loop()
        self._checks = [check for check in self._checks if check.when() > loop.time()]
        self._checks.append(loop.call_later(GRACE_PERIOD_S, self._close_rejected))

    def _close_rejected(self) -> None:
        gone = sum(listener.connections.close_rejected(self.tls) for listener in self._listeners)
        if gone:
            self._stats.refused["outdated"] += gone
            text = "connections ended that would not be let in any more"
            event(_log, text, level=logging.WARNING, connections=gone)
