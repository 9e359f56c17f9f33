"""The connections to the local server. Each carries one request at a time, or one WebSocket."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Protocol, cast

from parti_gateway.context import Context
from parti_gateway.control import ServerGone
from parti_gateway.deadlines import Deadlines
from parti_gateway.http.responses import ResponseReader

# Shorter than the keep-alive timeouts of common servers (2 s in Gunicorn), so that a request does
# not meet a connection that the server is closing.
IDLE_MS: Final = 1_000
DIALS_MAX: Final = 32  # at once, so that a burst does not overflow the server's accept queue
DIAL_S: Final = 5.0


class User(Protocol):
    """The stream that uses a connection, or waits for one."""

    def on_connection(self, connection: ServerConnection) -> None: ...
    def on_server_data(self, data: bytes) -> None: ...
    def on_server_closed(self, *, is_clean: bool) -> None: ...
    def on_server_writable(self, *, is_writable: bool) -> None: ...
    def refuse(self) -> None: ...


class ServerConnection(asyncio.Protocol):
    """One connection to the server; it passes its events to the current `user`."""

    __slots__ = ("reader", "transport", "user")

    def __init__(self) -> None:
        self.user: User | None = None
        self.reader: ResponseReader | None = ResponseReader()  # None in a tunnel

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        if self.user is not None:
            self.user.on_server_data(data)
        else:  # such as a 408 on an idle connection
            self.transport.abort()

    def eof_received(self) -> None:
        if self.user is not None:
            self.user.on_server_closed(is_clean=True)

    def connection_lost(self, _error: Exception | None) -> None:
        if self.user is not None:
            self.user.on_server_closed(is_clean=False)
        self.drop_reader()

    def pause_writing(self) -> None:
        if self.user is not None:
            self.user.on_server_writable(is_writable=False)

    def resume_writing(self) -> None:
        if self.user is not None:
            self.user.on_server_writable(is_writable=True)

    def drop_reader(self) -> None:
        """Free the response parser."""
        if self.reader is not None:
            self.reader.close()
            self.reader = None


class Pool:
    """Gives connections to streams in the order of their arrival, dialling more as needed."""

    def __init__(self, context: Context) -> None:
        self.waiting: dict[User, None] = {}
        self._context = context
        self._idle: Deadlines[ServerConnection] = Deadlines(IDLE_MS, lambda c: c.transport.close())
        self._dials: set[asyncio.Task[None]] = set()

    def acquire(self, user: User) -> None:
        """Call `user.on_connection` now or later, or `user.refuse` if the server is unreachable."""
        idle, now_ms = self._idle.due, self._context.now_ms()
        while idle:
            connection, due_ms = idle.popitem()  # the most recently used, so that spare ones expire
            if now_ms < due_ms and not connection.transport.is_closing():
                user.on_connection(connection)
                return
            connection.transport.close()
        self.waiting[user] = None
        self._dial_more()

    def release(self, connection: ServerConnection, now_ms: int) -> None:
        """Accept a connection that is ready for another request."""
        connection.user = None
        if self.waiting and not connection.transport.is_closing():
            user = next(iter(self.waiting))
            del self.waiting[user]
            user.on_connection(connection)
        else:
            self._idle.due[connection] = now_ms + IDLE_MS

    def tick(self, now_ms: int) -> None:
        """Close the connections that have been idle for too long."""
        self._idle.tick(now_ms)

    def close(self) -> None:
        """Close the idle connections, and stop dialling."""
        self.waiting.clear()
        for task in self._dials:
            task.cancel()
        while self._idle.due:
            self._idle.due.popitem()[0].transport.abort()

    def _dial_more(self) -> None:
        while len(self._dials) < min(len(self.waiting), DIALS_MAX):
            task = asyncio.get_running_loop().create_task(self._dial())
            self._dials.add(task)
            task.add_done_callback(self._dialled)

    def _dialled(self, task: asyncio.Task[None]) -> None:
        self._dials.discard(task)
        self._dial_more()

    async def _dial(self) -> None:
        try:
            async with asyncio.timeout(DIAL_S):
                connection = await self._connect()
        except OSError as error:
            if isinstance(error, ConnectionRefusedError | FileNotFoundError):
                self._context.notify(ServerGone())
            for user in list(self.waiting):
                user.refuse()
        else:
            self.release(connection, self._context.now_ms())

    async def _connect(self) -> ServerConnection:
        settings, loop = self._context.settings, asyncio.get_running_loop()
        if settings.server_socket:
            return (await loop.create_unix_connection(ServerConnection, settings.server_socket))[1]
        if settings.server_host != "localhost":
            return await _connect_tcp(settings.server_host, settings.server_port)
        try:
            return await _connect_tcp("127.0.0.1", settings.server_port)
        except ConnectionRefusedError:
            with suppress(OSError):  # the server may have bound localhost as IPv6
                return await _connect_tcp("::1", settings.server_port)
            raise


async def _connect_tcp(host: str, port: int) -> ServerConnection:
    loop = asyncio.get_running_loop()
    transport, connection = await loop.create_connection(ServerConnection, host, port)
    if (transport.get_extra_info("sockname") or ())[:2] == (host, port):
        transport.abort()  # TCP self-connect: the kernel picked the target port as the source
        raise ConnectionRefusedError
    return connection
