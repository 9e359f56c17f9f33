"""The connections to the local server. Each carries one request at a time, or one WebSocket."""

import asyncio
import socket
from contextlib import suppress
from typing import Final, Protocol, cast

from parti_gateway.context import Context, reset
from parti_gateway.control import ServerGone
from parti_gateway.sockets import tune_for_server
from parti_http1_client.dialling import NOT_LISTENING, Endpoint
from parti_http1_client.pool import IdlePool

# Shorter than the keep-alive timeouts of common servers (2 s in Gunicorn), so that a request does
# not meet a connection that the server is closing.
IDLE_MS: Final = 1_000
DIALS_MAX: Final = 32  # at once, so that a burst does not overflow the server's accept queue
_READ_BYTES: Final = 256 << 10


class User(Protocol):
    """The stream that uses a connection, or waits for one."""

    def on_connection(self, connection: ServerConnection) -> None: ...
    def on_server_data(self, data: bytes) -> None: ...
    def on_server_closed(self, *, is_clean: bool) -> None: ...
    def on_server_writable(self, *, is_writable: bool) -> None: ...
    def refuse(self) -> None: ...


class ServerConnection(asyncio.Protocol):
    """One connection to the server; it passes its events to the current `user`."""

    __slots__ = ("_copy", "_is_lost", "transport", "user")

    def __init__(self) -> None:
        self.user: User | None = None
        self._copy: socket.socket | None = None
        self._is_lost = False

    @property
    def is_open(self) -> bool:
        return not self.transport.is_closing()

    def close(self) -> None:
        self.transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        tune_for_server(transport.get_extra_info("socket"))

    def data_received(self, data: bytes) -> None:
        if self.user is not None:
            self.user.on_server_data(data)
        else:  # such as a 408 on an idle connection
            self.transport.abort()

    def eof_received(self) -> None:
        if self.user is not None:
            self.user.on_server_closed(is_clean=True)

    def connection_lost(self, _error: Exception | None) -> None:
        self._is_lost = True
        while self.user is not None and (data := self._read_copy()):
            self.user.on_server_data(data)
        if self.user is not None:
            self.user.on_server_closed(is_clean=False)

    def pause_writing(self) -> None:
        if self.user is not None:
            self.user.on_server_writable(is_writable=False)

    def resume_writing(self) -> None:
        if self.user is not None:
            self.user.on_server_writable(is_writable=True)

    def keep_readable(self) -> None:
        """Keep a copy of the socket while the user uploads.

        A server may answer and close without reading. The next write then fails, and the transport
        closes its socket without reading the answer.
        """
        with suppress(OSError):  # the process has no descriptor left
            self._copy = self.transport.get_extra_info("socket").dup()

    def _read_copy(self) -> bytes:
        if self._copy is not None:
            with suppress(OSError):
                return self._copy.recv(_READ_BYTES, socket.MSG_DONTWAIT)
        return b""

    def detach(self) -> None:
        """Stop passing events to the user."""
        self.user = None
        if self._copy is not None:
            self._copy.close()
            self._copy = None

    def abort(self, *, resets: bool) -> None:
        """Close the socket now. Unless it `resets`, the kernel still sends what it has accepted."""
        self.detach()
        if not self._is_lost:
            reset(self.transport) if resets else self.transport.abort()


class Pool:
    """Gives connections to streams in the order of their arrival, dialling more as needed."""

    def __init__(self, context: Context) -> None:
        self.waiting: dict[User, None] = {}
        self._context = context
        settings = context.settings
        self._connections = IdlePool(
            Endpoint(settings.server_host, settings.server_port, settings.server_socket),
            ServerConnection,
            context.now_ms,
            self._dialled,
            idle_ms=IDLE_MS,
            dials_max=DIALS_MAX,
        )

    def acquire(self, user: User) -> None:
        """Call `user.on_connection` now or later, or `user.refuse` if the server is unreachable."""
        if not self.waiting and (connection := self._connections.take(self._context.now_ms())):
            user.on_connection(connection)
        else:
            self.waiting[user] = None
            self._connections.dial(len(self.waiting))

    def release(self, connection: ServerConnection, now_ms: int) -> None:
        """Accept a connection that is ready for another request."""
        connection.detach()
        self._connections.put(connection, now_ms)
        if self.waiting:
            self._serve_waiting(now_ms)

    def close_later(self, connection: ServerConnection, now_ms: int) -> None:
        """Accept a connection that is not reused, but whose handler may still need it."""
        connection.detach()
        self._connections.close_later(connection, now_ms)

    def tick(self, now_ms: int) -> None:
        """Close the connections that have been idle for too long."""
        self._connections.expire(now_ms)

    def close(self) -> None:
        """Close the idle connections, and stop dialling."""
        self.waiting.clear()
        self._connections.close()

    def _serve_waiting(self, now_ms: int) -> None:
        while self.waiting and (connection := self._connections.take(now_ms)):
            user = next(iter(self.waiting))
            del self.waiting[user]
            user.on_connection(connection)

    def _dialled(self, error: OSError | None) -> None:
        if isinstance(error, NOT_LISTENING):
            self._context.notify(ServerGone())
        if error is not None:
            for user in list(self.waiting):
                user.refuse()
        self._serve_waiting(self._context.now_ms())
        self._connections.dial(len(self.waiting))
