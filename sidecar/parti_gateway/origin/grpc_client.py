"""The HTTP/2 connections of gRPC clients. A `Client` hands its socket over at the preface."""

import asyncio
import secrets
from collections.abc import Callable
from typing import Final

from parti_common.formats.gateway_routes import MINTED_KEY_BYTES
from parti_gateway import limits
from parti_gateway.context import Context, reset
from parti_gateway.deadlines import Deadlines
from parti_gateway.http import calls
from parti_gateway.http.refusals import RefusalError, no_route, unavailable
from parti_gateway.http.routing import Routes
from parti_gateway.origin.dispatch import Dispatcher
from parti_gateway.origin.grpc_call import NEVER_MS, GrpcCall
from parti_http2 import errors, statuses
from parti_http2.hpack import encode_field
from parti_http2.limits import TICK_MS, Limits
from parti_http2.requests import Request
from parti_http2.server import ServerConnection
from parti_http2.stream import DataReceived, DataSent, RequestReceived, Stream

PREFACE_START: Final = b"PRI * HTTP/2.0"

_LIMITS: Final = Limits(
    streams_max=limits.CALLS_PER_CONNECTION_MAX,
    header_list_bytes_max=limits.HEAD_BYTES_MAX,
    resets_per_tick_max=2 * limits.CALLS_PER_CONNECTION_MAX,
    unsent_bytes_max=4 << 20,
    stall_ms=NEVER_MS,  # a closed window is back pressure
    ping_after_ms=limits.PING_AFTER_MS,
    silence_ms_max=limits.PING_AFTER_MS + limits.STALL_MS,
)
_METHOD_BYTES_MAX: Final = 32  # in the access log
_NOT_EXECUTED: Final = encode_field(b"parti-executed", b"no")
_NOT_GRPC: Final = encode_field(b":status", b"415") + _NOT_EXECUTED


class GrpcClients:
    """All HTTP/2 connections and their calls. `make_room` is that of the gateway's clients."""

    def __init__(
        self,
        context: Context,
        dispatcher: Dispatcher,
        routes: Routes,
        make_room: Callable[[], bool],
        no_room: str,
    ) -> None:
        self.context = context
        self.dispatcher = dispatcher
        self.routes = routes
        self.make_room = make_room
        self.no_room = no_room  # the text of the refusal
        self.open: set[GrpcClient] = set()
        self.calls = 0
        self.calls_begun = 0
        self.timed: dict[GrpcCall, None] = {}  # the calls that have a deadline
        self.is_leaving = False
        self.idle: Deadlines[GrpcClient] = Deadlines(limits.IDLE_MS, GrpcClient.close)
        self.lingering: Deadlines[GrpcClient] = Deadlines(limits.LINGER_MS, GrpcClient.linger_ended)
        self._ticked_ms = context.now_ms()

    def adopt(self, transport: asyncio.Transport, caller: bytes, received: bytes) -> None:
        """Serve a connection on which the start of the HTTP/2 preface has been received."""
        client = GrpcClient(self, transport, caller)
        self.open.add(client)
        self.idle.start(client, self.context.now_ms())
        transport.set_protocol(client)
        transport.set_write_buffer_limits(limits.HELD_BYTES)
        client.receive(received)

    def close_an_idle_one(self) -> bool:
        """Reset the connection that has been idle longest; return whether there was one."""
        for timer in (self.lingering, self.idle):
            for client in timer.due:
                if not client.is_reading:  # its next call may be the one that needs room
                    client.cut("crowded")
                    return True
        return False

    def go_away(self) -> None:
        """Ask all clients to make further calls on a new connection."""
        for client in self.open:
            client.go_away()

    def end_calls(self) -> None:
        """End all calls with UNAVAILABLE, and close their connections."""
        for client in list(self.open):
            client.close()

    def tick(self, now_ms: int) -> None:
        """Apply the deadlines and the timeouts."""
        for call in [each for each in self.timed if now_ms >= each.expires_ms]:
            self.timed.pop(call, None)
            call.expire()
        self.idle.tick(now_ms)
        self.lingering.tick(now_ms)
        if now_ms - self._ticked_ms >= TICK_MS:
            self._ticked_ms = now_ms
            for client in list(self.open):
                client.tick()


class GrpcClient(asyncio.Protocol):
    """One client's connection. It writes at most once per loop iteration."""

    def __init__(self, clients: GrpcClients, transport: asyncio.Transport, caller: bytes) -> None:
        self.is_reading = False  # its events are being handled
        self._all = clients
        self._context = clients.context
        self._transport = transport
        self._caller = caller
        self._connection = ServerConnection(_LIMITS, {})
        self._connection.refusal_fields = _NOT_EXECUTED
        self._connection.on_refusal = self._refused
        self._calls: dict[int, GrpcCall] = {}
        self._goaway_ticks = 0  # counts from 1 once GOAWAY has been sent
        self._call_soon = asyncio.get_running_loop().call_soon
        self._is_flush_due = self._is_paused = self._is_closing = self._has_drained = False

    # -- called by the transport

    def data_received(self, data: bytes) -> None:
        self._context.counts.bytes_in += len(data)
        self.receive(data)

    def eof_received(self) -> None:
        self.abort()

    def connection_lost(self, _error: Exception | None) -> None:
        self._stop_serving()
        self._forget_connection()

    def pause_writing(self) -> None:
        self._is_paused = True
        self._watch()

    def resume_writing(self) -> None:
        self._is_paused, self._has_drained = False, True
        self._context.buffers.forget(self)
        self.flush_soon()

    # -- calls

    def receive(self, data: bytes) -> None:
        """Handle bytes from the client."""
        if self._is_closing:
            return
        connection = self._connection
        connection.receive(data)
        self.is_reading = True
        self._dispatch()
        self.is_reading = False
        if connection.buffered_bytes() > limits.SMALL_BYTES:
            self._watch()
        if connection.needs_flush():
            self.flush_soon()

    def _dispatch(self) -> None:
        """Handle the connection's events. New calls begin last, with all data that has arrived."""
        arrived: list[tuple[GrpcCall, Request]] = []
        for event in self._connection.take_events():
            stream = event.stream
            call = self._calls.get(stream.id)
            if isinstance(event, RequestReceived):
                if stream.closed:
                    self._record(event.request, "abandoned", "CANCELLED", "CANCELLED")
                elif (call := self._admit(stream, event.request)) is not None:
                    arrived.append((call, event.request))
                    if event.ended:
                        call.upload(b"", last=True)
            elif call is None:
                continue
            elif isinstance(event, DataReceived):
                call.upload(event.data, last=event.ended)
            elif isinstance(event, DataSent):
                call.data_sent()
            else:
                call.abandon()
        for call, request in arrived:
            self._begin(call, request)

    def _admit(self, stream: Stream, request: Request) -> GrpcCall | None:
        shared = self._all
        if not request.is_grpc():
            self._record(request, "invalid", 415, "INVALID_ARGUMENT")
            self._connection.end(stream, _NOT_GRPC)
            return None
        context, entry = self._context, None
        if context.access_log is not None:
            entry = context.access_log.begin(self._caller, b"POST", request.path, context.now_ms())
        call = GrpcCall(context, shared.dispatcher, self, self._connection, stream, entry)
        if not shared.make_room():
            call.fail(unavailable("OVERLOADED", shared.no_room))
            return None
        if not self._calls:
            shared.idle.stop(self)
        self._calls[stream.id] = call
        shared.calls += 1
        return call

    def _refused(self, status: int) -> None:
        """Record a request that the connection has refused before its path was known."""
        if status == statuses.UNAVAILABLE:
            reason = "DRAINING" if self._goaway_ticks else "OVERLOADED"
            self._record(None, "unavailable", statuses.NAMES[status], reason)
            self._context.count_error(reason)
        else:
            self._record(None, "invalid", statuses.NAMES[status], "INVALID_ARGUMENT")

    def _record(
        self, request: Request | None, outcome: str, status: int | str, reason: str
    ) -> None:
        """Count and log a request that has ended without becoming a call."""
        context, log = self._context, self._context.access_log
        context.counts.requests["", outcome] += 1
        if outcome != "abandoned":
            context.counts.responses["", str(status)] += 1
        if log is not None:
            method, path = (b"", b"") if request is None else (request.method, request.path)
            method = method[:_METHOD_BYTES_MAX] if method.isalpha() else b""
            entry = log.begin(self._caller, method, path, context.now_ms())
            entry.status, entry.reason = status, reason
            log.end(entry, entry.began_ms)

    def _begin(self, call: GrpcCall, request: Request) -> None:
        shared = self._all
        shared.calls_begun += 1
        try:
            bound, key = shared.routes.find(calls.checked_path(request))
            call.route = bound.route.path
            if bound.route.local and not self._context.settings.server_host:
                raise no_route()
            key = calls.key_of_call(bound, request, key)
            timeout_ms = calls.timeout_ms_of(request)
            calls.check_binary_values(request)
        except RefusalError as refusal:
            call.fail(refusal)
            return
        is_minted = not key and bound.route.mint
        call.key = secrets.token_hex(MINTED_KEY_BYTES).encode() if is_minted else key
        if (meter := self._context.meter) is not None:
            call.timing = meter.entered(call.key, is_secret=bound.has_secret_keys)
        if bound.timeout_ms and not 0 <= timeout_ms <= bound.timeout_ms:
            timeout_ms = bound.timeout_ms
        if timeout_ms >= 0:
            shared.timed[call] = None
        call.begin(request, self._caller, timeout_ms, is_minted=is_minted)

    def forget(self, call: GrpcCall) -> None:
        if self._calls.pop(call.stream.id, None) is not None:
            shared = self._all
            shared.calls -= 1
            shared.timed.pop(call, None)
            if not self._calls and not self._is_closing:
                shared.idle.start(self, self._context.now_ms())

    # -- writing

    def flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self._call_soon(self._flush)

    def _flush(self) -> None:
        self._is_flush_due = False
        if self._is_closing:
            return
        self._write()
        self._dispatch()
        if self._connection.finished():
            self._hang_up()

    def _write(self) -> None:
        connection, transport = self._connection, self._transport
        while (not self._is_paused or connection.finished()) and not transport.is_closing():
            data = connection.data_to_send()
            if not data:
                return
            self._context.counts.bytes_out += len(data)
            transport.write(data)

    def tick(self) -> None:
        """Advance the connection's time by a second."""
        if self._all.is_leaving and not self._calls and self._goaway_ticks > 1:
            self.close()  # an idle client may not read, and must not hold up the stop
        if not self._is_closing:
            self._goaway_ticks += self._goaway_ticks > 0
            self._connection.tick(draining=self._has_drained)
            self._has_drained = False
            # Not with the first call: each GOAWAY fails the calls that tonic has not yet written,
            # and a client may reach this gateway again at once.
            if self._all.is_leaving and self._connection.highest_id:
                self.go_away()
            if self._connection.needs_flush():
                self.flush_soon()

    # -- closing

    def go_away(self) -> None:
        """Send GOAWAY in two steps, so that no call that is on its way fails."""
        self._goaway_ticks = max(self._goaway_ticks, 1)
        self._connection.shut_down()
        self.flush_soon()

    def close(self) -> None:
        """End the remaining calls with UNAVAILABLE, and close the connection in order."""
        if self._is_closing:
            return
        for call in list(self._calls.values()):
            self._context.counts.cuts["stopping"] += 1
            call.fail(unavailable("DRAINING", "the gateway is stopping"))
        self._write()
        self._connection.close(errors.NO_ERROR, "")
        self._write()
        self._hang_up()

    def _hang_up(self) -> None:
        """End the output. Closing with unread input could lose the last frames in a reset."""
        if self._connection.close_reason.startswith("too_many"):
            self._context.counts.cuts["flood"] += 1
        self._stop_serving()
        if not self._transport.is_closing():
            self._transport.write_eof()
            self._all.lingering.start(self, self._context.now_ms())

    def linger_ended(self) -> None:
        """Close the socket, unless the client has yet to read the last responses."""
        if self.unsent_bytes():
            self._watch()
            self._all.lingering.start(self, self._context.now_ms())
        else:
            self.abort()

    def abort(self) -> None:
        """Close the socket. Data that the kernel has accepted is still delivered."""
        self._stop_serving()
        self._forget_connection()
        self._transport.abort()

    def cut(self, reason: str) -> None:
        """Reset the connection, and count the reason."""
        self._context.counts.cuts[reason] += 1
        self._stop_serving(reason)
        self._forget_connection()
        reset(self._transport)

    def _stop_serving(self, reason: str = "CANCELLED") -> None:
        self._is_closing = True
        self._all.idle.stop(self)
        self._connection.close(errors.NO_ERROR, "")
        for call in list(self._calls.values()):
            call.abandon(reason)

    def _forget_connection(self) -> None:
        self._connection.on_refusal = None  # breaks a reference cycle
        self._all.open.discard(self)
        self._all.lingering.stop(self)
        self._context.buffers.forget(self)

    def _watch(self) -> None:
        self._context.buffers.watch(self, self._context.now_ms())

    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self in self._all.open else 0

    def held_bytes(self) -> int:
        return self._connection.buffered_bytes()
