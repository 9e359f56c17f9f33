"""Manages all TLS listeners and gRPC proxies of a sidecar that has certificates."""

import asyncio
import logging
from pathlib import Path
from typing import Final

import grpc.aio

from parti_common.logs import event
from parti_common.net.credentials import Caller, Role
from parti_common.net.grpc_transport import bind_socket
from parti_sidecar.rpc.http2_call import Call
from parti_sidecar.tls.grpc_proxy import GrpcProxy, caller_of_call
from parti_sidecar.tls.listener import UNAUTHENTICATED_MAX, Admit, TlsListener
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats

GRACE_PERIOD_S: Final = 60.0  # time for members to redial after a TLS change

_log = logging.getLogger(__name__)


class TlsListeners:
    """The sidecar's TLS listeners. `directory` holds the proxies' sockets and must be private."""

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
        """The number of plaintext connections at the listeners for members."""
        return sum(
            listener.connections.plain for listener in self._listeners if listener.for_members
        )

    def new_proxy(self, name: str) -> GrpcProxy:
        """Create the proxy for one gRPC server."""
        self._proxies.append(GrpcProxy(self._directory, name, self._callers))
        return self._proxies[-1]

    def caller_of(self, context: grpc.aio.ServicerContext) -> Caller:
        """Return the authenticated caller of a call on either gRPC server."""
        if isinstance(context, Call) and context.caller is not None:
            return context.caller
        return caller_of_call(self._callers, context)

    def open(self, address: str, admit: Admit, min_role: Role) -> str:
        """Start a listener and return its address with the bound port. Raises BindError."""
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
        """Stop all listeners; established connections stay open."""
        if self._changed in self.tls.watchers:
            self.tls.watchers.remove(self._changed)
        for check in self._checks:
            check.cancel()
        await asyncio.gather(*(listener.stop() for listener in self._listeners))
        self._listeners.clear()

    def release(self) -> None:
        """Release the proxies; call it after the gRPC servers have stopped."""
        for proxy in self._proxies:
            proxy.close()
        self._proxies.clear()

    def _changed(self) -> None:
        """After a grace period, close connections that the new TLS settings reject."""
        loop = asyncio.get_running_loop()
        self._checks = [check for check in self._checks if check.when() > loop.time()]
        self._checks.append(loop.call_later(GRACE_PERIOD_S, self._close_rejected))

    def _close_rejected(self) -> None:
        gone = sum(listener.connections.close_rejected(self.tls) for listener in self._listeners)
        if gone:
            self._stats.refused["outdated"] += gone
            text = "closed connections that the new TLS settings reject"
            event(_log, text, level=logging.WARNING, connections=gone)
