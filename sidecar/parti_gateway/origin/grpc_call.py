"""The origin's end of a gRPC call.

Messages pass as bytes. The request is kept until its response begins, from the owner's first WINDOW
on in `Copies`. It is sent again only after a REFUSE, which proves that the server has not processed
it. The client's window opens only as the owner's does, and the owner's only as the client reads.

A closed window is back pressure, however long it lasts: gRPC libraries reopen theirs only after the
application has read megabytes. The connection's pings detect a client that is gone.
"""

from typing import Final, Protocol

from parti_gateway import spans
from parti_gateway.access_log import Entry
from parti_gateway.context import Context
from parti_gateway.http import calls
from parti_gateway.http.refusals import RefusalError, lost, timed_out
from parti_gateway.http.routing import encoded_key
from parti_gateway.limits import SMALL_BYTES, WINDOW_LOW_BYTES, WINDOW_UPDATE_BYTES
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.meter import Timing
from parti_gateway.origin.dispatch import Dispatcher, backoff_ms
from parti_http2 import statuses
from parti_http2.frames import INITIAL_WINDOW_BYTES
from parti_http2.hpack import encode_field
from parti_http2.requests import Request
from parti_http2.server import ServerConnection
from parti_http2.stream import Stream

NEVER_MS: Final = 1 << 60
# The statuses that stand for HTTP's 5xx.
_ERRORS: Final = frozenset(
    {
        statuses.UNKNOWN,
        statuses.DEADLINE_EXCEEDED,
        statuses.UNIMPLEMENTED,
        statuses.INTERNAL,
        statuses.UNAVAILABLE,
        statuses.DATA_LOSS,
    }
)


class Carrier(Protocol):
    """The client's connection, as its calls use it."""

    def flush_soon(self) -> None:
        """Write the connection's output in the next loop iteration."""

    def forget(self, call: GrpcCall) -> None:
        """Stop counting a call whose stream has closed."""


class GrpcCall:
    """One call of a client, over all its attempts, until its stream has closed."""

    def __init__(
        self,
        context: Context,
        dispatcher: Dispatcher,
        carrier: Carrier,
        connection: ServerConnection,
        stream: Stream,
        entry: Entry | None,
    ) -> None:
        self.stream = stream
        self.route = ""
        self.key = b""
        self.features = frames.WITH_GRPC
        self.timing: Timing | None = None  # only if the meter has sampled the call
        self.expires_ms = NEVER_MS
        self.deadline_ms = self.retry_ms = self.epoch = 0
        self._context = context
        self._dispatcher = dispatcher
        self._carrier = carrier
        self._connection = connection
        self._entry = entry  # None without an access log
        self.began_ms = context.now_ms()
        self._link: Link | None = None
        self._span: spans.OpenSpan | None = None
        self._path = self._block = self._extra_fields = b""
        self._held: bytes | None = b""  # None once the owner has admitted the request
        self._allowed_bytes = INITIAL_WINDOW_BYTES  # what the client may send in all
        self._link_stream = self._owed = self._attempts = 0
        self._is_uploaded = False
        self._is_answered = False  # the response's head has been sent
        self._is_over = False  # the call has left the link and the queue for good
        self._is_blocked = False  # the call is in its link's `blocked`

    # -- from the client

    def begin(self, request: Request, caller: bytes, timeout_ms: int, *, is_minted: bool) -> None:
        """Route the call, whose `route` and `key` are set. A negative timeout means none."""
        settings, now_ms = self._context.settings, self.began_ms
        parents = calls.values_of(request, b"traceparent") if settings.traces else []
        if len(parents) == 1 and spans.is_sampled(parent := parents[0].decode("latin-1")):
            self._span = spans.OpenSpan(spans.SEND, parent)
            self._span.attributes["http.route"] = self.route
        self._path = request.path
        self._block = calls.forwarded(request, caller, is_traced=self._span is not None)
        if is_minted:
            self._extra_fields = encode_field(b"parti-key", self.key)
        if timeout_ms >= 0:
            self.expires_ms = now_ms + timeout_ms
        self.deadline_ms = min(now_ms + settings.owner_wait_ms, self.expires_ms)
        if len(self._block) > SMALL_BYTES:
            self._context.buffers.watch(self, now_ms)
        self._route(now_ms)

    def upload(self, data: bytes, *, last: bool) -> None:
        """Pass on bytes of the request."""
        if self._is_over:
            return
        self._is_uploaded = last
        if self._held is not None:
            self._held += data
            if len(self._held) > SMALL_BYTES:
                self._context.buffers.watch(self, self._context.now_ms())
        elif not self._is_answered:
            self._dispatcher.copies.extend(self, data)
        if self._link is not None and (data or last):
            self._link.send(self._link_stream, frames.END if last else frames.DATA, 0, data)
        if not last:
            self._open_window()

    def data_sent(self) -> None:
        """Reopen the owner's window, because the client has taken all that was queued for it."""
        self._context.buffers.forget(self)
        if self.stream.closed:
            self._carrier.forget(self)
        else:
            self._acknowledge()

    def abandon(self, reason: str = "CANCELLED") -> None:
        """End the call because its stream was reset."""
        self._leave("abandoned", "CANCELLED", reason)
        self._context.buffers.forget(self)
        self._carrier.forget(self)

    # -- towards the owner

    def _route(self, now_ms: int) -> None:
        if now_ms >= self.expires_ms:
            self.expire()
        else:
            self._dispatcher.route(self, now_ms)

    def send_on(self, link: Link, partition: int, epoch: int, wait_ms: int) -> None:
        block, key, held = self._block, self.key, self._held
        assert held is not None
        if key and (entry := self._entry) is not None:
            entry.partition, entry.owner = partition, self._dispatcher.table.owner_name(key)
        if key:
            key = encoded_key(key)
            block += calls.ownership_fields(key, partition, epoch)
        timeout_ms = 0
        if self.expires_ms != NEVER_MS:
            timeout_ms = max(self.expires_ms - self._context.now_ms(), 1)
        head = frames.CallHead(self._path, block, timeout_ms)
        opening = frames.Open(
            0, partition, epoch, key, 0, held, self._is_uploaded, "", head, wait_ms
        )
        if self._span is not None:
            opening.traceparent = self._span.traceparent
            self._span.attributes["parti.partition"] = partition
        self._link, self.epoch = link, epoch
        self._link_stream = link.open(self, opening)

    def _open_window(self) -> None:
        link, credit = self._link, self._allowed_bytes - self.stream.received_bytes
        if self.stream.receive_window >= min(credit, WINDOW_LOW_BYTES):
            return
        if link is None or not link.is_congested:
            self._connection.grant(self.stream, credit)
            self._carrier.flush_soon()
        elif not self._is_blocked:
            self._is_blocked = True
            link.blocked.append(self)

    def _acknowledge(self) -> None:
        if self._owed and self._link is not None:
            self._link.send(self._link_stream, frames.WINDOW, self._owed)
            self._owed = 0

    def _detach(self, *, resets: bool) -> None:
        """Leave the link or the waiting queue."""
        link, self._link, self._is_blocked = self._link, None, False
        if link is None:
            self._dispatcher.waiting.pop(self, None)
        elif link.ends.pop(self._link_stream, None) is not None and resets:
            link.send(self._link_stream, frames.RESET)

    # -- from the owner

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        if kind == frames.DATA:
            self._on_data(data)
        elif kind == frames.HEAD:
            self._count("answered")
            self._connection.send_headers(self.stream, data + self._extra_fields)
            self._carrier.flush_soon()
        elif kind == frames.TRAILERS:
            self._detach(resets=False)
            block = data if self._is_answered else data + self._extra_fields
            if number and number in _ERRORS:
                self._context.count_error("HANDLER_FAILED")
            self._finish("answered", number, block)
        elif kind == frames.WINDOW:
            if self._held is not None:
                self._dispatcher.copies.begin(self, self._held)
                self._held = None
            self._allowed_bytes += number
            self._open_window()
        elif kind == frames.REFUSE:
            self._on_refusal(number, data.decode())
        elif kind == frames.RESET:
            reason, _, text = data.decode().partition(" ")
            self._on_loss(reason, text, number)

    def on_link_lost(self) -> None:
        self._on_loss("OWNER_LOST", "the connection to the key's owner was lost")

    def on_link_congestion(self) -> None:
        self._is_blocked = False
        if self._link is not None:
            self._open_window()

    def _on_data(self, data: bytes) -> None:
        self._connection.send_data(self.stream, data)
        self._carrier.flush_soon()
        self._owed += len(data)
        if self._entry is not None:
            self._entry.sent_bytes += len(data)
        if self.stream.unsent:
            self._context.buffers.watch(self, self._context.now_ms())
        elif self._owed >= WINDOW_UPDATE_BYTES:
            self._acknowledge()

    def _on_refusal(self, status: int, why: str) -> None:
        self._detach(resets=False)
        if self._held is None:
            self._held = self._dispatcher.copies.take(self)
            self._allowed_bytes = INITIAL_WINDOW_BYTES
            self._context.buffers.watch(self, self._context.now_ms())
        if status:
            reason, _, text = why.partition(" ")
            self.fail(RefusalError(status, reason, text))
        elif self._held is None:
            text = "the server has refused the call, which is too large for the gateway to repeat"
            self.fail(RefusalError(503, "NOT_OWNER", text))
        else:
            now_ms = self._context.now_ms()
            self.retry_ms = now_ms + backoff_ms(self._attempts)
            self._attempts += 1
            self._route(now_ms)

    def _on_loss(self, reason: str, text: str, grpc_status: int = 0) -> None:
        if self._is_answered:
            self._context.counts.cuts["upstream"] += 1
        refusal = lost(reason, text)
        refusal.grpc_status = grpc_status
        self.fail(refusal)

    # -- ending

    def expire(self) -> None:
        """End the call because its deadline has passed."""
        self.fail(timed_out("the call's deadline has passed"))

    def fail(self, refusal: RefusalError) -> None:
        """End the call with the gateway's own status, after the data that has arrived."""
        if self._is_over:
            return
        # At a deadline, some servers reset the stream instead of sending a status.
        if self._context.now_ms() >= self.expires_ms:
            refusal = timed_out("the call's deadline has passed")
        self._context.count_refusal(refusal, is_answered=self._is_answered)
        block = calls.refusal_trailers(refusal, maybe_executed=self._link is not None)
        if not self._is_answered:
            block = calls.RESPONSE_HEAD + block
        self._finish(refusal.outcome, calls.status_of(refusal), block, refusal.reason)

    def cut(self, reason: str) -> None:
        """End the call at once, drop the data that it holds, and count the reason."""
        self._context.counts.cuts[reason] += 1
        refusal = RefusalError(503, "OVERLOADED", f"the gateway has ended the call: {reason}")
        self._connection.discard_unsent(self.stream)
        if self._is_over:  # its status was dropped with the data
            self._end_stream(calls.refusal_trailers(refusal, maybe_executed=True))
        else:
            self.fail(refusal)

    def _finish(self, outcome: str, status: int, block: bytes, error: str = "") -> None:
        name = statuses.NAMES[status]
        self._context.counts.responses[self.route, name] += 1
        self._leave(outcome, name, error)
        self._end_stream(block)

    def _end_stream(self, block: bytes) -> None:
        self._connection.end(self.stream, block)
        self._carrier.flush_soon()
        if self.stream.closed:
            self._carrier.forget(self)

    def _leave(self, outcome: str, status: str, error: str) -> None:
        if self._is_over:
            return
        self._is_over = True
        self._detach(resets=True)
        self._count(outcome, error)
        entry, log = self._entry, self._context.access_log
        if entry is not None and log is not None:
            entry.status, entry.reason = status, error
            log.end(entry, self._context.now_ms())

    def _count(self, outcome: str, error: str = "") -> None:
        """Count the call, unless it has been counted, and release what a repeat would need."""
        if not self._is_answered:
            self._is_answered = True
            counts = self._context.counts
            counts.requests[self.route, outcome] += 1
            if outcome != "abandoned":
                counts.began(self.route, self._context.now_ms() - self.began_ms)
                if self.timing is not None and self._context.meter is not None:
                    self._context.meter.answered(self.timing)
            if self._span is not None:
                self._span.end(counts, error=error)
            if self._held is None:
                self._dispatcher.copies.drop(self)
            self._held, self._block, self._span = None, b"", None

    def unsent_bytes(self) -> int:
        return 0

    def held_bytes(self) -> int:
        return len(self._held or b"") + len(self._block) + self.stream.unsent_bytes()
