"""The owner's end of a gRPC call: it opens a stream to the server, and relays the response.

A call is refused, so that its origin may repeat it, only if the server has not received it or has
declared it unprocessed. The connection checks the lease for every write and read. A closed window
of the server is back pressure, however long it lasts.
"""

from typing import Final

from parti_gateway import spans
from parti_gateway.http import calls
from parti_gateway.http.refusals import BAD_RESPONSE, RefusalError, too_large
from parti_gateway.limits import (
    RESPONSE_HEAD_BYTES_MAX,
    SMALL_BYTES,
    WINDOW_BYTES,
    WINDOW_LOW_BYTES,
    WINDOW_UPDATE_BYTES,
)
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.owner.ends import EndsOwner, OwnerEnd, send_refusal
from parti_gateway.owner.gate import HeldEpoch
from parti_gateway.owner.grpc_pool import GrpcConnection, GrpcPool
from parti_http2 import errors, statuses
from parti_http2.frames import INITIAL_WINDOW_BYTES
from parti_http2.hpack import encode_field, fits
from parti_http2.stream import (
    DataReceived,
    DataSent,
    Event,
    ResponseEnded,
    ResponseReceived,
    Stream,
)

FLUSH_MS: Final = 200  # for the reset of an overdue call to leave; then its connection is reset
# The first WINDOW is sent only when needed, so that a short call has none.
_FIRST_WINDOW_AFTER_BYTES: Final = INITIAL_WINDOW_BYTES // 2
# The statuses of a handler that has failed, as opposed to overload, timeouts and expected errors.
_FAILED: Final = frozenset(
    {statuses.UNKNOWN, statuses.UNIMPLEMENTED, statuses.INTERNAL, statuses.DATA_LOSS}
)
_INCONCLUSIVE: Final = frozenset(
    {statuses.DEADLINE_EXCEEDED, statuses.RESOURCE_EXHAUSTED, statuses.UNAVAILABLE}
)
# The message for the client, by the reason under which a cut is counted.
_CAUSES: Final = {
    "move": (
        "the key is moving to another owner, and the call had not ended within finishTime (for a "
        "stream) or the handover timeout"
    ),
    "lease_ended": "the owner has lost its lease",
    "server_lost": "the server has closed its connection",
    "bad_response": (
        f"the server's response is invalid, or its metadata exceeds {RESPONSE_HEAD_BYTES_MAX} bytes"
    ),
}


class GrpcDelivery(OwnerEnd):
    """One call at its owner. After it has closed, it stays in its epoch until `on_written`."""

    def __init__(
        self,
        owner: EndsOwner,
        pool: GrpcPool,
        link: Link,
        request: frames.Open,
        held: HeldEpoch[OwnerEnd] | None,
    ) -> None:
        super().__init__(request.key, held)
        head, context = request.call, pool.context
        assert head is not None
        self._owner = owner
        self._context = context
        self._pool = pool
        self._link = link
        self._link_stream = request.stream
        self._block = head.block
        self._queued = request.data  # what has arrived before admission
        self.expires_ms = context.now_ms() + head.timeout_ms if head.timeout_ms else 0
        self._connection: GrpcConnection | None = None
        self._stream: Stream | None = None
        self._span: spans.OpenSpan | None = None
        self._allowed_bytes = WINDOW_BYTES  # what the server may send in all
        self._owed = self._closed_ms = 0
        self._is_uploaded = request.is_complete
        self._has_acknowledged = self._is_answered = self._is_blocked = False
        if parent := request.traceparent:
            if context.settings.traces:
                span = self._span = spans.OpenSpan(spans.DELIVER, parent)
                span.attributes["parti.partition"] = request.partition
                span.attributes["parti.epoch"] = request.epoch
                parent = span.traceparent
            self._block += encode_field(b"traceparent", parent.encode("latin-1"))
        if len(self._block) + len(self._queued) > SMALL_BYTES:
            context.buffers.watch(self, context.now_ms())

    # -- towards the server

    def proceed(self) -> None:
        self._pool.acquire(self)

    def on_connection(self, connection: GrpcConnection) -> None:
        """Admit the call and open its stream, unless it is too late or too large for the server."""
        block, now_ms = self._block, self._context.now_ms()
        if self.expires_ms:
            if now_ms >= self.expires_ms:
                self.refuse()
                return
            block += calls.timeout_field(self.expires_ms - now_ms)
        bytes_max = connection.http2.peer_header_list_bytes_max
        if not fits(block, bytes_max):  # grpc-java would close the connection that calls share
            self.refuse(too_large(f"the metadata exceeds the server's limit of {bytes_max} bytes"))
            return
        stream = self._stream = connection.http2.open_stream(block)
        assert stream is not None, "the connection has room"
        self._connection, self.started_ms = connection, now_ms
        connection.users[stream.id] = self
        if self.held is not None:
            self._owner.responding[self] = None
        if self._context.meter is not None:
            self.count_delivery(self._context.meter)
        data, self._queued, self._block = self._queued, b"", b""
        self._write(connection, stream, data)

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        if kind in (frames.DATA, frames.END):
            self._is_uploaded = kind == frames.END
            if self._connection is not None and self._stream is not None:
                self._write(self._connection, self._stream, data)
            else:
                self._queued += data
                self._context.buffers.watch(self, self._context.now_ms())
        elif kind == frames.WINDOW:
            self._allowed_bytes += number
            self._open_window()
        elif kind == frames.RESET:
            self.is_abandoned = True
            self._close("CANCELLED")

    def _write(self, connection: GrpcConnection, stream: Stream, data: bytes) -> None:
        if data:
            connection.http2.send_data(stream, data)
        if self._is_uploaded:
            connection.http2.end(stream)
        connection.flush_soon()
        self._owed += len(data)
        if stream.unsent:
            self._context.buffers.watch(self, self._context.now_ms())
        else:
            self._acknowledge()

    def _acknowledge(self) -> None:
        if self._is_uploaded:
            return
        if self._has_acknowledged and self._owed >= WINDOW_UPDATE_BYTES:
            self._link.send(self._link_stream, frames.WINDOW, self._owed)
            self._owed = 0
        elif not self._has_acknowledged and self._owed >= _FIRST_WINDOW_AFTER_BYTES:
            more = WINDOW_BYTES - INITIAL_WINDOW_BYTES
            self._link.send(self._link_stream, frames.WINDOW, self._owed + more)
            self._owed, self._has_acknowledged = 0, True

    def on_link_lost(self) -> None:
        self._close("CANCELLED")

    def on_link_congestion(self) -> None:
        self._is_blocked = False
        self._open_window()

    # -- from the server

    def on_event(self, event: Event) -> None:
        link = self._link
        if isinstance(event, DataReceived):
            if event.data:
                self._context.counts.server_has_answered = True
                if not self.streaming_ms:  # a unary call ends with its first reply
                    self.streaming_ms = self._context.now_ms()
                # Not at the headers, which some servers send before they begin to work.
                self._owner.answered(self)
                link.send(self._link_stream, frames.DATA, 0, event.data)
            self._open_window()
        elif isinstance(event, ResponseReceived):
            status = event.response.http_status
            self._answered(status)
            block = calls.relayed(event.response.fields, status)
            link.send(self._link_stream, frames.HEAD, status, block)
        elif isinstance(event, ResponseEnded):
            response = event.response
            block = calls.relayed(event.last, 0 if self._is_answered else response.http_status)
            self._answered(response.http_status)
            status = response.status()
            failed, inconclusive = status in _FAILED, status in _INCONCLUSIVE
            self.count_answer(self._context.counts, failed=failed, inconclusive=inconclusive)
            link.send(self._link_stream, frames.TRAILERS, status, block)
            self._close("")
        elif isinstance(event, DataSent):
            self._context.buffers.forget(self)
            self._acknowledge()
        elif event.stream.reset_code == errors.REFUSED_STREAM and not self._is_answered:
            send_refusal(link, self._link_stream)
            self._close("NOT_OWNER")
        elif event.stream.reset_code >= 0:
            self._on_reset(event.stream.reset_code)
        else:  # the gateway has rejected this response, or closed the connection that calls share
            is_alone = self._connection is not None and not self._connection.http2.closed
            self.cut("bad_response", BAD_RESPONSE if is_alone else "WORKER_LOST")

    def _on_reset(self, code: int) -> None:
        """End the call with the status that a gRPC client derives from the server's reset."""
        self._context.counts.cuts["server_lost"] += 1
        failed = code == errors.INTERNAL_ERROR
        self.count_answer(self._context.counts, failed=failed, inconclusive=not failed)
        why = f"{BAD_RESPONSE} the server has reset the call with the HTTP/2 error code {code}"
        self._link.send(self._link_stream, frames.RESET, statuses.of_reset(code), why.encode())
        self._close(BAD_RESPONSE)

    def _answered(self, http_status: int) -> None:
        self._is_answered = True
        if self._span is not None:
            self._span.end(self._context.counts, http_status)
            self._span = None

    def _open_window(self) -> None:
        connection, stream = self._connection, self._stream
        if connection is None or stream is None or stream.closed:
            return
        credit = self._allowed_bytes - stream.received_bytes
        if stream.receive_window >= min(credit, WINDOW_LOW_BYTES):
            return
        if not self._link.is_congested:
            connection.http2.grant(stream, credit)
            connection.flush_soon()
        elif not self._is_blocked:
            self._is_blocked = True
            self._link.blocked.append(self)

    def on_connection_lost(self, reason: str) -> None:
        self.cut(reason, "OWNER_LOST" if reason in ("lease_ended", "move") else "WORKER_LOST")

    # -- closing

    def cut_at_ms(self, finish_ms: int) -> int:
        """Count from the call's own start, so that endless streams do not hold up a split."""
        assert self.held is not None
        due_ms = self.held.deadline_ms(self.started_ms, self.streaming_ms, finish_ms)
        return due_ms if self.is_open else max(due_ms, self._closed_ms) + FLUSH_MS

    def wind_down(self) -> None:
        """Refuse the call if it has not begun."""
        if self._connection is None:
            self.refuse()

    def refuse(self, final: RefusalError | None = None) -> None:
        if self.is_open:
            assert self._connection is None, "the server has received nothing"
            send_refusal(self._link, self._link_stream, final)
            self._close(final.reason if final else "NOT_OWNER")

    def cut(self, reason: str, for_client: str = "OWNER_LOST") -> None:
        """Also reset the connection if the call has closed, but its last frames cannot leave."""
        if self._connection is None:
            self.refuse()
        elif self.is_open:
            self._context.counts.cuts[reason] += 1
            if for_client == "WORKER_LOST":
                self.report_break(self._context)
            text = _CAUSES.get(reason, f"the owner has ended the call: {reason}")
            self._link.send(self._link_stream, frames.RESET, 0, f"{for_client} {text}".encode())
            self._close(for_client)
        else:
            self._connection.reset(reason)

    def _close(self, error: str) -> None:
        if not self.is_open:
            return
        context, connection, stream = self._context, self._connection, self._stream
        self.is_open, self._closed_ms = False, context.now_ms()
        self._queued = self._block = b""
        context.buffers.forget(self)
        self._link.ends.pop(self._link_stream, None)
        if self._span is not None:
            self._span.end(context.counts, error=error)
        if connection is None or stream is None:
            self._pool.waiting.pop(self, None)
            self.on_written()
        else:
            connection.http2.reset(stream, errors.CANCEL)
            connection.release(self, stream.id)

    def on_written(self) -> None:
        self._connection = None
        self._owner.finished(self, self._context.now_ms())

    def unsent_bytes(self) -> int:
        return 0

    def held_bytes(self) -> int:
        unsent = self._stream.unsent_bytes() if self._stream is not None else 0
        return len(self._queued) + len(self._block) + unsent
