"""The origin's end of a stream: one request with its response, or one WebSocket.

The request is kept until the owner has admitted it, so that a refused request can be sent again.
After an unknown outcome, only a safe method without a body is repeated, and only before any answer.
The request itself may be what kills servers, so the second server that is lost with it is the last.
"""

import logging
from typing import Final, Protocol

from parti_common.logs import event
from parti_gateway import spans
from parti_gateway.access_log import Entry
from parti_gateway.context import SERVER_ERROR_MIN, Context
from parti_gateway.deadlines import Deadlines
from parti_gateway.http.refusals import BAD_RESPONSE, RefusalError, lost, timed_out, unavailable
from parti_gateway.http.requests import Request
from parti_gateway.http.responses import FOR_HEAD, FOR_HTTP10, FOR_UPGRADE, SWITCHING_PROTOCOLS
from parti_gateway.http.routing import encoded_key
from parti_gateway.http.websocket import ServerFrames
from parti_gateway.limits import HELD_BYTES, SMALL_BYTES, WINDOW_BYTES, WINDOW_UPDATE_BYTES
from parti_gateway.links import frames
from parti_gateway.links.link import Link
from parti_gateway.meter import Timing
from parti_gateway.origin.dispatch import Dispatcher, backoff_ms

REPEATS_MAX: Final = 2  # after unknown outcomes
# Before a repeat in the same epoch, so that a server that is still exiting does not count twice.
SERVER_LOST_PAUSE_MS: Final = 250
_SAFE_METHODS: Final = frozenset((b"GET", b"HEAD", b"OPTIONS"))
_LOGGED_PATH_BYTES: Final = 200

_log = logging.getLogger(__name__)


class ClientSide(Protocol):
    """The client's connection, as its current exchange uses it."""

    is_write_paused: bool

    def write(self, data: bytes) -> None: ...
    def write_head(self, status: int, data: bytes, extra_headers: bytes) -> None: ...
    def update_reading(self) -> None: ...
    def tunnel_opened(self, head: bytes, extra_headers: bytes) -> None: ...
    def go_away(self) -> None: ...
    def exchange_ended(self) -> None: ...
    def answer_and_close(self, response: bytes) -> None: ...
    def cut(self, reason: str) -> None: ...


class Exchange:
    """One request of a client, over all its attempts."""

    __slots__ = (
        "_attempts",
        "_body_at",
        "_client",
        "_context",
        "_credit",
        "_dispatcher",
        "_entry",
        "_extra_headers",
        "_has_failed",
        "_has_lost_server",
        "_head",
        "_link",
        "_owed",
        "_repeats",
        "_request",
        "_route",
        "_span",
        "_stream",
        "_timeout",
        "began_ms",
        "deadline_ms",
        "epoch",
        "features",
        "held",
        "is_keyless",
        "is_uploaded",
        "key",
        "only_uploads",
        "retry_ms",
        "timing",
        "tunnel",
    )

    def __init__(
        self,
        context: Context,
        dispatcher: Dispatcher,
        client: ClientSide,
        request: Request,
        entry: Entry | None,
        timeout: Deadlines[Exchange] | None,
    ) -> None:
        self._context = context
        self._dispatcher = dispatcher
        self._client = client
        self._request: Request | None = request  # None once the response has begun
        self._entry = entry  # None without an access log, and once the line is written
        self._timeout = timeout
        self._link: Link | None = None
        self._span: spans.OpenSpan | None = None
        self.timing: Timing | None = None  # only if the meter has sampled the request
        self.tunnel: ServerFrames | None = None
        self.is_keyless = False  # the key only chooses an owner, and the server does not get it
        self.only_uploads = False  # the response is complete, but the request's body is not
        self._has_lost_server = self._has_failed = False
        self.features = 0
        self._stream = self._owed = self._attempts = self._repeats = self.epoch = self.retry_ms = 0

    def begin(
        self, route: str, key: bytes, head: bytes, body: bytes, extra_headers: bytes, *, last: bool
    ) -> None:
        """Route the request, of which `body` has arrived so far; `last` if that is all of it."""
        assert self._request is not None
        settings, now_ms = self._context.settings, self._context.now_ms()
        self._route, self.key, self._extra_headers = route, key, extra_headers
        if settings.traces and spans.is_sampled(parent := self._request.traceparent):
            self._span = spans.OpenSpan(spans.SEND, parent)
            self._span.attributes["http.route"] = route
            head = self._span.written_into(head)
        self._head = head
        self.held: bytes | None = body  # None once the request cannot be repeated
        self._body_at = 0  # where the body begins in `held`
        self.is_uploaded = last
        self._credit = HELD_BYTES - len(body)
        self.began_ms, self.deadline_ms = now_ms, now_ms + settings.owner_wait_ms
        if self._timeout is not None:
            self._timeout.start(self, now_ms)
        self._dispatcher.route(self, now_ms)

    @property
    def is_answered(self) -> bool:
        """Whether the final response has begun."""
        return self._request is None

    @property
    def is_blocked(self) -> bool:
        """Whether the client's bytes must wait, because the window or the link is full."""
        link = self._link
        if self.is_uploaded:
            return False
        return self._credit <= 0 or (link is not None and link.is_congested)

    # -- towards the owner

    def send_on(self, link: Link, partition: int, epoch: int, wait_ms: int) -> None:
        request, key, held = self._request, self.key, self.held
        assert request is not None
        assert held is not None
        if self._body_at:
            held = held[self._body_at :]
        if key and (entry := self._entry) is not None:
            entry.partition, entry.owner = partition, self._dispatcher.table.owner_name(key)
        if self.is_keyless:
            key = b""
        if key:
            key = encoded_key(key)
            form = b"%bParti-Key: %b\r\nParti-Partition: %d\r\nParti-Epoch: %d\r\n\r\n%b"
            data = form % (self._head, key, partition, epoch, held)
        else:
            data = b"%b\r\n%b" % (self._head, held)
        if len(held) > SMALL_BYTES:
            # All waiting requests may be sent at once, so a second copy would double their memory.
            self.held, self._body_at = data, len(data) - len(held)
        flags = FOR_HEAD if request.method == b"HEAD" else FOR_UPGRADE if request.is_upgrade else 0
        flags |= FOR_HTTP10 if request.is_http10 else 0
        opening = frames.Open(0, partition, epoch, key, flags, data, self.is_uploaded)
        opening.wait_ms = wait_ms
        if self._timeout is not None:
            expires_ms = self.began_ms + self._timeout.duration_ms
            opening.timeout_ms = max(expires_ms - self._context.now_ms(), 1)
        if self._span is not None:
            opening.traceparent = self._span.traceparent
            self._span.attributes["parti.partition"] = partition
        self._link, self.epoch = link, epoch
        self._stream = link.open(self, opening)
        if not self.is_uploaded:
            self._credit = HELD_BYTES - len(data)
            self._update_reading()

    def upload(self, data: bytes, *, last: bool = False) -> None:
        """Pass on bytes of the request's body or of the tunnel."""
        link = self._link
        if self.held is not None:
            self.held += data
        self.is_uploaded = last
        self._credit -= len(data)
        if link is not None and (data or last):
            link.send(self._stream, frames.END if last else frames.DATA, 0, data)
        if last and self.only_uploads:
            self._complete(0)
        elif self._credit <= 0 or (link is not None and link.is_congested):
            self._update_reading()

    def _update_reading(self) -> None:
        if self._link is not None and self._link.is_congested:
            self._link.blocked.append(self)
        self._client.update_reading()

    def acknowledge(self) -> None:
        """Reopen the owner's window by the bytes that the client has consumed."""
        if self._owed and self._link is not None:
            self._link.send(self._stream, frames.WINDOW, self._owed)
            self._owed = 0

    def abandon(self, reason: str) -> None:
        """End the exchange because its client is gone; `reason` is empty unless it was reset."""
        # A tunnel ends in order, so that the server still gets all that the client has sent.
        self._detach(frames.RESET if self.tunnel is None else frames.END)
        self._count("abandoned", error="CANCELLED")
        self._end(reason or ("CANCELLED" if self.tunnel is None else ""))

    def time_out(self) -> None:
        """End the exchange because its route's timeout has passed."""
        self.fail(timed_out("the response was not complete within the timeout of its route"))

    def stop(self) -> None:
        """End the exchange because this member cannot wait for it any longer."""
        if self.is_answered:
            self._client.cut("stopping")
        else:
            refusal = unavailable if self._link is None else lost
            self.fail(refusal("DRAINING", "the gateway that received the request has stopped"))

    def fail(self, refusal: RefusalError) -> None:
        """Answer with the gateway's own error, or reset the client if the response has begun."""
        request = self._request
        maybe_executed = self._link is not None or self._repeats > 0
        self._detach(frames.RESET)
        if request is None:
            if not self._has_failed:
                self._context.count_refusal(refusal, is_answered=True)
            self._end(refusal.reason)
            if refusal.outcome == "timed_out":
                self._client.cut("timeout")
            else:
                self._client.cut("invalid" if refusal.status < 500 else "upstream")
            return
        if self._repeats and refusal.status == 503:
            refusal = lost("OWNER_LOST", f"the first owner was lost, and {refusal.text}")
        self._context.count_refusal(refusal)
        self._count(refusal.outcome, refusal.status, refusal.reason)
        if refusal.status >= 500 and request.is_event_source:
            response = refusal.event_stream(request.origin, maybe_executed=maybe_executed)
        else:
            with_body = request.method != b"HEAD"
            response = refusal.response(maybe_executed=maybe_executed, with_body=with_body)
        self._end(refusal.reason, len(response))
        self._client.answer_and_close(response)

    def _detach(self, farewell: int | None = None) -> None:
        """Leave the link, sending a last frame of kind `farewell`, or leave the waiting queue."""
        link, self._link = self._link, None
        if link is None:
            self._dispatcher.waiting.pop(self, None)
        elif link.ends.pop(self._stream, None) is not None and farewell is not None:
            link.send(self._stream, farewell)

    def _count(self, outcome: str, status: int = 0, error: str = "") -> None:
        """Count the request, unless it has been counted, and release what a repeat would need."""
        if self._request is not None:
            counts = self._context.counts
            counts.requests[self._route, outcome] += 1
            if status:
                counts.responses[self._route, str(status)] += 1
                counts.began(self._route, self._context.now_ms() - self.began_ms)
                if self._entry is not None:
                    self._entry.status = status
                if self.timing is not None and self._context.meter is not None:
                    self._context.meter.answered(self.timing)
            if self._span is not None:
                self._span.end(counts, status, error)
            self._request = self.held = self._span = None
            self._head = b""

    def _end(self, reason: str, last_bytes: int = 0) -> None:
        """Stop the timeout, and write the line of the access log unless it has been written."""
        self._stop_timeout()
        entry, log = self._entry, self._context.access_log
        if entry is not None and log is not None:
            self._entry, entry.reason = None, reason
            entry.sent_bytes += last_bytes
            log.end(entry, self._context.now_ms())

    def _stop_timeout(self) -> None:
        if self._timeout is not None:
            self._timeout.stop(self)

    def _complete(self, last_bytes: int) -> None:
        """End the exchange in order, after the last bytes of its response have been written."""
        self._detach()
        self._end("", last_bytes)
        self._client.exchange_ended()

    # -- from the owner

    def on_frame(self, kind: int, number: int, data: bytes) -> None:
        if kind == frames.DATA:
            self._repeats = REPEATS_MAX if self._request is not None else 0  # it is a 1xx response
            self._client.write(data if self.tunnel is None else self.tunnel.feed(data))
            self._consumed(len(data))
            if number == frames.RESPONSE_ENDS:
                self._on_early_end()
        elif kind in (frames.RESPONSE, frames.HEAD):
            self._on_head(number, data, last=kind == frames.RESPONSE)
        elif kind == frames.END:
            self._client.write(data)
            self._complete(len(data))
        elif kind == frames.WINDOW:
            if self._request is not None and self._request.length:
                self.held = None
            self._credit += number
            self._update_reading()
        elif kind == frames.REFUSE:
            self._on_refusal(number, data.decode())
        elif kind == frames.RESET:
            self._on_loss(data.decode())
        elif kind == frames.GO_AWAY:
            self.go_away()

    def go_away(self) -> None:
        """Close the exchange with code 1012, if it is a WebSocket."""
        self._client.go_away()

    def on_link_lost(self) -> None:
        self._on_loss("OWNER_LOST")

    def on_link_congestion(self) -> None:
        if self._link is not None:
            self._update_reading()

    def _consumed(self, size: int) -> None:
        if self._entry is not None:
            self._entry.sent_bytes += size
        self._owed += size
        if self._owed >= WINDOW_UPDATE_BYTES and not self._client.is_write_paused:
            self.acknowledge()

    def _on_head(self, status: int, data: bytes, *, last: bool) -> None:
        self._count("answered", status)
        if status >= SERVER_ERROR_MIN:
            self._has_failed = True
            self._context.count_error("HANDLER_FAILED")
        if status == SWITCHING_PROTOCOLS:
            self.tunnel, self.is_uploaded, self._credit = ServerFrames(), False, WINDOW_BYTES
            self._stop_timeout()
            self._client.tunnel_opened(data, self._extra_headers)
        else:
            self._client.write_head(status, data, self._extra_headers)
        if last:
            self._complete(len(data))
        else:
            self._consumed(len(data))

    def _on_early_end(self) -> None:
        if self.is_uploaded:
            self._complete(0)
            return
        self.only_uploads = True
        self._stop_timeout()
        self._client.update_reading()

    def _on_refusal(self, status: int, why: str) -> None:
        self._detach()
        if status:
            self.fail(RefusalError(status, *why.split(" ", 1)))
        else:
            self._try_again()

    def _on_loss(self, reason: str) -> None:
        request = self._request
        is_safe = request is not None and request.method in _SAFE_METHODS and not request.length
        if reason == BAD_RESPONSE:
            text = "the server's response is invalid HTTP/1.1; the log of its sidecar says why"
            self.fail(lost(reason, text))
        elif request is not None and reason == "WORKER_LOST" and self._has_lost_server:
            # Without the query and the headers, as in the access log: a key there may be a secret.
            path = request.target.partition(b"?")[0][:_LOGGED_PATH_BYTES].decode("latin-1")
            text = "a request may be killing servers"
            partition = self._dispatcher.table.find(self.key)[0]
            event(_log, text, level=logging.WARNING, path=path, partition=partition)
            text = "a server was lost twice while it held this request, so it is not sent again"
            self.fail(lost(reason, text))
        elif is_safe and self._repeats < REPEATS_MAX:
            self._has_lost_server = self._has_lost_server or reason == "WORKER_LOST"
            self._detach()
            self._repeats += 1
            self.deadline_ms = self._context.now_ms() + self._context.settings.owner_wait_ms
            self._try_again(SERVER_LOST_PAUSE_MS if reason == "WORKER_LOST" else 0)
        else:
            self.fail(lost(reason, "the owner or its server was lost before it answered"))

    def _try_again(self, pause_ms_min: int = 0) -> None:
        now_ms = self._context.now_ms()
        self.retry_ms = now_ms + max(backoff_ms(self._attempts), pause_ms_min)
        self._attempts += 1
        self._dispatcher.route(self, now_ms)
        self._client.update_reading()
