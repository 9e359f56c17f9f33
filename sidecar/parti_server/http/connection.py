"""One connection to the HTTP port, driven by event loop callbacks.

Requests are handled one at a time. The next one starts when the client has read the response, and
reading pauses while a complete request is queued. Whenever the connection waits for the client it
has a `deadline`, which the server checks periodically.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Coroutine
from dataclasses import dataclass, field
from enum import IntEnum, auto
from http import HTTPStatus
from typing import Any, Final, Protocol, cast

from parti_server.http.events import KEEP_ALIVE, KEEP_ALIVE_S
from parti_server.http.exchange import (
    HttpRequest,
    HttpResponse,
    failure_response,
)
from parti_server.http.local_callers import is_loopback, is_relayed
from parti_server.http.request_reader import HEAD_BYTES_MAX, RequestReader
from parti_shard.errors import Executed, Failure, Reason

# The time to receive a request's head, and how long a body or a new connection may stay silent.
REQUEST_TIMEOUT_S = 10.0
ANSWER_TIMEOUT_S = 10.0  # how long a client may read nothing of a response
UNANSWERED_BYTES_MAX = 64 << 20  # limit of buffered request bytes per client group
UNREAD_BODIES_MAX = 64  # limit of a group's unread responses, in multiples of the largest body
OTHER_ROUTE = "other"  # unknown paths share one metric label, to bound cardinality

_STATUS_LINES: Final = {
    each.value: f"HTTP/1.1 {each.value} {each.phrase}\r\n" for each in HTTPStatus
}
_NO_ROOM = Failure(
    Reason.OVERLOADED,
    Executed.NO,
    f"pending requests fill the limit of {UNANSWERED_BYTES_MAX} bytes: retry later",
)


class State(IntEnum):
    """The position of a connection in its cycle of requests and responses."""

    NEW = auto()  # the connection is not admitted yet, or was refused
    READY = auto()  # can dispatch the next request
    HANDLING = auto()  # a handler has a request
    HANDLING_LAST = auto()  # a handler has the last request that will be served
    FINISHED = auto()  # the last response is written; the connection is closing


class Input(IntEnum):
    """The state of the receiving half of a connection."""

    OPEN = auto()
    PAUSED = auto()  # reading is paused until the requests already received are answered
    EOF = auto()


_NEXT_STATES: Final[dict[State, tuple[State, ...]]] = {
    State.NEW: (State.READY,),
    State.READY: (State.HANDLING, State.HANDLING_LAST),
    State.HANDLING: (State.READY, State.HANDLING_LAST),
    State.HANDLING_LAST: (State.FINISHED,),
    State.FINISHED: (),
}
_HANDLING: Final = (State.HANDLING, State.HANDLING_LAST)
_CLOSING: Final = (State.HANDLING_LAST, State.FINISHED)


@dataclass(slots=True)
class Callers:
    """A group of clients (local or remote) with its own limits, so neither starves the other."""

    connections_max: int
    idle_s: float
    # the open connections, oldest first
    connections: dict[Connection, None] = field(default_factory=dict)
    unanswered_bytes: int = 0
    # unread response bytes, oldest first
    unread: dict[Connection, int] = field(default_factory=dict)

    @property
    def held_max(self) -> int:
        """The connection count above which keep-alive is disabled, to leave room for probes."""
        return self.connections_max * 3 // 4


class Server(Protocol):
    """The part of `HttpServer` that a connection uses."""

    answers: Counter[tuple[str, int]]
    body_bytes_max: int
    connections_refused: int

    def admit(self, connection: Connection, *, local: bool) -> Callers | None: ...
    def dispatch(self, request: HttpRequest, connection: Connection) -> None: ...
    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...


class Connection(asyncio.Protocol):
    """Reads requests from one client, dispatches them in order and writes the responses."""

    _transport: asyncio.Transport
    _callers: Callers
    _reader: RequestReader

    def __init__(self, server: Server) -> None:
        self._server = server
        self._now = asyncio.get_running_loop().time
        self.deadline = self._now() + REQUEST_TIMEOUT_S
        self.route = OTHER_ROUTE  # the route of the request that is being answered
        self._state = State.NEW
        self._input = Input.OPEN
        self._method = ""  # the HTTP method of the request that is being answered
        self._advancing = False  # guards `_advance` against re-entry
        self._counted_bytes = 0
        self.blocked: asyncio.Event | None = None  # present while writing is paused
        self._streaming: asyncio.Task[None] | None = None
        self._unread_bytes = 0  # the size of the write buffer when the wait for the reader began
        self._stall_s = 0.0  # `HttpResponse.stall_s`, while a `Streaming` handler writes the body

    @property
    def is_idle(self) -> bool:
        """Whether the connection is idle or has only an incomplete request."""
        return self._state not in _HANDLING and self.blocked is None

    @property
    def is_writing(self) -> bool:
        """Whether part of a response is still in the write buffer."""
        return self._streaming is None and self._transport.get_write_buffer_size() > 0

    def abort(self) -> None:
        """Close the connection at once, discarding unsent bytes."""
        self._callers.connections.pop(self, None)
        self._callers.unread.pop(self, None)
        self._transport.abort()

    def expire(self) -> None:
        """Handle an expired deadline: wait on for a client that reads, send a keep-alive on an
        event stream, answer an incomplete request with 408, otherwise abort.
        """
        if 0 < self._transport.get_write_buffer_size() < self._unread_bytes:
            self._await_reader()
        elif self._stall_s and self.blocked is None:
            self.deadline = self._now() + KEEP_ALIVE_S
            self._transport.write(KEEP_ALIVE)
        elif self._state is State.READY and self.blocked is None and self._reader.within_request:
            text = (
                f"408 a request head may take {REQUEST_TIMEOUT_S:g} s, and a body pause as long\n"
            )
            self._reader.refusal = HttpResponse(HTTPStatus.REQUEST_TIMEOUT, text.encode())
            self._advance()
        else:
            self.abort()

    # -- called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        peer = str((transport.get_extra_info("peername") or ("",))[0])
        relayed = is_relayed(peer, str((transport.get_extra_info("sockname") or ("",))[0]))
        callers = self._server.admit(self, local=is_loopback(peer) and not relayed)
        if callers is None:
            transport.close()
            return
        self._callers = callers
        self._move_to(State.READY)
        self._reader = RequestReader(peer, self._server.body_bytes_max, relayed=relayed)

    def data_received(self, data: bytes) -> None:
        if self._state in _CLOSING:
            return
        reader = self._reader
        self._counted_bytes += len(data)
        self._callers.unanswered_bytes += len(data)
        body_bytes = len(reader.body)
        reader.feed(data)
        if not reader.requests:
            self._part_received(body_has_grown=len(reader.body) > body_bytes)
        if self._state not in _HANDLING and self.blocked is None:
            self._advance()
        elif self._input is Input.OPEN:
            self._input = Input.PAUSED
            self._transport.pause_reading()

    def eof_received(self) -> bool:
        """Handle the client's half-close: still answer its requests, but stop an event stream."""
        self._input = Input.EOF
        if self._streaming is not None:
            self.abort()
        elif self._state not in _HANDLING:
            self._advance()
        return True

    def pause_writing(self) -> None:
        self.blocked = asyncio.Event()
        self._await_reader()
        unread, server = self._callers.unread, self._server
        unread[self] = self._unread_bytes
        # Above the limit, abort the connections whose responses have been unread longest.
        while len(unread) > 1 and sum(unread.values()) > UNREAD_BODIES_MAX * server.body_bytes_max:
            server.connections_refused += 1
            next(iter(unread)).abort()

    def resume_writing(self) -> None:
        self._callers.unread.pop(self, None)
        self._unread_bytes = 0
        blocked, self.blocked = self.blocked, None
        if blocked is not None:
            blocked.set()
        if self._state in _HANDLING:
            self.deadline = self._now() + KEEP_ALIVE_S if self._stall_s else math.inf
        else:
            # Continue in the next loop iteration, because the transport is still writing.
            asyncio.get_running_loop().call_soon(self._answered)

    def connection_lost(self, _error: Exception | None) -> None:
        if self._state is State.NEW:
            return
        self._callers.connections.pop(self, None)
        self._callers.unread.pop(self, None)
        if self._streaming is not None:
            self._streaming.cancel()
            self._streaming = None  # its error references this connection, and keeps the request
        self._count(0)

    # -- requests and responses

    def _move_to(self, state: State) -> None:
        assert state in _NEXT_STATES[self._state], f"{self._state.name} -> {state.name}"
        self._state = state

    def _await_reader(self) -> None:
        """Give the client time to read a part of the write buffer."""
        self._unread_bytes = self._transport.get_write_buffer_size()
        self.deadline = self._now() + (self._stall_s or ANSWER_TIMEOUT_S)

    def _part_received(self, *, body_has_grown: bool) -> None:
        reader = self._reader
        if self._state not in _HANDLING and reader.within_request:
            deadline = self._now() + REQUEST_TIMEOUT_S
            is_extended = body_has_grown and self.blocked is None
            self.deadline = deadline if is_extended else min(self.deadline, deadline)
        is_large = len(reader.body) > HEAD_BYTES_MAX
        if is_large and self._callers.unanswered_bytes > UNANSWERED_BYTES_MAX:
            reader.refusal = failure_response(_NO_ROOM)
            reader.body.clear()

    def _count(self, held_bytes: int) -> None:
        self._callers.unanswered_bytes += held_bytes - self._counted_bytes
        self._counted_bytes = held_bytes

    def _advance(self) -> None:
        """Dispatch queued requests until one is pending. Loops because handlers may respond
        inline.
        """
        reader, transport = self._reader, self._transport
        self._advancing = True
        while self._state not in _HANDLING and self.blocked is None and not transport.is_closing():
            if reader.requests and self._state is State.READY:
                request, more = reader.requests.popleft()
                self._move_to(State.HANDLING if more else State.HANDLING_LAST)
                self._method, self.deadline = request.method, math.inf
                self._server.dispatch(request, self)
            elif reader.refusal is not None and self._state is State.READY:
                self._move_to(State.HANDLING_LAST)
                self.route, self._method = OTHER_ROUTE, ""
                self.respond(reader.refusal)
            else:
                self._await_caller()
                break
        self._advancing = False

    def _await_caller(self) -> None:
        reader, transport = self._reader, self._transport
        self._count(len(reader.body))
        finished = self._state is State.FINISHED
        all_read = reader.refusal is None and self._input is Input.OPEN
        if self._input is Input.EOF or (finished and all_read):
            self._await_reader()
            transport.close()
            return
        if self._input is Input.PAUSED:
            self._input = Input.OPEN
            transport.resume_reading()
        if finished:
            self._linger()
        elif reader.awaits_continue:
            reader.awaits_continue = False
            transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def _linger(self) -> None:
        """Half-close the connection. A full close could reset a writing client and lose the
        response.
        """
        self.deadline = self._now() + ANSWER_TIMEOUT_S
        try:
            self._transport.write_eof()
        except OSError:
            self.abort()

    def respond(self, response: HttpResponse) -> None:
        """Write the response to the request that was dispatched last."""
        self._server.answers[self.route, response.status] += 1
        if self._transport.is_closing():
            return
        crowded = len(self._callers.connections) > self._callers.held_max
        if (response.stall_s or crowded) and self._state is State.HANDLING:
            self._move_to(State.HANDLING_LAST)
        last, is_head = self._state is State.HANDLING_LAST, self._method == "HEAD"
        head = _head(response, last=last)
        self._transport.write(head if is_head else head + response.body)
        if self.has_open_body(response):
            self._stall_s, self.deadline = response.stall_s, self._now() + KEEP_ALIVE_S
            return
        self._move_to(State.FINISHED if last else State.READY)
        self._answered()

    def _answered(self) -> None:
        if (
            self.blocked is None
            and self._state not in _HANDLING
            and not self._transport.is_closing()
        ):
            self.deadline = self._now() + self._callers.idle_s
            if not self._advancing:
                self._advance()

    # -- streamed responses

    def serve(self, work: Coroutine[Any, Any, None]) -> None:
        """Answer the last request in a task, which is cancelled if the client leaves."""
        self._streaming = self._server.spawn(work)

    def has_open_body(self, response: HttpResponse) -> bool:
        """Return whether pieces follow this response, until `end_body`."""
        return bool(response.stall_s) and self._method != "HEAD"

    def respond_whole(self, response: HttpResponse) -> None:
        """End the work of `serve` with a response that no pieces follow."""
        self._streaming = None
        self.respond(response)

    def write_piece(self, piece: bytes) -> bool:
        """Write a part of an open-ended body; return False if the connection is closing."""
        if self._transport.is_closing():
            return False
        self._transport.write(piece)
        return True

    def end_body(self) -> None:
        """Close the connection once the client has read the open-ended body."""
        self._await_reader()
        self._streaming, self._stall_s = None, 0.0
        self._transport.close()


def _head(response: HttpResponse, *, last: bool) -> bytes:
    """Encode the status line and headers. A streamed response has no Content-Length."""
    lines = "" if response.stall_s else f"content-length: {len(response.body)}\r\n"
    for name, value in response.headers:
        lines += f"{name}: {value}\r\n"
    if last:
        lines += "connection: close\r\n"
    return (
        f"{_STATUS_LINES[response.status]}content-type: {response.content_type}\r\n"
        f"cache-control: no-store\r\n{lines}\r\n"
    ).encode("latin-1")
