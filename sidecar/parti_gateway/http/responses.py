"""Reads the server's response, and writes it again with the framing that the client needs."""

from __future__ import annotations

from typing import Final

import httptools

from parti_gateway.http.requests import HOP_BY_HOP, LAST_CHUNK, chunk
from parti_gateway.limits import RESPONSE_HEAD_BYTES_MAX

# Properties of the request that affect its response.
FOR_HEAD: Final = 1
FOR_HTTP10: Final = 2
FOR_UPGRADE: Final = 4

SWITCHING_PROTOCOLS: Final = 101
_SPECIAL: Final = HOP_BY_HOP | {b"content-length", b"transfer-encoding"}


class BadResponseError(Exception):
    """The server has violated HTTP/1.1."""


class ResponseReader:
    """Parses the responses of one server connection; httptools calls the `on_...` methods.

    After `feed`, `interim` and `head` hold the 1xx responses and the final head that it completed.
    The caller clears them. For status 101, `feed` returns the first bytes of the tunnel.
    """

    def __init__(self) -> None:
        self._body: list[bytes] = []
        self.on_body = self._body.append
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # for scripts
        self.begin(0)

    def begin(self, flags: int) -> None:
        """Expect the response to a request with these `FOR_...` flags."""
        self._flags = flags
        self.status = self._head_bytes = 0
        self.interim = self.head = self._phrase = b""
        self.is_complete = self.is_reusable = False
        self._has_length = self._is_chunked = self._chunks = self._is_bodyless = False
        self._lines: list[bytes] = []
        self._options = b""

    def close(self) -> None:
        """Release the parser, which forms a reference cycle with this object."""
        del self._parser

    def feed(self, data: bytes) -> bytes:
        """Return the body bytes in `data` as the client gets them. Raises BadResponseError."""
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            if self.status != SWITCHING_PROTOCOLS:
                raise BadResponseError("an upgrade without status 101") from None
            return data[upgrade.args[0] :]
        except httptools.HttpParserError as error:
            if not self.is_complete:
                raise BadResponseError(str(error.__context__ or error)) from None
            self.is_reusable = False
        if not self.status:
            self._head_bytes += len(data)
            if self._head_bytes > RESPONSE_HEAD_BYTES_MAX:
                raise BadResponseError(f"its head exceeds {RESPONSE_HEAD_BYTES_MAX} bytes")
        body = b"" if self._is_bodyless else b"".join(self._body)
        self._body.clear()
        if self._chunks:
            return chunk(body) + LAST_CHUNK if self.is_complete else chunk(body)
        return body

    def feed_eof(self) -> bytes:
        """Return the end of a response that lasts until EOF. Raises BadResponseError for others."""
        if not self.status or self._has_length or self._is_chunked:
            raise BadResponseError("it closed the connection before the response was complete")
        self.is_complete = True
        return LAST_CHUNK if self._chunks else b""

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise ValueError("a second response to one request")

    def on_status(self, phrase: bytes) -> None:
        self._phrase += phrase

    def on_header(self, name: bytes, value: bytes) -> None:
        lowered = name.lower()
        if self.status:  # a trailer
            return
        if lowered not in _SPECIAL:
            self._lines.append(b"%b: %b\r\n" % (name, value))
        elif lowered == b"content-length":
            self._has_length = True
            self._lines.append(b"Content-Length: %b\r\n" % value)
        elif lowered == b"connection":
            self._options += b"," + value.lower()
        elif lowered == b"transfer-encoding":
            if value.strip().lower() != b"chunked":
                raise ValueError("a Transfer-Encoding other than chunked")
            self._is_chunked = True

    def on_headers_complete(self) -> None:
        status, flags, lines = self._parser.get_status_code(), self._flags, self._lines
        if self._options not in (b"", b",keep-alive"):
            named = {option.strip() for option in self._options.split(b",")} - _SPECIAL
            lines = [line for line in lines if line.partition(b":")[0].lower() not in named]
        if status == SWITCHING_PROTOCOLS:
            if not flags & FOR_UPGRADE or not self._parser.should_upgrade():
                raise ValueError("status 101 that does not answer a WebSocket upgrade")
            lines.append(b"Connection: Upgrade\r\nUpgrade: websocket\r\n")
        elif status < 100:
            raise ValueError(f"status {status}")
        elif status >= 200 and (flags & FOR_HEAD or status in (204, 304)):
            self._is_bodyless = self.is_complete = True
        elif status >= 200 and not self._has_length and not flags & FOR_HTTP10:
            self._chunks = True
            lines.append(b"Transfer-Encoding: chunked\r\n")
        head = b"HTTP/1.1 %d %b\r\n%b\r\n" % (status, self._phrase, b"".join(lines))
        if status >= 200 or status == SWITCHING_PROTOCOLS:
            self.status, self.head = status, head
            return
        self.interim += b"" if flags & FOR_HTTP10 else head
        self._phrase, self._options, self._lines = b"", b"", []
        self._has_length = self._is_chunked = False

    def on_message_complete(self) -> None:
        if self.status >= 200:
            self.is_complete = True
            self.is_reusable = self._parser.should_keep_alive() and not self._flags & FOR_UPGRADE
