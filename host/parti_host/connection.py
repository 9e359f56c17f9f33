"""One HTTP connection to the application. It carries one request at a time."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import NamedTuple, Protocol, cast

import httptools

from parti_common.net.addresses import join_address
from parti_host import limits
from parti_host.manifest import Manifest, read_manifest


class Endpoint(NamedTuple):
    """The address on which the application listens."""

    host: str
    port: int

    def head(self, method: str, path: str) -> bytes:
        """Return the start of a request, to which further header lines can be appended."""
        return f"{method} {path} HTTP/1.1\r\nhost: {join_address(*self)}\r\n".encode()


class Receiver(Protocol):
    """Receives the response to one request."""

    def received(self, status: int, part: bytes) -> None:
        """Accept the next part of the body."""

    def ended(self, status: int) -> None:
        """Accept the end of the response. The status is 0 if the connection broke before it."""


class Connection(asyncio.Protocol):
    """Sends requests and passes each response to its receiver. httptools calls `on_...`."""

    _transport: asyncio.Transport
    _parser: httptools.HttpResponseParser

    def __init__(self) -> None:
        self.is_open = False
        self.idle_since_s = 0.0
        self.acknowledges_at_once = False
        self._receiver: Receiver | None = None
        self._status = self._head_bytes = 0
        self._has_length = self._complete = self._keep = False

    def ask(self, request: bytes, receiver: Receiver) -> None:
        """Send a request. The receiver gets one `ended`, unless `close` is called first."""
        self._receiver = receiver
        self._status = self._head_bytes = 0
        self._has_length = self._complete = False
        self._transport.write(request)

    def close(self) -> None:
        """Close the connection without notifying the receiver."""
        self._receiver = None
        if self.is_open:
            self.is_open = False
            self._transport.abort()

    def _end(self, status: int, *, keep: bool = False) -> None:
        receiver, self._receiver = self._receiver, None
        if not keep:
            self.close()
        if receiver is not None:
            receiver.ended(status)

    # -- called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # for scripts
        self.is_open = True

    def data_received(self, data: bytes) -> None:
        if self._receiver is None:  # such as a 408 before the server closes an idle connection
            self.close()
            return
        self._head_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self._end(self._status if self._complete else 0)
            return
        if self._complete:
            self._end(self._status, keep=self._keep and not self._transport.get_write_buffer_size())
        elif self._head_bytes > limits.HEAD_BYTES_MAX:
            self._end(0)
        elif self.acknowledges_at_once and hasattr(socket, "TCP_QUICKACK"):
            # Simple servers write head and body separately, and Nagle's algorithm holds the body
            # back until the head is acknowledged, which the kernel would delay by 40 ms.
            with suppress(OSError):
                held = self._transport.get_extra_info("socket")
                held.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def eof_received(self) -> None:
        """End a response that has no length; any other pending response is broken."""
        self._end(0 if self._has_length else self._status)

    def connection_lost(self, _error: Exception | None) -> None:
        self._end(0)
        del self._parser  # breaks a reference cycle

    # -- called by the parser

    def on_message_begin(self) -> None:
        if self._complete:
            raise ValueError("the application sent a second response to one request")

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() in (b"content-length", b"transfer-encoding"):
            self._has_length = True

    def on_headers_complete(self) -> None:
        self._status, self._head_bytes = self._parser.get_status_code(), 0

    def on_body(self, part: bytes) -> None:
        self._head_bytes = 0
        if self._receiver is not None:
            self._receiver.received(self._status, part)

    def on_message_complete(self) -> None:
        if self._status >= 200:
            self._complete, self._keep = True, self._parser.should_keep_alive()


async def dial(endpoint: Endpoint) -> Connection:
    """Connect to the application; raise OSError. The caller sets the timeout."""
    loop = asyncio.get_running_loop()
    transport, connection = await loop.create_connection(Connection, *endpoint)
    if transport.get_extra_info("sockname") == transport.get_extra_info("peername"):
        connection.close()  # the kernel picked the target port as the source
    if not connection.is_open:
        raise ConnectionRefusedError("the connection was closed at once")
    return connection


class _Collector:
    def __init__(self) -> None:
        self.body = bytearray()
        self.status: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def received(self, status: int, part: bytes) -> None:  # noqa: ARG002 - see `ended`
        self.body += part[: limits.MANIFEST_BYTES_MAX + 1 - len(self.body)]

    def ended(self, status: int) -> None:
        if not self.status.done():
            self.status.set_result(status)


async def fetch_manifest(endpoint: Endpoint) -> Manifest:
    """Read the manifest on a new connection; raise OSError, or ValueError for a wrong answer."""
    collector = _Collector()
    async with asyncio.timeout(limits.PROBE_TIMEOUT_S):
        connection = await dial(endpoint)
        try:
            head = endpoint.head("GET", "/parti/manifest")
            connection.ask(head + b"connection: close\r\n\r\n", collector)
            status = await collector.status
        finally:
            connection.close()
    if not status:
        raise ConnectionResetError("the connection ended without an HTTP response")
    if status != 200:
        raise ValueError(f"GET /parti/manifest was answered with status {status}")
    if len(collector.body) > limits.MANIFEST_BYTES_MAX:
        raise ValueError(f"the manifest has more than {limits.MANIFEST_BYTES_MAX} bytes")
    return read_manifest(bytes(collector.body))
