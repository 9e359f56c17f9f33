"""Links with mutual TLS, under the sidecar's modes, roles and renewals. Runs in the gateway."""

import asyncio
import socket

from parti_common.net.credentials import Role, ends_trust, needs_redial
from parti_common.streams.sockets import Make, dial
from parti_gateway.links.network import CONNECT_S, Network
from parti_sidecar.tls.listener import TlsListener
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import ListenerStats

GRACE_PERIOD_S = 60.0  # time for origins to leave links that new TLS settings reject


class TlsNetwork(Network):
    """Accepts only members, and follows the changes of `tls_dir`. The caller runs `tls.run`."""

    def __init__(self, tls: Tls) -> None:
        super().__init__()
        self._tls = tls
        self._dialled_with = tls.dials
        self._listener: TlsListener | None = None
        tls.watchers.append(self._changed)

    async def listen(self, listening: socket.socket, make: Make) -> None:
        self._listener = TlsListener(
            listening, self._tls, ListenerStats(), lambda _caller: make(), Role.MEMBER
        )

    async def dial(self, host: str, port: int, make: Make) -> None:
        credentials = self._tls.dials
        if credentials is None:
            await super().dial(host, port, make)
            return
        context, name = credentials.client, credentials.cluster
        await dial(host, port, make, context=context, name=name, connect_s=CONNECT_S)

    async def close(self) -> None:
        if self._listener is not None:
            await self._listener.stop()

    def _changed(self) -> None:
        old, new = self._dialled_with, self._tls.dials
        self._dialled_with = new
        if needs_redial(old, new):
            self.on_renewal(ends_trust(old, new))
        if self._listener is not None:
            reject = self._listener.connections.close_rejected
            asyncio.get_running_loop().call_later(GRACE_PERIOD_S, reject, self._tls)
