"""One connection to the HTTP worker, carrying one request at a time.

Each request produces exactly one `Answer`, unless the sidecar closes the connection first.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import cast

import httptools

from parti_common.clocks import wall_clock_unix_ms
from parti_sidecar.config.worker_url import WorkerEndpoint
from parti_sidecar.http_worker.answers import (
    ERROR_BYTES_MAX,
    Answer,
    Verdict,
    no_answer,
    retry_after_ms,
    verdict_of,
)
from parti_sidecar.http_worker.event_stream import EventStream

HEAD_BYTES_MAX = 64 << 10
# The connect errors that prove that no process is listening. Others are inconclusive.
NOT_LISTENING = (ConnectionRefusedError, FileNotFoundError)
_FIRST_FINAL_STATUS = 200
_BROKEN = no_answer(Verdict.LOST, "the application closed the connection before it had answered")


class Connection(asyncio.Protocol):
    """Sends requests and parses responses, passing each to the `on_answer` callback.

    The callback gets None if the worker closes the connection while it is idle. httptools calls the
    other `on_...` methods.
    """

    _transport: asyncio.Transport
    _parser: httptools.HttpResponseParser

    def __init__(
        self,
        on_answer: Callable[[Connection, Answer | None], None],
        bytes_max: int,
        memory_bytes_max: int = 0,
    ) -> None:
        self._memory_bytes_max = memory_bytes_max
        self._revokes = False  # the request is a DELETE, whose answer may carry memory
        self.is_open = False
        self.since_ms = 0  # when the connection became idle or busy; read by the pool
        self.events: EventStream | None = None  # set while the request accepts an event stream
        self._paused = False
        self._on_answer = on_answer
        self._bytes_max = bytes_max
        self._asked = False
        self._answer: Answer | None = None
        self._keep = False
        self._begin_answer()

    def _begin_answer(self) -> None:
        self._status = self._size_bytes = self._head_bytes = 0
        self._retry_after_ms: int | None = None
        self._parts: list[bytes] = []
        self._has_length = self._is_event_stream = False
        self._memory_format = ""
        self._cost = b""

    def ask(self, request: bytes) -> None:
        self._asked, self._revokes = True, request.startswith(b"DELETE ")
        self._transport.write(request)

    def follow_window(self) -> None:
        """Pause reading while the window of the event stream is full; otherwise resume."""
        full = self.events is not None and self.events.is_full
        if full != self._paused and self.is_open:
            self._paused = full
            (self._transport.pause_reading if full else self._transport.resume_reading)()

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self._transport.abort()

    def _end(self, answer: Answer) -> None:
        if self.is_open:
            self.close()
            self._on_answer(self, answer if self._asked else None)

    # -- called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # for scripts
        self.is_open = True

    def data_received(self, data: bytes) -> None:
        # Data arrived without a request, such as a 408 before the server closes an idle connection.
        if not self._asked:
            self._end(_BROKEN)
            return
        self._head_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            text = f"the answer of the application is not HTTP/1.1: {error}"
            self._end(self._answer or no_answer(Verdict.LOST, text))
            return
        answer, self._answer = self._answer, None
        if self.events is not None:
            if answer is not None:
                self.events = None
            self.follow_window()
        if answer is None:
            self._part_received()
        elif self._keep and not self._transport.get_write_buffer_size():
            self._asked = False
            self._on_answer(self, answer)
        else:
            self._end(answer)

    def eof_received(self) -> None:
        """Complete a response that has no length; any other pending response is broken."""
        self._end(self._build_answer() if self._status and not self._has_length else _BROKEN)

    def connection_lost(self, _error: Exception | None) -> None:
        self._end(_BROKEN)
        del self._parser  # breaks a reference cycle, as GC runs rarely

    def _part_received(self) -> None:
        if self._head_bytes > HEAD_BYTES_MAX:
            text = f"the answer of the application has more than {HEAD_BYTES_MAX} bytes of headers"
            self._end(no_answer(Verdict.LOST, text))
        elif hasattr(socket, "TCP_QUICKACK"):
            # Acknowledge at once. Servers that write head and body separately hold the body back
            # (Nagle) until the head is acknowledged, which the kernel would delay by 40 ms.
            with suppress(OSError):  # setting a TCP option fails on a unix socket
                held = self._transport.get_extra_info("socket")
                held.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    # -- called by the parser

    def on_message_begin(self) -> None:
        # Reject a second response, so that it is not matched to the next request.
        if self._answer is not None:
            raise ValueError("the worker sent a second answer to one request")

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        if name in (b"content-length", b"transfer-encoding"):
            self._has_length = True
        elif name == b"retry-after":
            self._retry_after_ms = retry_after_ms(value, wall_clock_unix_ms())
        elif name == b"parti-cost":
            self._cost = value
        elif name == b"parti-memory-format" and self._revokes:
            self._memory_format = value.decode("latin-1").strip()
        elif name == b"content-type" and self.events is not None:
            self._is_event_stream = value.lower().startswith(b"text/event-stream")

    def on_headers_complete(self) -> None:
        self._status, self._head_bytes = self._parser.get_status_code(), 0
        if self.events and self._is_event_stream and verdict_of(self._status) is Verdict.OK:
            self.events.begin()

    def on_body(self, part: bytes) -> None:
        """Buffer the body up to the limit. The rest is read too, as the handler may still be
        running.
        """
        self._head_bytes = 0
        if self.events is not None and self.events.begun:
            self.events.feed(part)
            return
        bytes_max = self._memory_bytes_max if self._memory_format else self._bytes_max
        if self._size_bytes <= bytes_max + ERROR_BYTES_MAX:
            self._parts.append(part)
        self._size_bytes += len(part)

    def on_message_complete(self) -> None:
        if self._status >= _FIRST_FINAL_STATUS:
            self._answer, self._keep = self._build_answer(), self._parser.should_keep_alive()
        self._begin_answer()

    def _build_answer(self) -> Answer:
        if self.events is not None and self.events.begun:
            self.events.finish(framed=self._has_length)
        verdict = verdict_of(self._status)
        if self._memory_format and verdict is Verdict.OK:
            return self._memory_answer()
        if self._size_bytes > self._bytes_max and verdict is Verdict.OK:
            text = f"result of {self._size_bytes} bytes, limit {self._bytes_max}"
            return Answer(Verdict.TOO_LARGE, self._status, text.encode(), cost=self._cost)
        body = b"".join(self._parts)
        return Answer(verdict, self._status, body, self._retry_after_ms, cost=self._cost)

    def _memory_answer(self) -> Answer:
        """Return a successful answer to DELETE. A body without a length is no memory, because a
        crash would cut it short unnoticed.
        """
        size_bytes = self._size_bytes
        if not self._has_length:
            return Answer(Verdict.OK, self._status, b"")
        body = b"".join(self._parts) if size_bytes <= self._memory_bytes_max else b""
        return Answer(Verdict.OK, self._status, body, None, self._memory_format, size_bytes)


async def dial(endpoint: WorkerEndpoint, make: Callable[[], Connection]) -> Connection:
    """Connect to the worker. Raises OSError; the caller sets the timeout."""
    if endpoint.socket:
        return (await asyncio.get_running_loop().create_unix_connection(make, endpoint.socket))[1]
    if endpoint.host != "localhost":
        return await _dial_tcp(endpoint.host, endpoint.port, make)
    try:
        return await _dial_tcp("127.0.0.1", endpoint.port, make)
    except ConnectionRefusedError:
        with suppress(OSError):  # the server may have bound localhost as IPv6
            return await _dial_tcp("::1", endpoint.port, make)
        raise


async def _dial_tcp(host: str, port: int, make: Callable[[], Connection]) -> Connection:
    transport, connection = await asyncio.get_running_loop().create_connection(make, host, port)
    if (transport.get_extra_info("sockname") or ())[:2] == (host, port):
        connection.close()  # TCP self-connect: the kernel picked the target port as the source
        raise ConnectionRefusedError
    return connection
