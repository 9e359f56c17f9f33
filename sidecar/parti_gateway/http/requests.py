"""Reads clients' requests strictly, and writes them again in one canonical form.

No byte of a client's framing reaches the server: the head is rebuilt from the parsed fields, and a
chunked body is encoded again. So the server cannot find a request that the gateway did not route.

httptools gets each head separately, because it reports no offsets and skips the body of every
request that has an `Upgrade` header.
"""

from __future__ import annotations

import re
from typing import Final

import httptools

from parti_gateway.http.refusals import invalid, too_large
from parti_gateway.limits import HEAD_BYTES_MAX, HEADERS_MAX

CHUNKED: Final = -1
LAST_CHUNK: Final = b"0\r\n\r\n"
HOP_BY_HOP: Final = frozenset(
    (b"connection", b"keep-alive", b"proxy-connection", b"te", b"trailer", b"upgrade")
)

_FRAMING: Final = frozenset((b"content-length", b"transfer-encoding", b"host"))
_SPECIAL: Final = HOP_BY_HOP | _FRAMING | {b"x-forwarded-for", b"traceparent"}
_NEVER_IN_A_HEAD: Final = re.compile(rb"(?<!\r)\n|[\x00-\x08\x0b\x0c\x0e-\x1f]")
_EMPTY_LINES: Final = re.compile(rb"(?:\r\n)++")
_TARGET: Final = re.compile(rb"/[\x21\x22\x24-\x7e]*")  # printable ASCII without '#'
_CHUNKED_HEAD: Final = b"PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"
# Maps a header name to the form in which servers that build CGI-style variables compare it.
FOLD_NAME: Final = bytes.maketrans(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ_.", b"abcdefghijklmnopqrstuvwxyz--")


def chunk(data: bytes) -> bytes:
    """Return the data as one chunk; nothing for no data, as an empty chunk would end the body."""
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


class Request:
    """A valid request head. `fields` has the end-to-end headers as (folded name, name, value)."""

    __slots__ = (
        "fields",
        "is_http10",
        "is_upgrade",
        "keeps_alive",
        "length",
        "method",
        "options",
        "special",
        "target",
    )

    def __init__(self, head: bytes) -> None:
        """Parse a head that ends with an empty line. Raises RefusalError."""
        self.fields: list[tuple[bytes, bytes, bytes]] = []
        self.special: dict[bytes, list[bytes]] = {}  # the headers that the gateway interprets
        if head.count(b"\n") > HEADERS_MAX + 2:
            raise too_large(f"the request has more than {HEADERS_MAX} headers")
        parser = httptools.HttpRequestParser(self)
        try:
            parser.feed_data(head)
        except httptools.HttpParserUpgrade:
            pass
        except httptools.HttpParserError as error:
            raise invalid(f"the request is malformed: {error.__context__ or error}") from None
        if b"\n " in head or b"\n\t" in head:
            raise invalid("the request has a folded header line")
        self._read_request_line(head[: head.index(b"\r\n")], parser.get_method())
        self._read_framing()
        self._read_connection()

    def on_header(self, name: bytes, value: bytes) -> None:
        """Record a header; httptools calls this."""
        folded = name.translate(FOLD_NAME)
        if folded in _SPECIAL:
            if folded == name.lower():
                self.special.setdefault(folded, []).append(value.strip(b" \t"))
            elif folded in _FRAMING:
                raise ValueError(f"a header's name resembles {folded.decode()}")
        elif not folded.startswith(b"parti-"):
            self.fields.append((folded, name, value.strip(b" \t")))

    def _read_request_line(self, line: bytes, method: bytes) -> None:
        """Check the line's exact form: httptools tolerates stray line feeds and spaces."""
        words = line.split(b" ")
        if len(words) != 3 or words[0] != method or words[2] not in (b"HTTP/1.1", b"HTTP/1.0"):
            raise invalid("the request line must have the form: METHOD /path HTTP/1.1")
        self.method, self.target, self.is_http10 = words[0], words[1], words[2] == b"HTTP/1.0"
        if self.method == b"CONNECT" or not _TARGET.fullmatch(self.target):
            raise invalid("the target must be a percent-encoded path that begins with /")

    def _read_framing(self) -> None:
        special = self.special
        hosts = special.get(b"host") or ([b"localhost"] if self.is_http10 else [])
        if len(hosts) != 1:
            raise invalid("the request must have exactly one Host header")
        self.fields.insert(0, (b"host", b"Host", hosts[0]))
        lengths, codings = special.get(b"content-length"), special.get(b"transfer-encoding")
        self.length = 0
        if codings is not None:
            if lengths or self.is_http10 or [each.lower() for each in codings] != [b"chunked"]:
                raise invalid("Transfer-Encoding must be chunked, in HTTP/1.1, without a length")
            self.length = CHUNKED
        elif lengths is not None:
            if len(lengths) != 1 or not lengths[0].isdigit() or len(lengths[0]) > 18:
                raise invalid("Content-Length must be one decimal number")
            self.length = int(lengths[0])

    def _read_connection(self) -> None:
        """Apply the Connection header: persistence, the upgrade, and the headers that it names."""
        self.is_upgrade, self.keeps_alive = False, not self.is_http10
        self.options: frozenset[bytes] = frozenset()
        values = self.special.get(b"connection")
        if values is None or values == [b"keep-alive"]:
            return
        words = b",".join(values).translate(FOLD_NAME).split(b",")
        options = self.options = frozenset(word.strip(b" \t") for word in words)
        if not options.isdisjoint(_FRAMING):
            raise invalid("the Connection header names Host or a header that frames the body")
        self.fields = [field for field in self.fields if field[0] not in options]
        protocols = [each.lower() for each in self.special.get(b"upgrade", ())]
        self.is_upgrade = b"upgrade" in options and protocols == [b"websocket"]
        if self.is_upgrade and (self.method != b"GET" or self.length or self.is_http10):
            raise invalid("a WebSocket upgrade must be an HTTP/1.1 GET without a body")
        self.keeps_alive &= b"close" not in options and not self.is_upgrade

    @property
    def traceparent(self) -> str:
        """The value of the `traceparent` header; empty unless there is exactly one."""
        values = self.special.get(b"traceparent", ())
        return values[0].decode("latin-1") if len(values) == 1 else ""

    def forwarded(self, caller: bytes) -> bytes:
        """Return the head for the server, without `Parti-*` headers and the final empty line."""
        special = self.special
        parts = [self.method, b" ", self.target, b" HTTP/1.1\r\n"]
        for _, name, value in self.fields:
            parts += (name, b": ", value, b"\r\n")
        if self.length == CHUNKED:
            parts.append(b"Transfer-Encoding: chunked\r\n")
        elif b"content-length" in special:
            parts.append(b"Content-Length: %d\r\n" % self.length)
        if self.is_upgrade:
            parts.append(b"Connection: Upgrade\r\nUpgrade: websocket\r\n")
        for value in special.get(b"traceparent", ()):
            parts += (b"traceparent: ", value, b"\r\n")
        if b"x-forwarded-for" in special:
            caller = b", ".join([*filter(None, special[b"x-forwarded-for"]), caller])
        parts += (b"X-Forwarded-For: ", caller, b"\r\n")
        return b"".join(parts)


class _ChunkedBody:
    """Decodes one chunked body with httptools; extensions and trailers are dropped."""

    def __init__(self) -> None:
        self.is_complete = self.has_overrun = False
        self._parts: list[bytes] = []
        self.on_body = self._parts.append
        self._overhead = 0  # bytes since the last body byte
        self._parser: httptools.HttpRequestParser | None = httptools.HttpRequestParser(self)
        self._parser.feed_data(_CHUNKED_HEAD)

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise ValueError("another request follows")

    def on_message_complete(self) -> None:
        self.is_complete = True

    def feed(self, data: bytes) -> bytes:
        """Return the body bytes in `data`, encoded again. Raises RefusalError."""
        assert self._parser is not None
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            if not self.is_complete:
                raise invalid(f"the chunked body is malformed: {error}") from None
            self.has_overrun = True
        body = b"".join(self._parts)
        self._parts.clear()
        self._overhead = 0 if body else self._overhead + len(data)
        if self._overhead > HEAD_BYTES_MAX:
            raise too_large(f"chunk extensions or trailers exceed {HEAD_BYTES_MAX} bytes")
        if not self.is_complete:
            return chunk(body)
        self._parser = None  # breaks a reference cycle
        return chunk(body) + LAST_CHUNK


class RequestReader:
    """Splits a client's bytes into requests. The caller appends new bytes to `pending`.

    `has_overrun` is set if a request was pipelined directly behind a chunked body. Its start is
    unknown, so the connection must close after the current response, as HTTP allows.
    """

    __slots__ = ("_checked", "_chunked", "_remaining", "has_overrun", "in_body", "pending")

    def __init__(self) -> None:
        self.pending = b""
        self.in_body = self.has_overrun = False
        self._checked = 0  # how much of an incomplete head has been searched
        self._remaining = 0
        self._chunked: _ChunkedBody | None = None

    def read_head(self) -> Request | None:
        """Return the next request, or None if its head is incomplete. Raises RefusalError."""
        data = self.pending
        if empty := _EMPTY_LINES.match(data):  # some clients send one after a body
            data = self.pending = data[empty.end() :]
            self._checked = 0
        end = data.find(b"\r\n\r\n", max(self._checked - 3, 0), HEAD_BYTES_MAX)
        if end < 0:
            if _NEVER_IN_A_HEAD.search(data, self._checked, HEAD_BYTES_MAX):
                raise invalid("the request has a control character or a bare line feed")
            if len(data) >= HEAD_BYTES_MAX:
                raise too_large(f"the request's head exceeds {HEAD_BYTES_MAX} bytes")
            self._checked = len(data)
            return None
        request = Request(data[: end + 4])
        self.pending, self._checked = data[end + 4 :], 0
        if request.length:
            self.in_body, self._remaining = True, request.length
            self._chunked = _ChunkedBody() if request.length == CHUNKED else None
        return request

    def read_body(self) -> bytes:
        """Return the pending body bytes as the server gets them. Raises RefusalError."""
        data, chunked = self.pending, self._chunked
        if chunked is None:
            data, self.pending = data[: self._remaining], data[self._remaining :]
            self._remaining -= len(data)
            self.in_body = self._remaining > 0
            return data
        self.pending = b""
        data = chunked.feed(data)
        self.in_body, self.has_overrun = not chunked.is_complete, chunked.has_overrun
        return data
