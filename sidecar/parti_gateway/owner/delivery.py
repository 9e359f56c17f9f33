"""The owner's end of a stream: it writes one request to the server and relays the response.

A request counts as admitted when its first byte is written. Until then it can be refused, and the
origin repeats it. The lease is checked again for every piece, in both directions.

A server may answer before it has read the body. Unless that answer is an error, the stream stays
open, and in its epoch, until the whole body is written or the server closes.
"""

from typing import Final, Protocol

from parti_gateway import spans
from parti_gateway.deadlines import Deadlines
from parti_gateway.http.fields import MalformedError
from parti_gateway.http.refusals import BAD_RESPONSE, RefusalError
from parti_gateway.http.responses import ERROR_STATUS_MIN, SWITCHING_PROTOCOLS, ResponseReader
from parti_gateway.limits import HELD_BYTES, SMALL_BYTES, WINDOW_BYTES, WINDOW_UPDATE_BYTES
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.owner.ends import EndsOwner, OwnerEnd, send_refusal
from parti_gateway.owner.gate import Gate, HeldEpoch
from parti_gateway.owner.pool import Pool, ServerConnection
from parti_http1_client.dialling import acknowledge_at_once, skip_time_wait

# The statuses of a handler that has failed. 503 stands for overload, and 504 for a timeout.
_INCONCLUSIVE: Final = frozenset({503, 504})
_FAILED: Final = frozenset(range(500, 600)) - _INCONCLUSIVE


class OwnerSide(EndsOwner, Protocol):
    """The owner, as its deliveries use it."""

    gate: Gate[OwnerEnd]
    pool: Pool
    lingering: Deadlines[OwnerEnd]

    def confirm_lease(self) -> None:
        """Reset all streams with a key, unless a renewal has arrived."""

    def log_bad_response(self, why: str) -> None:
        """Log that the server has violated HTTP/1.1."""


class Delivery(OwnerEnd):
    """One HTTP/1.1 request at its owner."""

    __slots__ = (
        "_credit",
        "_is_answered",
        "_is_get",
        "_is_read_paused",
        "_is_uploaded",
        "_is_writable",
        "_link",
        "_owed",
        "_owner",
        "_queued",
        "_reader",
        "_server",
        "_span",
        "_stream",
    )

    def __init__(
        self, owner: OwnerSide, link: Link, request: frames.Open, held: HeldEpoch[OwnerEnd] | None
    ) -> None:
        super().__init__(request.key, held)
        self._owner = owner
        self._link = link
        self._stream = request.stream
        self._reader = ResponseReader(request.flags)
        self._is_answered = False  # the response is complete, but the body is still being written
        self._is_get = request.data.startswith(b"GET ")
        self._queued = request.data  # what has arrived before admission
        self._is_uploaded = request.is_complete
        self._server: ServerConnection | None = None
        self._span: spans.OpenSpan | None = None
        self._credit, self._owed = WINDOW_BYTES, 0
        self._is_writable, self._is_read_paused = True, False
        if request.timeout_ms:
            self.expires_ms = owner.context.now_ms() + request.timeout_ms
        is_large = not request.is_complete or len(request.data) > SMALL_BYTES
        if is_large and owner.context.settings.requests_max:
            owner.context.buffers.watch(self, owner.context.now_ms())  # it may have to wait
        if request.traceparent and owner.context.settings.traces:
            span = self._span = spans.OpenSpan(spans.DELIVER, request.traceparent)
            span.attributes |= {"parti.partition": request.partition, "parti.epoch": request.epoch}
            self._queued = span.written_into(request.data)

    def _may_pass(self, now_ms: int) -> bool:
        """Return whether bytes may pass now. If not, the stream has been closed."""
        if self.held is not None and now_ms >= self._owner.gate.live_until_ms:
            self._owner.confirm_lease()
        return self.is_open

    # -- towards the server

    def proceed(self) -> None:
        self._owner.pool.acquire(self)

    def on_connection(self, connection: ServerConnection) -> None:
        """Admit the request and write it, if the gate is still open."""
        owner, now_ms = self._owner, self._owner.context.now_ms()
        if not self._may_pass(now_ms):
            connection.transport.close()
            return
        self._server, connection.user, self.started_ms = connection, self, now_ms
        if self.held is not None:
            owner.responding[self] = None
        if owner.context.meter is not None:
            self.count_delivery(owner.context.meter)
        data, self._queued = self._queued, b""
        if not self._is_uploaded or len(data) > SMALL_BYTES:  # the origin can drop its copy
            self._link.send(self._stream, frames.WINDOW, WINDOW_BYTES - HELD_BYTES)
        if not self._is_uploaded or len(data) > HELD_BYTES:
            connection.keep_readable()
        self._write(connection, data)

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        if kind in (frames.DATA, frames.END):
            self._is_uploaded = kind == frames.END
            if self._server is None:
                self._queued += data
            elif self._may_pass(self._owner.context.now_ms()):
                self._write(self._server, data)
        elif kind == frames.WINDOW:
            self._credit += number
            self._update_reading()
        elif kind == frames.RESET:
            self.is_abandoned = True
            self._cancel()

    def _cancel(self) -> None:
        """Close because the client is gone, unless it has sent all and got its answer."""
        if not (self._is_answered and self._is_uploaded):
            self._close(error="CANCELLED")

    def _write(self, server: ServerConnection, data: bytes) -> None:
        if server.transport.is_closing():  # `on_server_closed` follows
            return
        server.transport.write(data)
        if not self._is_uploaded:
            self._owed += len(data)
            if self._owed >= WINDOW_UPDATE_BYTES and self._is_writable:
                self._acknowledge()
        elif self._is_answered:
            self._flush(server)
        elif self.is_tunnel:
            # The client is gone. The stream stays in its epoch until the server has closed too.
            server.transport.write_eof()
            self._owner.lingering.start(self, self._owner.context.now_ms())
            self._update_reading()

    def _flush(self, server: ServerConnection) -> None:
        """Write the rest of the body and close; `on_server_closed` follows."""
        server.close()
        self._owner.context.buffers.watch(self, self._owner.context.now_ms())

    def _acknowledge(self) -> None:
        if self._owed:
            self._link.send(self._stream, frames.WINDOW, self._owed)
            self._owed = 0

    def on_server_writable(self, *, is_writable: bool) -> None:
        self._is_writable = is_writable
        if is_writable:
            self._acknowledge()
        else:
            self._owner.context.buffers.watch(self, self._owner.context.now_ms())

    def on_link_lost(self) -> None:
        self._cancel()

    def on_link_congestion(self) -> None:
        self._update_reading()

    # -- from the server

    def on_server_data(self, data: bytes) -> None:
        server = self._server
        if server is None or not self._may_pass(self._owner.context.now_ms()):
            return
        if self.is_tunnel:
            if not self._is_uploaded:
                self._send(frames.DATA, 0, data)
        elif not self._is_answered:
            try:
                body = self._reader.feed(data)
            except MalformedError as error:
                self._owner.log_bad_response(str(error))
                self.cut("bad_response", BAD_RESPONSE)
            else:
                self._relay(server, body)

    def _relay(self, server: ServerConnection, body: bytes) -> None:
        reader = self._reader
        if reader.interim:
            self._send(frames.DATA, 0, reader.interim)
        head, reader.head, reader.interim = reader.head, b"", b""
        self._owner.context.counts.server_has_answered = True
        if head:
            failed, inconclusive = reader.status in _FAILED, reader.status in _INCONCLUSIVE
            self.count_answer(self._owner.context.counts, failed=failed, inconclusive=inconclusive)
            self._owner.answered(self)
        if head and self._span is not None:
            self._span.end(self._owner.context.counts, reader.status)
            self._span = None
        if reader.status == SWITCHING_PROTOCOLS:
            self._open_tunnel(head, body)
        elif reader.is_complete and self._owes_body(server):
            self._continue_upload(server, head, body)
        elif reader.is_complete:
            kind = frames.RESPONSE if head else frames.END
            self._link.send(self._stream, kind, reader.status, head + body)
            self._close(is_clean=True, stays_open=reader.stays_open)
        elif head:
            self._begin_response(server, head + body)
        elif body:
            self._send(frames.DATA, 0, body)

    def _begin_response(self, server: ServerConnection, first: bytes) -> None:
        """Relay the start of a response whose rest has not arrived yet."""
        if self._is_get and self._reader.lacks_length:  # a stream, which its client can reopen
            self.streaming_ms = self._owner.context.now_ms()
        if server.is_open:
            acknowledge_at_once(server.transport)
        self._send(frames.HEAD, self._reader.status, first)

    def _owes_body(self, server: ServerConnection) -> bool:
        """Return whether the server has accepted a request of which it has not got all bytes."""
        if self._is_uploaded and not server.transport.get_write_buffer_size():
            return False
        return self._reader.status < ERROR_STATUS_MIN and server.is_open

    def _continue_upload(self, server: ServerConnection, head: bytes, body: bytes) -> None:
        self._is_answered = True
        if head:
            self._send(frames.HEAD, self._reader.status, head)
        self._send(frames.DATA, frames.RESPONSE_ENDS, body)
        self._update_reading()
        if self._is_uploaded:
            self._flush(server)

    def _open_tunnel(self, head: bytes, first: bytes) -> None:
        self.is_tunnel, self._is_uploaded = True, False
        self._owner.responding.pop(self, None)
        self._send(frames.HEAD, SWITCHING_PROTOCOLS, head)
        if first:
            self._send(frames.DATA, 0, first)
        if self.held is not None and self.held.revoke is not None:
            self.wind_down()

    def _send(self, kind: int, number: int, data: bytes) -> None:
        self._link.send(self._stream, kind, number, data)
        self._credit -= len(data)
        if self._credit <= 0 or self._link.is_congested:
            self._update_reading()

    def _update_reading(self) -> None:
        server, link = self._server, self._link
        if server is None or server.transport.is_closing():
            return
        is_discarding = self._is_answered or (self.is_tunnel and self._is_uploaded)
        must_pause = not is_discarding and (self._credit <= 0 or link.is_congested)
        if link.is_congested:
            link.blocked.append(self)
        if must_pause != self._is_read_paused:
            self._is_read_paused = must_pause
            (server.transport.pause_reading if must_pause else server.transport.resume_reading)()

    def on_server_closed(self, *, is_clean: bool) -> None:
        if self._server is None or not self._may_pass(self._owner.context.now_ms()):
            return
        ending = None
        if self.is_tunnel or self._is_answered:
            ending = b""  # a WebSocket has its own closing handshake
        elif is_clean or self._reader.status >= ERROR_STATUS_MIN:
            ending = self._reader.feed_eof()  # a server that refuses an upload ends with a reset
        if ending is None:
            self.report_break(self._owner.context)
            self.cut("server_lost", "WORKER_LOST")
        else:
            self._link.send(self._stream, frames.END, 0, ending)
            self._close(is_clean=True)

    # -- closing

    def cut_at_ms(self, finish_ms: int) -> int:
        """Count from the start of the move, or from the request's own start if that is later.

        A WebSocket has until the end, because it only begins to close with the revocation.
        """
        assert self.held is not None
        assert self.held.revoke is not None
        if self.is_tunnel:
            return self.held.revoke.until_ms
        since_ms = max(self.held.revoke.since_ms, self.started_ms)
        return self.held.deadline_ms(since_ms, self.streaming_ms, finish_ms)

    def wind_down(self) -> None:
        """React to a revocation: refuse a request that has not begun, and close a WebSocket."""
        if self._server is None:
            self.refuse()
        elif self.is_tunnel:
            self._link.send(self._stream, frames.GO_AWAY)

    def refuse(self, final: RefusalError | None = None) -> None:
        if self.is_open:
            assert self._server is None, "the server has received nothing"
            send_refusal(self._link, self._stream, final)
            self._close(error=final.reason if final else "NOT_OWNER")

    def cut(self, reason: str, for_client: str = "OWNER_LOST") -> None:
        if self._server is None:
            self.refuse()
        else:
            self._owner.context.counts.cuts[reason] += 1
            # Go's server closes the connection when a handler panics.
            if reason in ("server_lost", "bad_response") and not self._reader.status:
                self.count_answer(self._owner.context.counts, failed=True)
            self._link.send(self._stream, frames.RESET, 0, for_client.encode())
            self._close(error=for_client)

    def _close(self, *, is_clean: bool = False, stays_open: bool = False, error: str = "") -> None:
        if not self.is_open:
            return
        owner, server, now_ms = self._owner, self._server, self._owner.context.now_ms()
        self.is_open, self._server, self._queued = False, None, b""
        self._link.ends.pop(self._stream, None)
        if self._span is not None:
            self._span.end(owner.context.counts, error=error)
        if server is None:
            owner.pool.waiting.pop(self, None)
            owner.finished(self, now_ms)
            return
        unsent_bytes = server.transport.get_write_buffer_size()
        is_settled = (self._is_uploaded or self.is_tunnel) and not unsent_bytes
        stays_open = stays_open and is_settled and not self._is_read_paused
        if self._reader.is_spent and server.is_open:
            skip_time_wait(server.transport)
        if not stays_open:
            server.abort(resets=not (is_clean and is_settled))
        owner.finished(self, now_ms)
        if stays_open and self._reader.is_spent:
            owner.pool.close_later(server, now_ms)
        elif stays_open:
            owner.pool.release(server, now_ms)

    def unsent_bytes(self) -> int:
        return self._server.transport.get_write_buffer_size() if self._server is not None else 0

    def held_bytes(self) -> int:
        return len(self._queued)
