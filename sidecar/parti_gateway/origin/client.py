"""The connections of clients: one request at a time, with a timeout in every state."""

import asyncio
import secrets
from typing import Final, cast

from parti_common.formats.gateway_routes import MINTED_KEY_BYTES, routes_from_json
from parti_gateway import limits
from parti_gateway.access_log import Entry
from parti_gateway.context import Context, reset, reset_on_close
from parti_gateway.deadlines import Deadlines
from parti_gateway.http.refusals import RefusalError, no_route, unavailable
from parti_gateway.http.requests import Request, RequestReader
from parti_gateway.http.responses import ERROR_STATUS_MIN
from parti_gateway.http.routing import Routes, key_of
from parti_gateway.origin.dispatch import Dispatcher
from parti_gateway.origin.exchange import Exchange
from parti_gateway.origin.grpc_client import PREFACE_START, GrpcClients

_REDIRECT_STATUS_MIN: Final = 300


class Clients:
    """All client connections, and what they share."""

    def __init__(self, context: Context, dispatcher: Dispatcher, count_max: int) -> None:
        self.context = context
        self.dispatcher = dispatcher
        routes = routes_from_json(context.settings.routes)
        self.routes = Routes(routes)
        self.open: set[Client] = set()
        self.no_room = f"the gateway has reached its limit of {count_max} clients and calls"
        self.grpc = GrpcClients(context, dispatcher, self.routes, self.make_room, self.no_room)
        self.tunnels = 0
        self.keeps_alive = True  # False once this member drains
        self.is_leaving = False  # this member is stopping
        self.requests_begun = 0
        self._count_max = count_max
        self.heads: Deadlines[Client] = Deadlines(limits.HEAD_MS, lambda c: c.cut("slow_request"))
        self.bodies: Deadlines[Client] = Deadlines(limits.STALL_MS, lambda c: c.cut("slow_request"))
        self.idle: Deadlines[Client] = Deadlines(limits.IDLE_MS, Client.close)
        self.lingering: Deadlines[Client] = Deadlines(limits.LINGER_MS, Client.close)
        self.going: Deadlines[Client] = Deadlines(limits.CLOSE_MS, lambda c: c.cut("close_timeout"))
        durations_ms = {route.timeout_ms for route in routes} - {0}
        self.timeouts = {each: Deadlines(each, Exchange.time_out) for each in durations_ms}

    def make_room(self) -> bool:
        """Return whether one more client or call fits, closing the longest silent one if needed.

        Connections that send no request, or trickle its body, therefore cannot lock others out.
        """
        if len(self.open) + len(self.grpc.open) + self.grpc.calls < self._count_max:
            return True
        for timer in (self.lingering, self.heads, self.idle):
            for client in timer.due:
                if not client.unsent_bytes():
                    client.cut("crowded")
                    return True
        if self.grpc.close_an_idle_one():
            return True
        slowest, due_ms = next(iter(self.bodies.due.items()), (None, 0))
        if slowest is None or self.context.now_ms() < due_ms - limits.STALL_MS + limits.TRICKLE_MS:
            return False
        slowest.cut("crowded")
        return True

    def tick(self, now_ms: int) -> None:
        """Apply the timeouts."""
        for timer in (self.heads, self.bodies, self.idle, self.lingering, self.going):
            timer.tick(now_ms)
        for timeout in self.timeouts.values():
            timeout.tick(now_ms)
        self.grpc.tick(now_ms)


class Client(asyncio.Protocol):
    """One client's connection."""

    __slots__ = (
        "_address",
        "_all",
        "_awaits_continue",
        "_discards_until_ms",
        "_is_closing",
        "_is_read_paused",
        "_keeps_alive",
        "_reader",
        "_timer",
        "_transport",
        "exchange",
        "is_write_paused",
    )

    def __init__(self, clients: Clients) -> None:
        self._all = clients
        self._reader = RequestReader()
        self._timer: Deadlines[Client] | None = None
        self.exchange: Exchange | None = None
        self.is_write_paused = self._is_read_paused = self._is_closing = False
        self._keeps_alive = True
        self._awaits_continue = False  # the request has `Expect`, and none of its body has come
        self._discards_until_ms = 0

    # -- called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(limits.SMALL_BYTES)
        host = (transport.get_extra_info("peername") or ("unknown",))[0]
        self._address = host.removeprefix("::ffff:").encode()
        if self._all.make_room():
            self._all.open.add(self)
            self._set_timer(self._all.heads)
            return
        refusal = unavailable("OVERLOADED", self._all.no_room)
        self._transport.write(self._counted(refusal, "", None))
        self.close()

    def data_received(self, data: bytes) -> None:
        self._all.context.counts.bytes_in += len(data)
        exchange = self.exchange
        if exchange is not None and exchange.tunnel is not None:
            exchange.upload(data)
        elif not self._is_closing:
            self._reader.pending += data
            if exchange is None and self._all.context.settings.speaks_grpc and self._hand_over():
                return
            self._advance()
        elif self._timer is self._all.lingering and self._now_ms() < self._discards_until_ms:
            self._set_timer(self._timer)

    def eof_received(self) -> None:
        """Treat the end of the client's input as its departure, as other proxies do."""
        self.close()

    def connection_lost(self, _error: Exception | None) -> None:
        self._stop_serving()
        self._all.open.discard(self)
        self._all.context.buffers.forget(self)

    def pause_writing(self) -> None:
        self.is_write_paused = True
        self._watch()

    def resume_writing(self) -> None:
        self.is_write_paused = False
        # The buffer may fill again before the next tick, which would then see no progress.
        self._all.context.buffers.forget(self)
        self._watch()
        if self.exchange is not None:
            self.exchange.acknowledge()
        elif not self._is_closing:
            self._await_request()

    # -- requests

    def _hand_over(self) -> bool:
        """Pass the connection to a `GrpcClient` if HTTP/2 has begun; return whether it has."""
        received = self._reader.pending
        if self.is_write_paused or not received.startswith(PREFACE_START):
            return False
        self.connection_lost(None)
        self._all.grpc.adopt(self._transport, self._address, received)
        return True

    def _advance(self) -> None:
        """Process as much of the pending input as the connection's state allows."""
        reader, exchange = self._reader, self.exchange
        try:
            if exchange is None and not self.is_write_paused:
                if (request := reader.read_head()) is not None:
                    self._begin(request)
                elif self._timer is not self._all.heads:
                    self._set_timer(self._all.heads)
            elif exchange is not None and reader.in_body:
                self._awaits_continue = False
                exchange.upload(reader.read_body(), last=not reader.in_body)
                self.update_reading()
        except RefusalError as refusal:
            if exchange is not None:
                exchange.fail(refusal)
            else:
                self.answer_and_close(self._counted(refusal, "", None))
        if reader.pending or self._is_read_paused:
            self.update_reading()

    def _begin(self, request: Request) -> None:
        shared, reader, path = self._all, self._reader, ""
        try:
            bound, key = shared.routes.find(request.target)
            path = bound.route.path
            if bound.route.local and not shared.context.settings.server_host:
                raise no_route()
            key = key_of(bound, request, key)
            reader.key_header = bound.key_header
            body = reader.read_body() if reader.in_body else b""
        except RefusalError as refusal:
            self.answer_and_close(self._counted(refusal, path, request))
            return
        extra_headers, is_keyless = b"", False
        if not key and not bound.route.local:
            # A random key also takes a preflight to a healthy server, which this pod may lack.
            key, is_keyless = secrets.token_hex(MINTED_KEY_BYTES).encode(), request.is_preflight
            extra_headers = b"" if is_keyless else bound.minted_headers(key, request)
        shared.requests_begun += 1
        self._keeps_alive = request.keeps_alive
        self._awaits_continue = reader.in_body and not body and bool(request.values_of(b"expect"))
        self._set_timer(None)
        entry, timeout = self._log_entry(request), shared.timeouts.get(bound.timeout_ms)
        exchange = Exchange(shared.context, shared.dispatcher, self, request, entry, timeout)
        self.exchange, exchange.is_keyless = exchange, is_keyless
        if (meter := shared.context.meter) is not None:
            exchange.timing = meter.entered(key, is_secret=bound.has_secret_keys or is_keyless)
        head = request.forwarded(self._address)
        exchange.begin(path, key, head, body, extra_headers, last=not reader.in_body)
        if request.length:
            self.update_reading()

    def _log_entry(self, request: Request | None) -> Entry | None:
        context = self._all.context
        if context.access_log is None:
            return None
        method, target = (b"", b"") if request is None else (request.method, request.target)
        return context.access_log.begin(self._address, method, target, context.now_ms())

    def _counted(self, refusal: RefusalError, route: str, request: Request | None) -> bytes:
        """Count and log a request that is refused before it is routed; return the response."""
        context, entry = self._all.context, self._log_entry(request)
        response = refusal.response(with_body=request is None or request.method != b"HEAD")
        context.count_refusal(refusal)
        context.counts.requests[route, refusal.outcome] += 1
        context.counts.responses[route, str(refusal.status)] += 1
        if entry is not None and context.access_log is not None:
            entry.status, entry.reason = refusal.status, refusal.reason
            entry.sent_bytes = len(response)
            context.access_log.end(entry, context.now_ms())
        return response

    def _await_request(self) -> None:
        self._set_timer(None if self.is_write_paused else self._all.idle)
        if self._reader.pending:
            self._advance()

    def update_reading(self) -> None:
        """Pause or resume reading, and run the body's timeout only while the client may send."""
        exchange, reader = self.exchange, self._reader
        if self._transport.is_closing():
            return
        is_blocked = exchange is not None and exchange.is_blocked
        must_pause = is_blocked or len(reader.pending) >= limits.HEAD_BYTES_MAX
        if must_pause != self._is_read_paused:
            self._is_read_paused = must_pause
            (self._transport.pause_reading if must_pause else self._transport.resume_reading)()
        if exchange is not None and (exchange.only_uploads or not exchange.is_answered):
            self._set_timer(self._all.bodies if reader.in_body and not must_pause else None)
        if self.held_bytes() > limits.SMALL_BYTES:
            self._watch()

    def _set_timer(self, timer: Deadlines[Client] | None) -> None:
        if self._timer is not None:
            self._timer.due.pop(self, None)
        self._timer = timer
        if timer is not None:
            timer.due[self] = self._all.context.now_ms() + timer.duration_ms

    # -- responses

    def write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._all.context.counts.bytes_out += len(data)
            self._transport.write(data)

    def write_head(self, status: int, data: bytes, extra_headers: bytes) -> None:
        """Write the start of a response, adding headers after its status line."""
        in_body = self._reader.in_body
        if in_body:
            self._set_timer(None)
        # After a redirect, a client that awaits 100 Continue may omit the body. Its next request
        # on this connection would then be taken for that body.
        refused_from = _REDIRECT_STATUS_MIN if self._awaits_continue else ERROR_STATUS_MIN
        ends_upload = in_body and status >= refused_from
        if ends_upload or not (self._keeps_alive and self._all.keeps_alive):
            self._keeps_alive = False
            if ends_upload or not in_body:  # a client stops its upload at this header
                extra_headers += b"Connection: close\r\n"
            # For an HTTP/1.0 client, an orderly close would mark the response as complete.
            reset_on_close(self._transport, enabled=True)
        self.write(data.replace(b"\r\n", b"\r\n" + extra_headers, 1) if extra_headers else data)

    def tunnel_opened(self, head: bytes, extra_headers: bytes) -> None:
        """Write the 101 response, and pass on what the client has sent since its request."""
        assert self.exchange is not None
        self._all.tunnels += 1
        self.write(head.replace(b"\r\n", b"\r\n" + extra_headers, 1))
        early, self._reader.pending = self._reader.pending, b""
        self.exchange.upload(early)
        self.update_reading()
        if self._all.is_leaving:
            self.go_away()

    def go_away(self) -> None:
        """Send Close 1012 if this is a WebSocket; the client's frames still reach the server."""
        tunnel = self.exchange.tunnel if self.exchange is not None else None
        if tunnel is not None and not tunnel.is_closing:
            self.write(tunnel.close())
            self._set_timer(self._all.going)

    def exchange_ended(self) -> None:
        """Continue with the next request, or close the connection."""
        if self._keeps_alive and not self._reader.in_body:
            self.exchange = None
            self._await_request()
        else:
            self.answer_and_close(b"")

    # -- closing

    def answer_and_close(self, response: bytes) -> None:
        """Write a last response and end the output.

        Input is discarded while it keeps coming, because closing with unread input would reset
        the connection, and many clients read the response only after their upload.
        """
        self._stop_serving()
        self.write(response)
        if not self._transport.is_closing():
            reset_on_close(self._transport, enabled=False)
            self._transport.write_eof()
            self._discards_until_ms = self._now_ms() + limits.DISCARD_MS
            self._set_timer(self._all.lingering)
            self.update_reading()

    def close(self) -> None:
        """Close the connection after writing what is buffered; reset it if a response is cut."""
        exchange = self.exchange
        if exchange is not None and exchange.is_answered and exchange.tunnel is None:
            reset(self._transport)
        self._stop_serving()
        self._transport.close()
        self._watch()

    def cut(self, reason: str) -> None:
        """Reset the connection, and count the reason."""
        self._all.context.counts.cuts[reason] += 1
        self._stop_serving(reason)
        self._all.open.discard(self)
        reset(self._transport)

    def _stop_serving(self, cut_for: str = "") -> None:
        exchange, self.exchange = self.exchange, None
        self._is_closing, self._reader.pending = True, b""
        self._set_timer(None)
        if exchange is not None:
            self._all.tunnels -= exchange.tunnel is not None
            exchange.abandon(cut_for)

    def _now_ms(self) -> int:
        return self._all.context.now_ms()

    def _watch(self) -> None:
        self._all.context.buffers.watch(self, self._now_ms())

    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self in self._all.open else 0

    def held_bytes(self) -> int:
        held = self.exchange.held if self.exchange is not None else None
        return len(self._reader.pending) + len(held or b"")
