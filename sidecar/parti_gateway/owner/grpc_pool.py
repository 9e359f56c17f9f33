"""The HTTP/2 connections to the local server, which calls share.

Sharing needs three rules beyond those of the gate:

1. The lease is checked before every write and every read, because a window update of the server can
   release data that was queued long before. So a connection uses its socket directly: a transport
   would write its buffer unchecked.
2. When the lease ends, the whole connection is reset, which also discards the kernel's queue.
3. A call that has ended counts as open until its last frame has left the process.

The server is never pinged, because grpc-go's closes a connection for that.
"""

import asyncio
import socket
import struct
from collections.abc import Callable
from typing import Final, Protocol

from parti_gateway.context import Context
from parti_gateway.control import ServerGone, Settings
from parti_gateway.limits import CALLS_PER_CONNECTION_MAX, RESPONSE_HEAD_BYTES_MAX
from parti_http1_client.dialling import NOT_LISTENING, Endpoint, connected_socket
from parti_http1_client.pool import DIAL_TIMEOUT_S
from parti_http2 import errors
from parti_http2.client import ClientConnection
from parti_http2.limits import Limits
from parti_http2.stream import Event

CONNECTIONS_MAX: Final = 1_024
SPARE_MS: Final = 10_000  # all connections but one are closed after this long without a call
WAIT_MS: Final = 5_000  # for a connection with room; then the origin tries again

_READ_BYTES: Final = 120 << 10  # below the size from which malloc maps memory
_UNLIMITED: Final = 1 << 60
# The server is trusted not to flood, and these connections get no ticks.
_LIMITS: Final = Limits(
    streams_max=CALLS_PER_CONNECTION_MAX,
    header_list_bytes_max=RESPONSE_HEAD_BYTES_MAX,
    resets_per_tick_max=_UNLIMITED,
    pings_per_tick_max=_UNLIMITED,
    unsent_bytes_max=_UNLIMITED,
)


class CallUser(Protocol):
    """A call that uses a connection, or waits for one."""

    def on_connection(self, connection: GrpcConnection) -> None: ...
    def on_event(self, event: Event) -> None: ...
    def on_connection_lost(self, reason: str) -> None: ...
    def on_written(self) -> None: ...
    def refuse(self) -> None: ...


class GrpcConnection:
    """One connection to the server; it passes the events of each stream to its user."""

    def __init__(self, pool: GrpcPool, connected: socket.socket) -> None:
        self.http2 = ClientConnection(_LIMITS, {})
        self.users: dict[int, CallUser] = {}  # by stream id
        self.is_open = True
        self.used_ms = pool.context.now_ms()
        self.greeted = asyncio.Event()  # the server's settings have arrived, or it has hung up
        self._pool = pool
        self._socket = connected
        self._loop = asyncio.get_running_loop()
        self._unsent = b""  # what the full socket has not accepted
        # The calls that have ended: with frames in `http2`, and with frames in `_unsent`.
        self._ended: list[CallUser] = []
        self._ended_unsent: list[CallUser] = []
        self._is_flush_due = False
        self._loop.add_reader(connected, self._read)
        self.flush_soon()

    def has_room(self) -> bool:
        """Return whether another call may begin now."""
        return not self._unsent and self.http2.has_room()

    def is_idle(self) -> bool:
        """Return whether the connection carries no call, nor the last frames of one."""
        return not self.users and not self._ended and not self._ended_unsent

    def release(self, user: CallUser, stream_id: int) -> None:
        """Detach a call whose stream has closed; `on_written` follows its last frame."""
        del self.users[stream_id]
        if self.is_open and (self._unsent or self.http2.needs_flush()):
            self._ended.append(user)
            self.flush_soon()
        else:
            user.on_written()
        if self._pool.waiting:
            self.flush_soon()

    def flush_soon(self) -> None:
        """Write in the next loop iteration, so that calls share a system call."""
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self._flush_due)

    def reset(self, reason: str) -> None:
        """Close the connection with a TCP reset, and end its calls for this reason."""
        if not self.is_open:
            return
        self.is_open = False
        self._loop.remove_reader(self._socket)
        self._loop.remove_writer(self._socket)
        self._socket.close()
        self._unsent = b""
        self.http2.close(errors.NO_ERROR, "")
        self.greeted.set()
        self._pool.connections.remove(self)
        for user in list(self.users.values()):
            user.on_connection_lost(reason)
        self._all_written()
        self._pool.serve_soon()

    def _flush_due(self) -> None:
        self._is_flush_due = False
        self._flush()

    def _flush(self) -> None:
        was_full = bool(self._unsent)
        while self.is_open:
            if not self._unsent:
                self._unsent = self.http2.data_to_send()
                self._ended_unsent += self._ended
                self._ended.clear()
            if not self._unsent:
                break
            if not self._write():
                return
            self._report_written()
        if not self.is_open:
            return
        if was_full:
            self._loop.remove_writer(self._socket)
        self._report_written()
        self._settle()

    def _write(self) -> bool:
        """Write what is unsent; return whether the socket has accepted all of it."""
        if not self._may_pass():
            return False
        try:
            sent = self._socket.send(self._unsent)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._read()  # the server may have answered, or named the calls it has not processed
            self.reset("server_lost")
            return False
        self._unsent = self._unsent[sent:]
        if not self._unsent:
            return True
        buffers = self._pool.context.buffers
        if sent:
            buffers.forget(self)
        buffers.watch(self, self._pool.context.now_ms())
        self._loop.add_writer(self._socket, self._flush)
        self._dispatch()
        return False

    def _read(self) -> None:
        """Read once, or to the end if the server has reset the connection.

        uvloop calls the reader of a failed socket only once more, even if data precedes the error.
        """
        if self._receive() and self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            while self._receive():
                pass
            self.reset("server_lost")

    def _receive(self) -> bool:
        """Handle the next bytes; return whether there were any and the connection is still open."""
        if not self._may_pass():
            return False
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        if not data:
            self.reset("server_lost")
            return False
        http2 = self.http2
        http2.receive(data)
        if http2.settings_received:
            self.greeted.set()
        self._settle()
        if http2.closed:
            self.reset("bad_response")
        elif http2.needs_flush():
            self.flush_soon()
        return self.is_open

    def _may_pass(self) -> bool:
        if not self.is_idle():
            self._pool.check_lease()
        return self.is_open

    def _dispatch(self) -> None:
        for event in self.http2.take_events():
            user = self.users.get(event.stream.id)
            if user is not None:
                user.on_event(event)

    def _settle(self) -> None:
        """Handle the events, use room that has become free, and close after a GOAWAY."""
        self._dispatch()
        if self.http2.going_away and self.is_idle():
            self.reset("")
        elif self._pool.waiting:
            self._pool.serve()

    def _report_written(self) -> None:
        ended, self._ended_unsent = self._ended_unsent, []
        for user in ended:
            user.on_written()

    def _all_written(self) -> None:
        self._ended_unsent += self._ended
        self._ended.clear()
        self._report_written()

    def unsent_bytes(self) -> int:
        return len(self._unsent)

    def held_bytes(self) -> int:
        return self.http2.buffered_bytes() if self.is_open else 0

    def cut(self, reason: str) -> None:
        self.reset(reason)


class GrpcPool:
    """Gives calls a connection that has room and can send, and dials another one if none does.

    `check_lease` must call `reset` if the lease that the calls need has ended.
    """

    def __init__(self, context: Context, check_lease: Callable[[], None]) -> None:
        self.context = context
        self.check_lease = check_lease
        self.connections: list[GrpcConnection] = []
        self.waiting: dict[CallUser, int] = {}  # with the end of their wait; oldest first
        self._dial: asyncio.Task[None] | None = None

    def acquire(self, user: CallUser) -> None:
        """Call `user.on_connection` now or later, or `user.refuse` if there is no connection."""
        connection = None if self.waiting else self._with_room()
        if connection is not None:
            user.on_connection(connection)
        else:
            self.waiting[user] = self.context.now_ms() + WAIT_MS
            self.serve()

    def serve(self) -> None:
        """Begin the waiting calls for which there is room, and dial for the others."""
        while self.waiting and (connection := self._with_room()) is not None:
            user = next(iter(self.waiting))
            del self.waiting[user]
            user.on_connection(connection)
        if self.waiting and self._dial is None and len(self.connections) < CONNECTIONS_MAX:
            self._dial = asyncio.get_running_loop().create_task(self._dial_one())

    def serve_soon(self) -> None:
        """Call `serve` in the next loop iteration."""
        asyncio.get_running_loop().call_soon(self.serve)

    def reset(self, reason: str) -> None:
        """Reset the connections that carry calls."""
        for connection in list(self.connections):
            if not connection.is_idle():
                connection.reset(reason)

    def tick(self, now_ms: int) -> None:
        """End the waits that have lasted too long, and close spare connections."""
        for user in [each for each, until_ms in self.waiting.items() if now_ms >= until_ms]:
            self._end_wait(user)
        for connection in self.connections[1:]:
            if not connection.is_idle():
                connection.used_ms = now_ms
            elif now_ms - connection.used_ms >= SPARE_MS:
                connection.reset("")

    def close(self) -> None:
        """Reset all connections, and stop dialling."""
        self.waiting.clear()
        if self._dial is not None:
            self._dial.cancel()
        for connection in list(self.connections):
            connection.reset("stopping")

    def _with_room(self) -> GrpcConnection | None:
        for connection in self.connections:
            if connection.has_room() and connection.http2.can_send():
                return connection
        return None

    def _end_wait(self, user: CallUser) -> None:
        """Begin the call behind a closed window, which may open again, or else refuse it."""
        if self.waiting.pop(user, None) is None:
            return
        for connection in self.connections:
            if connection.has_room():
                user.on_connection(connection)
                return
        user.refuse()

    async def _dial_one(self) -> None:
        connection: GrpcConnection | None = None
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                connection = GrpcConnection(self, await _connect(self.context.settings))
                self.connections.append(connection)
                await connection.greeted.wait()
        except NOT_LISTENING:
            self.context.notify(ServerGone())
        except OSError:  # includes the timeout
            pass
        self._dial = None
        if connection is not None and (connection.has_room() or connection.http2.highest_id):
            self.serve()
            return
        for user in list(self.waiting):  # dialling again at once would not help
            self._end_wait(user)
        if connection is not None:
            connection.reset("")


async def _connect(settings: Settings) -> socket.socket:
    """Return a socket that is connected to the server. Raises OSError."""
    endpoint = Endpoint(settings.server_host, settings.server_port, settings.server_socket)
    made = await connected_socket(endpoint)
    # Closing the socket, also by this process's death, discards what the kernel has queued.
    made.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    return made
