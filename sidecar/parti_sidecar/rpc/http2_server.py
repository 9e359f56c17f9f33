"""A gRPC server in event-loop callbacks: the driver of `parti_http2`, without TLS.

`Http2Server` has the methods of `grpc.aio.Server` that the sidecar uses, and runs the same method
handlers. A connection writes at most once per loop iteration, so replies share system calls.
"""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import cast

import grpc
import msgspec

from parti_common.net.addresses import split_address
from parti_common.net.listening_sockets import listening_socket, stop_listening
from parti_common.streams.sockets import tune
from parti_http2 import errors, statuses
from parti_http2.errors import StatusError
from parti_http2.hpack import encode_fields
from parti_http2.limits import TICK_MS, Limits
from parti_http2.messages import ByteBudget
from parti_http2.server import ServerConnection
from parti_http2.stream import DataReceived, DataSent, Event, RequestReceived, Stream
from parti_sidecar.rpc.http2_call import Call, Method, Shortcut

ACCEPT_BACKLOG = 1_024
LINGER_MS = 1_000  # at a stop, the time for the last frames to arrive and the client to close

_NOT_GRPC = encode_fields([(b":status", b"415"), (b"content-type", b"text/plain")])
_NOT_GRPC_TEXT = b"This port serves gRPC. Plain HTTP is served at the sidecar's http_address.\n"


class _CallDetails(msgspec.Struct, frozen=True):
    """The `grpc.HandlerCallDetails` with which a path is looked up."""

    method: str
    invocation_metadata: tuple[()] = ()


class Http2Server:
    """Serves gRPC on TCP and unix sockets; `connections_max` applies to each address."""

    def __init__(
        self, limits: Limits, limits_reached: dict[str, int], connections_max: int
    ) -> None:
        self.limits = limits
        self.limits_reached = limits_reached
        self.connections_max = connections_max
        self.tasks: set[asyncio.Task[None]] = set()
        self.numbers = itertools.count(1)
        self._services: list[grpc.GenericRpcHandler] = []
        self._shortcuts: dict[str, Shortcut] = {}
        self._methods: dict[bytes, Method] = {}
        self._sockets: dict[socket.socket, set[_Client]] = {}
        self._socket_paths: list[Path] = []
        self._listeners: list[asyncio.Server] = []
        self._timer: asyncio.TimerHandle | None = None

    def add_generic_rpc_handlers(self, services: Iterable[grpc.GenericRpcHandler]) -> None:
        """Register services; their handlers must be coroutines or asynchronous generators."""
        self._services.extend(services)

    def add_registered_method_handlers(
        self, service: str, handlers: Mapping[str, grpc.RpcMethodHandler]
    ) -> None:
        """Register a service's handlers by method name, as generated code does."""
        self._services.append(grpc.method_handlers_generic_handler(service, handlers))

    def add_shortcut(self, path: str, shortcut: Shortcut) -> None:
        """Answer the small, uncompressed requests of a unary method through a callback."""
        self._shortcuts[path] = shortcut

    def add_insecure_port(self, address: str) -> int:
        """Bind `ip:port` or `unix:path` and return the port. Raises RuntimeError, like grpcio."""
        try:
            if address.startswith("unix:"):
                self._bind_unix(Path(address.removeprefix("unix:")))
                return 0
            listening = listening_socket(*split_address(address))
        except OSError as error:
            raise RuntimeError(f"cannot bind {address}: {error}") from error
        self._sockets[listening] = set()
        return int(listening.getsockname()[1])

    async def start(self) -> None:
        """Accept connections on all bound addresses."""
        loop = asyncio.get_running_loop()
        for listening, clients in self._sockets.items():
            unix = listening.family == socket.AF_UNIX
            listen = loop.create_unix_server if unix else loop.create_server
            make = partial(_Client, self, clients)
            self._listeners.append(await listen(make, sock=listening, backlog=ACCEPT_BACKLOG))
        self._tick()

    async def stop(self, grace_s: float) -> None:
        """Close the ports, give running calls the grace period, and cancel the rest."""
        await self._close_ports()
        for client in self._clients():
            client.connection.shut_down()
            client.flush()
        await self._wait_closed(grace_s)
        for client in self._clients():
            client.close()
        await self._wait_closed(LINGER_MS / 1000)
        for client in self._clients():
            client.abort()
        await self._wait_closed(LINGER_MS / 1000)
        if self._timer is not None:
            self._timer.cancel()

    def method(self, path: bytes) -> Method:
        """Return the handlers of a path. Raises StatusError if there are none."""
        if path not in self._methods:
            details = _CallDetails(path.decode("latin-1"))
            handler = next(filter(None, (each.service(details) for each in self._services)), None)
            if handler is None:
                raise StatusError(statuses.UNIMPLEMENTED, f"no method {details.method[:200]}")
            self._methods[path] = Method(handler, self._shortcuts.get(details.method))
        return self._methods[path]

    def _bind_unix(self, path: Path) -> None:
        """Bind a socket file. The caller holds its lock, so an existing socket is stale."""
        if path.is_socket():
            path.unlink()
        listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # Register the socket first, so that `stop` closes it even if binding fails.
        self._sockets[listening] = set()
        listening.bind(str(path))
        self._socket_paths.append(path)

    async def _close_ports(self) -> None:
        while self._listeners:
            await stop_listening(self._listeners.pop())
        for listening in self._sockets:
            listening.close()
        while self._socket_paths:
            self._socket_paths.pop().unlink(missing_ok=True)

    def _clients(self) -> list[_Client]:
        return [client for clients in self._sockets.values() for client in clients]

    async def _wait_closed(self, limit_s: float) -> None:
        if closing := [client.closed for client in self._clients()]:
            await asyncio.wait(closing, timeout=limit_s)

    def _tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(TICK_MS / 1000, self._tick)
        for client in self._clients():
            client.tick()


class _Client(asyncio.Protocol):
    """One accepted connection; the `Carrier` of its calls."""

    def __init__(self, server: Http2Server, clients: set[_Client]) -> None:
        self.loop = asyncio.get_running_loop()
        self.connection = ServerConnection(server.limits, server.limits_reached)
        self.budget = ByteBudget(self.connection)
        self.calls: dict[int, Call] = {}
        self.name = f"connection:{next(server.numbers)}"
        self.closed: asyncio.Future[None] = self.loop.create_future()
        self._server = server
        self._clients = clients
        self._transport: asyncio.Transport
        # Streams with a request that is not gRPC; they are answered when the request ends.
        self._not_grpc: set[int] = set()
        self._flush_scheduled = self._paused = self._closing = False
        self._closing_ms = 0

    # -- asyncio.Protocol callbacks

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not a subclass
        if len(self._clients) >= self._server.connections_max:
            self.connection.count("connections")
            self.abort()
            return
        self._clients.add(self)
        tune(self._transport, 0)
        self.flush()

    def data_received(self, data: bytes) -> None:
        if not self._closing:
            self.connection.receive(data)
            self._dispatch()
            self.flush_soon()

    def eof_received(self) -> None:
        self.abort()  # `close` would wait for a client that may never read

    def connection_lost(self, _error: Exception | None) -> None:
        self._closing = True
        self.connection.close(errors.NO_ERROR, "")
        self._dispatch()
        self._clients.discard(self)
        self.closed.set_result(None)

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self.flush_soon()

    # -- called by the server and by calls

    def track(self, task: asyncio.Task[None]) -> None:
        self._server.tasks.add(task)
        task.add_done_callback(self._server.tasks.discard)

    def tick(self) -> None:
        """Advance the connection's time; abort it if its client does not close in time."""
        if self._closing:
            self._closing_ms += TICK_MS
            if self._closing_ms > self._server.limits.stall_ms:
                self.abort()
        else:
            self.connection.tick()
            self.flush()

    def flush_soon(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self.loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write until nothing is left or the socket is full; half-close a finished connection."""
        self._flush_scheduled = False
        connection, transport = self.connection, self._transport
        if self._closing or transport.is_closing():
            return
        while (not self._paused or connection.finished()) and (data := connection.data_to_send()):
            transport.write(data)
            if transport.is_closing():
                return
        self._dispatch()
        if connection.finished() and not self._flush_scheduled:
            # Closing with unread input would reset the connection and lose the last frames.
            self._closing = True
            with suppress(OSError):  # the client is already gone
                transport.write_eof()

    def close(self) -> None:
        """Write what is ready, cancel all calls, and half-close."""
        self.flush()
        self.connection.close(errors.NO_ERROR, "the server is stopping")
        self.flush()

    def abort(self) -> None:
        self._closing = True
        self._transport.abort()

    # -- events

    def _dispatch(self) -> None:
        for event in self.connection.take_events():
            call = self.calls.get(event.stream.id)
            if call is None:
                self._without_call(event)
            elif isinstance(event, DataReceived):
                call.received(event.data, ended=event.ended)
            elif isinstance(event, DataSent):
                call.data_sent()
            else:
                call.cancel()

    def _without_call(self, event: Event) -> None:
        stream = event.stream
        if stream.closed:
            self._not_grpc.discard(stream.id)
        elif isinstance(event, RequestReceived) and event.request.is_grpc():
            self._begin_call(event)
        elif isinstance(event, RequestReceived) or stream.id in self._not_grpc:
            self._reject_plain_http(stream)

    def _begin_call(self, event: RequestReceived) -> None:
        stream, request = event.stream, event.request
        try:
            call = Call(self, stream, request, self._server.method(request.path))
        except StatusError as error:
            status = statuses.trailers(error.status, error.text)
            self.connection.end(stream, statuses.response_head(200) + status)
            return
        self.calls[stream.id] = call
        call.received(b"", ended=event.ended)

    def _reject_plain_http(self, stream: Stream) -> None:
        """Answer 415 once the request has ended; many HTTP clients drop an earlier answer."""
        if stream.remote_ended or stream.receive_window == 0:
            self._not_grpc.discard(stream.id)
            self.connection.send_headers(stream, _NOT_GRPC)
            self.connection.send_data(stream, _NOT_GRPC_TEXT)
            self.connection.end(stream)
        else:
            self._not_grpc.add(stream.id)
