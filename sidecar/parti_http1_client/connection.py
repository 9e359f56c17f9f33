"""One connection to the application. It carries one request at a time.

Each request's `Response` is ended exactly once, unless this side closes the connection first.
"""

import asyncio
from collections.abc import Callable
from typing import Final, cast

import httptools

from parti_http1_client.dialling import Endpoint, acknowledge_at_once, dial, skip_time_wait
from parti_http1_client.stream_ends import closes_late

HEAD_BYTES_MAX: Final = 64 << 10
EXCERPT_BYTES: Final = 1_024  # how much of a body `fetch` keeps by default, for messages
_FIRST_FINAL_STATUS: Final = 200
_BROKEN: Final = "the application closed the connection before it had answered"


class Response:
    """Collects one response. A subclass may instead process it while it arrives."""

    acknowledges_at_once = True  # see `acknowledge_at_once`; it costs a system call for each read
    status = 0  # 0 until the head has arrived, and again if the response breaks off
    failure = ""  # why there is no complete response
    error: OSError | None = None  # set by `fetch` if connecting failed or the time ran out
    has_length = False  # otherwise the body ends with the connection, and a crash cuts it unnoticed
    size_bytes = 0

    def __init__(self, bytes_max: int = 0) -> None:
        self.headers: dict[bytes, bytes] = {}  # with lowercase names
        self.bytes_max = bytes_max
        self.parts: list[bytes] = []

    def began(self) -> None:
        """React to the arrival of status and headers."""

    def received(self, part: bytes) -> None:
        """Keep the body until it exceeds `bytes_max`. The rest is read and counted."""
        if self.size_bytes <= self.bytes_max:
            self.parts.append(part)
        self.size_bytes += len(part)

    def ended(self) -> None:
        """React to the end of the response, or to its failure."""

    @property
    def text(self) -> str:
        """The status and the start of the body, or the failure, for logs and errors."""
        if not self.status:
            return self.failure
        body = b"".join(self.parts)[:EXCERPT_BYTES].decode(errors="replace").strip()
        return f"HTTP {self.status}: {body}" if body else f"HTTP {self.status}"


class Connection(asyncio.Protocol):
    """Sends requests and parses their responses; httptools calls the `on_...` methods.

    `on_hangup` is called if the application closes the connection while it is idle.
    """

    _transport: asyncio.Transport
    _parser: httptools.HttpResponseParser

    def __init__(self, on_hangup: Callable[[], None] | None = None) -> None:
        self.is_open = False
        self.is_spent = False  # it carries no more requests, even while it is open
        self._on_hangup = on_hangup
        self._response: Response | None = None
        self._head_bytes = 0
        self._complete = self._keep = self._paused = False

    def ask(self, request: bytes, response: Response) -> None:
        """Send a request, and pass what arrives to `response`."""
        self._response, self._head_bytes, self._complete = response, 0, False
        self._transport.write(request)

    def pause(self, *, paused: bool) -> None:
        """Stop or resume reading."""
        if paused != self._paused and self.is_open:
            self._paused = paused
            (self._transport.pause_reading if paused else self._transport.resume_reading)()

    def close(self) -> None:
        """Close the connection without ending the response."""
        self._response = None
        if self.is_open:
            self.is_open = False
            self._transport.abort()

    def _end(self, failure: str = "", *, keep: bool = False) -> None:
        response, self._response, was_open = self._response, None, self.is_open
        if not keep:
            self.close()
        if response is not None:
            if failure:
                response.status, response.failure = 0, failure
            response.ended()
        elif was_open and not self.is_spent and self._on_hangup is not None:
            self._on_hangup()

    # -- called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # for scripts
        self.is_open = True

    def data_received(self, data: bytes) -> None:
        response = self._response
        if response is None:  # such as a 408 before the server closes an idle connection
            self._end()
            return
        self._head_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            text = f"the answer of the application is not HTTP/1.1: {error}"
            self._end("" if self._complete else text)
            return
        if self._complete:
            self._end(keep=self._keep and not self._transport.get_write_buffer_size())
        elif self._head_bytes > HEAD_BYTES_MAX:
            size = f"more than {HEAD_BYTES_MAX} bytes of headers"
            self._end(f"the answer of the application has {size}")
        elif response.acknowledges_at_once:
            acknowledge_at_once(self._transport)

    def eof_received(self) -> None:
        """Complete a response that has no length; any other pending response is broken."""
        response = self._response
        self._end("" if response and response.status and not response.has_length else _BROKEN)

    def connection_lost(self, _error: Exception | None) -> None:
        self._end(_BROKEN)
        del self._parser  # breaks a reference cycle, as the garbage collector runs rarely

    # -- called by the parser

    def on_message_begin(self) -> None:
        # Reject a second response, so that it is not matched to the next request.
        if self._complete:
            raise ValueError("the application sent a second response to one request")

    def on_header(self, name: bytes, value: bytes) -> None:
        if self._response is not None:
            self._response.headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        response, status, self._head_bytes = self._response, self._parser.get_status_code(), 0
        if response is None:
            return
        headers = response.headers
        if status < _FIRST_FINAL_STATUS:
            headers.clear()
            return
        response.status = status
        response.has_length = b"content-length" in headers or b"transfer-encoding" in headers
        response.began()

    def on_body(self, part: bytes) -> None:
        self._head_bytes = 0
        if self._response is not None:
            self._response.received(part)

    def on_message_complete(self) -> None:
        if self._response is not None and self._response.status:
            self._complete, self._keep = True, self._parser.should_keep_alive()
            if _is_chunked_event_stream(self._response.headers):
                self._end_stream(self._response.headers)

    def _end_stream(self, headers: dict[bytes, bytes]) -> None:
        connection, server = headers.get(b"connection", b""), headers.get(b"server", b"")
        is_late = closes_late(connection, server, has_date=b"date" in headers)
        self.is_spent, self._keep = True, self._keep and is_late
        skip_time_wait(self._transport)


def _is_chunked_event_stream(headers: dict[bytes, bytes]) -> bool:
    if b"transfer-encoding" not in headers:
        return False
    return headers.get(b"content-type", b"").lower().startswith(b"text/event-stream")


class _Awaited(Response):
    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max)
        self.over = asyncio.Event()

    def ended(self) -> None:
        self.over.set()


async def fetch(
    endpoint: Endpoint, request: bytes, timeout_s: float, bytes_max: int = EXCERPT_BYTES
) -> Response:
    """Send one request on a new connection, and return its response or failure.

    An empty request only tests whether the application accepts connections.
    """
    response = _Awaited(bytes_max)
    try:
        async with asyncio.timeout(timeout_s):
            connection = await dial(endpoint, Connection)
            try:
                if request and connection.is_open:
                    connection.ask(request, response)
                    await response.over.wait()
                elif request:
                    response.failure = _BROKEN
            finally:
                connection.close()
    except OSError as error:
        response.status, response.error = 0, error
        silent = isinstance(error, TimeoutError)
        response.failure = f"silent for {timeout_s:g} s" if silent else str(error) or repr(error)
    return response
