"""Runs a gateway until its control socket closes, which happens when the sidecar exits."""

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import Any, Final

from parti_common.logs import event
from parti_gateway import control, limits
from parti_gateway.access_log import AccessLog
from parti_gateway.context import Context
from parti_gateway.gateway import Gateway
from parti_gateway.links.network import Network
from parti_gateway.packets import PacketReader

_READ_BYTES: Final = 256 << 10
_log = logging.getLogger(__name__)


class ControlSocket:
    """The gateway's end of the control socket.

    It is not a transport, because the owner must be able to read it in the middle of a callback.
    """

    def __init__(self, connected: socket.socket) -> None:
        self.closed = asyncio.Event()
        self.apply: Callable[[control.Order], None] = lambda _order: None
        self._socket = connected
        self._loop = asyncio.get_running_loop()
        self._reader = PacketReader()
        self._unsent = bytearray()
        connected.setblocking(False)

    def read(self) -> None:
        """Apply all orders that have arrived."""
        while not self.closed.is_set():
            try:
                data = self._socket.recv(_READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self.closed.set()
            for payload in self._reader.feed(data):
                self.apply(control.ORDERS.decode(payload))

    def notify(self, notice: control.Notice) -> None:
        """Send a notice. Reports are dropped while the sidecar does not read."""
        if not self._unsent:
            self._loop.add_writer(self._socket, self._write)
        elif isinstance(notice, control.Report) and len(self._unsent) > _READ_BYTES:
            return
        self._unsent += control.encode(notice)

    def _write(self) -> None:
        try:
            del self._unsent[: self._socket.send(self._unsent)]
        except BlockingIOError:
            return
        except OSError:
            self._unsent.clear()
            self.closed.set()
        if not self._unsent:
            self._loop.remove_writer(self._socket)


async def serve(
    settings: control.Settings,
    network: Network,
    now_ms: Callable[[], int],
    sockets: tuple[socket.socket, socket.socket, socket.socket | None],
    clients_max: int,
    access_log: AccessLog | None,
) -> bool:
    """Serve on the control, client and link sockets; return False if a bug has ended it.

    After an unexpected exception the gate's state is unknown, so the process must be replaced.
    """
    loop, channel = asyncio.get_running_loop(), ControlSocket(sockets[0])
    context = Context(settings, now_ms, channel.notify, access_log)
    gateway = Gateway(context, network, channel.read, clients_max)
    channel.apply = gateway.apply
    failures = []

    def on_exception(_loop: asyncio.AbstractEventLoop, details: dict[str, Any]) -> None:
        error = details.get("exception")
        event(_log, "gateway error", level=logging.ERROR, error=error, what=details["message"])
        # asyncio closes a connection whose callback failed; a client must not end the process.
        if error is not None and not isinstance(error, OSError) and "protocol" not in details:
            failures.append(error)
            channel.closed.set()

    def tick() -> None:
        loop.call_later(limits.TICK_MS / 1000, tick)
        gateway.tick()

    loop.set_exception_handler(on_exception)
    loop.add_reader(sockets[0], channel.read)
    await gateway.listen(sockets[1], sockets[2])
    tick()
    await channel.closed.wait()
    loop.remove_reader(sockets[0])
    await gateway.close()
    return not failures
