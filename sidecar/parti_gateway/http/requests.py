"""Reads clients' requests strictly, and writes them again in one canonical form.

No byte of a client's framing reaches the server: the head is rebuilt from the parsed fields, and a
chunked body is encoded again. So the server cannot find a request that the gateway did not route.
"""

import re
from typing import Final

from parti_gateway.http.chunks import ChunkedBody, OversizedError, chunk, last_chunk
from parti_gateway.http.fields import HOP_BY_HOP, MalformedError, list_items, read_fields
from parti_gateway.http.refusals import invalid, too_large
from parti_gateway.limits import HEAD_BYTES_MAX, HEADERS_MAX

CHUNKED: Final = -1

_SLASH: Final = 0x2F
_NO_OPTIONS: Final[frozenset[bytes]] = frozenset()
_FRAMING: Final = frozenset((b"content-length", b"transfer-encoding", b"host"))
_SPECIAL: Final = HOP_BY_HOP | _FRAMING | frozenset((b"x-forwarded-for", b"traceparent"))
# Some servers merge trailers into the headers, where these would escape the checks of proxies.
_NEVER_A_TRAILER: Final = _SPECIAL | frozenset((b"cookie", b"authorization", b"forwarded"))
_NEVER_IN_A_HEAD: Final = re.compile(rb"(?<!\r)\n|[\x00-\x08\x0b\x0c\x0e-\x1f]")
_EMPTY_LINES: Final = re.compile(rb"(?:\r\n)+")
# A method is in upper case, because some servers read `head` as `HEAD`, and others do not.
_REQUEST_LINE: Final = re.compile(rb"([A-Z][A-Z_-]{0,31}) ([^ \r\n]++) HTTP/1\.([0-9])\r\n")
_TARGET: Final = re.compile(rb"/[\x21\x22\x24-\x7e]*+")  # printable ASCII without '#'
_ABSOLUTE_TARGET: Final = re.compile(rb"(?i)https?://([-\w.~%:\[\]]++)(?:/|(?=\?)|\Z)")
_NEVER_IN_A_HOST: Final = re.compile(rb"[\s/\\?#@]")
# Maps a header name to the form in which servers that build CGI-style variables compare it.
FOLD_NAME: Final = bytes.maketrans(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ_.", b"abcdefghijklmnopqrstuvwxyz--")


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
        line = _REQUEST_LINE.match(head)
        if line is None:
            raise invalid("the request line must have the form: METHOD /path HTTP/1.1")
        self.method: bytes = line[1]
        self.target: bytes = line[2]
        self.is_http10: bool = line[3] == b"0"
        self.is_upgrade, self.keeps_alive = False, not self.is_http10
        self.options = _NO_OPTIONS  # the folded names in the Connection header
        self.length = 0
        self._read_fields(head[line.end() : -2])
        self._read_target()
        self._read_framing()
        self._read_connection()

    def _read_fields(self, lines: bytes) -> None:
        try:
            fields = read_fields(lines)
        except MalformedError as error:
            raise invalid(f"the request is malformed: {error}") from None
        for name, value in fields:
            folded = name.translate(FOLD_NAME)
            if folded in _SPECIAL:
                if folded == name.lower():
                    self.special.setdefault(folded, []).append(value.rstrip(b" \t"))
                elif folded in _FRAMING:
                    raise invalid(f"a header's name resembles {folded.decode()}")
            elif not folded.startswith(b"parti-"):
                self.fields.append((folded, name, value.rstrip(b" \t")))

    def _read_target(self) -> None:
        """Check the target and the host. A target with a scheme replaces the Host header."""
        hosts = self.special.get(b"host") or ([b"localhost"] if self.is_http10 else [])
        if len(hosts) != 1 or _NEVER_IN_A_HOST.search(hosts[0]):
            raise invalid("the request must have exactly one Host header, with a host and a port")
        host = hosts[0]
        if self.target[0] != _SLASH and (absolute := _ABSOLUTE_TARGET.match(self.target)):
            host, self.target = absolute[1], b"/" + self.target[absolute.end() :]
        if self.method == b"CONNECT" or not _TARGET.fullmatch(self.target):
            raise invalid("the target must be a percent-encoded path that begins with /")
        self.fields.insert(0, (b"host", b"Host", host))

    def _read_framing(self) -> None:
        special = self.special
        lengths, codings = special.get(b"content-length"), special.get(b"transfer-encoding")
        if codings is not None:
            if lengths or self.is_http10 or list_items(codings) != [b"chunked"]:
                raise invalid("Transfer-Encoding must be chunked, in HTTP/1.1, without a length")
            self.length = CHUNKED
        elif lengths is not None:
            if len(lengths) != 1 or not lengths[0].isdigit() or len(lengths[0]) > 18:
                raise invalid("Content-Length must be one decimal number")
            self.length = int(lengths[0])

    def _read_connection(self) -> None:
        """Apply the Connection header: persistence, the upgrade, and the headers that it names."""
        values = self.special.get(b"connection")
        if values is None or values == [b"keep-alive"]:
            return
        words = b",".join(values).translate(FOLD_NAME).split(b",")
        options = self.options = frozenset(word.strip(b" \t") for word in words)
        if not options.isdisjoint(_FRAMING):
            raise invalid("the Connection header names Host or a header that frames the body")
        self.fields = [field for field in self.fields if field[0] not in options]
        protocols = list_items(self.special.get(b"upgrade", []))
        self.is_upgrade = b"upgrade" in options and b"websocket" in protocols
        if self.is_upgrade and (self.method != b"GET" or self.length or self.is_http10):
            raise invalid("a WebSocket upgrade must be an HTTP/1.1 GET without a body")
        self.keeps_alive &= b"close" not in options and not self.is_upgrade

    @property
    def traceparent(self) -> str:
        """The value of the `traceparent` header; empty unless there is exactly one."""
        values = self.special.get(b"traceparent", ())
        return values[0].decode("latin-1") if len(values) == 1 else ""

    @property
    def is_preflight(self) -> bool:
        """Whether this is a CORS preflight, to which a browser adds no header and no cookie."""
        if self.method != b"OPTIONS" or self.length:
            return False
        return bool(self.values_of(b"origin") and self.values_of(b"access-control-request-method"))

    @property
    def is_event_source(self) -> bool:
        """Whether this looks like the request of a browser's `EventSource`."""
        accepted = list_items(self.values_of(b"accept"))
        return self.method == b"GET" and accepted == [b"text/event-stream"]

    @property
    def origin(self) -> str:
        """The value of the `Origin` header; empty unless there is exactly one, in ASCII."""
        values = self.values_of(b"origin")
        return values[0].decode() if len(values) == 1 and values[0].isascii() else ""

    @property
    def came_by_https(self) -> bool:
        """Whether the first proxy says that its client has used TLS."""
        return list_items(self.values_of(b"x-forwarded-proto"))[:1] == [b"https"]

    def values_of(self, folded_name: bytes) -> list[bytes]:
        """Return the values of an end-to-end header."""
        return [value for folded, _, value in self.fields if folded == folded_name]

    def forwarded(self, caller: bytes) -> bytes:
        """Return the head for the server, without `Parti-*` headers and the final empty line."""
        special = self.special
        parts = [self.method, b" ", self.target, b" HTTP/1.1\r\n"]
        for _, name, value in self.fields:
            parts += (name, b": ", value, b"\r\n")
        if self.length == CHUNKED:
            parts.append(b"Transfer-Encoding: chunked\r\n")
            for value in special.get(b"trailer", ()):
                parts += (b"Trailer: ", value, b"\r\n")
        elif b"content-length" in special:
            parts.append(b"Content-Length: %d\r\n" % self.length)
        if self.is_upgrade:
            parts.append(b"Connection: Upgrade\r\nUpgrade: websocket\r\n")
        elif b"te" in special and not self.is_http10 and b"trailers" in list_items(special[b"te"]):
            parts.append(b"Connection: TE\r\nTE: trailers\r\n")
        for value in special.get(b"traceparent", ()):
            parts += (b"traceparent: ", value, b"\r\n")
        if b"x-forwarded-for" in special:
            caller = b", ".join([*filter(None, special[b"x-forwarded-for"]), caller])
        parts += (b"X-Forwarded-For: ", caller, b"\r\n")
        return b"".join(parts)


class RequestReader:
    """Splits a client's bytes into requests. The caller appends new bytes to `pending`.

    `key_header` is the folded name of the header that holds the current request's key, if any.
    """

    __slots__ = ("_checked", "_chunked", "_remaining", "in_body", "key_header", "pending")

    def __init__(self) -> None:
        self.pending = self.key_header = b""
        self.in_body = False
        self._checked = 0  # how much of an incomplete head has been searched
        self._remaining = 0
        self._chunked: ChunkedBody | None = None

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
            self._chunked = ChunkedBody(is_lenient=False) if request.length == CHUNKED else None
        return request

    def read_body(self) -> bytes:
        """Return the pending body bytes as the server gets them. Raises RefusalError."""
        data, chunked = self.pending, self._chunked
        if chunked is None:
            data, self.pending = data[: self._remaining], data[self._remaining :]
            self._remaining -= len(data)
            self.in_body = self._remaining > 0
            return data
        try:
            data = chunk(chunked.feed(data))
        except OversizedError as excess:
            raise too_large(str(excess)) from None
        except MalformedError as error:
            raise invalid(f"the chunked body is malformed: {error}") from None
        if not chunked.is_complete:
            self.pending = b""
            return data
        self.pending, self.in_body, self._chunked = chunked.rest, False, None
        return data + last_chunk([each for each in chunked.trailers if self._may_trail(each[0])])

    def _may_trail(self, name: bytes) -> bool:
        folded = name.translate(FOLD_NAME)
        is_reserved = folded in _NEVER_A_TRAILER or folded.startswith((b"parti-", b"x-forwarded-"))
        return not is_reserved and folded != self.key_header
