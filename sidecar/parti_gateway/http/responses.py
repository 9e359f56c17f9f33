"""Reads the server's response, and writes it again with the framing that the client needs."""

import re
from typing import Final

from parti_gateway.http.chunks import ChunkedBody, chunk, last_chunk
from parti_gateway.http.fields import (
    HOP_BY_HOP,
    NAME,
    VALUE,
    MalformedError,
    field_lines,
    list_items,
    read_repaired_fields,
)
from parti_gateway.limits import RESPONSE_HEAD_BYTES_MAX
from parti_http1_client.stream_ends import closes_late

# Properties of the request that affect its response.
FOR_HEAD: Final = 1
FOR_HTTP10: Final = 2
FOR_UPGRADE: Final = 4

SWITCHING_PROTOCOLS: Final = 101
ERROR_STATUS_MIN: Final = 400  # a server that answers so does not get the rest of the request
_UNKNOWN: Final = -1  # the length of a body that is chunked, or lasts until the connection closes
_SPECIAL: Final = HOP_BY_HOP | frozenset((b"content-length", b"transfer-encoding"))
_USUAL_OPTIONS: Final = frozenset((b"close", b"keep-alive", b"upgrade"))
# A head is matched as a whole, and most lines are passed on unparsed. Here a line runs from a line
# feed to a carriage return, because a pattern that begins with a fixed byte is found quickly.
_STATUS: Final = rb"HTTP/1\.([0-9]) ++([1-9][0-9][0-9])(?: (%b))?" % VALUE
_HEAD: Final = re.compile(_STATUS + rb"\r((?:\n%b:%b\r)*)\n\r\n" % (NAME, VALUE))
_SPECIAL_LINE: Final = re.compile(rb"\n((?i:%b)):[ \t]*+([^\r]*+)\r" % b"|".join(sorted(_SPECIAL)))
_LINE: Final = re.compile(rb"(\n([^:]++)[^\r]*+\r)")
_STATUS_LINE: Final = re.compile(rb"(%b)\r?\n" % _STATUS)
_EVENT_STREAM: Final = re.compile(rb"\n(?i:content-type:[ \t]*+text/event-stream)")
_DATE: Final = re.compile(rb"\n(?i:date):")
_SERVER: Final = re.compile(rb"\n(?i:server):([^\r]*+)")
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_NO_STATUS_LINE: Final = "it does not begin with a line such as HTTP/1.1 200 OK"


class ResponseReader:
    """Parses the response to one request, which has these `FOR_...` flags.

    After `feed`, `interim` and `head` hold the 1xx responses and the final head that it completed.
    The caller clears them. For status 101, `feed` returns the first bytes of the tunnel.
    """

    __slots__ = (
        "_chunked",
        "_flags",
        "_partial",
        "_remaining",
        "_sends_chunks",
        "head",
        "interim",
        "is_complete",
        "is_spent",
        "status",
        "stays_open",
    )

    def __init__(self, flags: int) -> None:
        self.status = 0
        self.interim = self.head = b""
        self.is_complete = False
        self.stays_open = False  # the connection is not closed after this response
        self.is_spent = False  # after this event stream, it carries no request even if it is open
        self._flags = flags
        self._partial = b""  # the start of a head
        self._remaining = _UNKNOWN
        self._chunked: ChunkedBody | None = None
        self._sends_chunks = False

    @property
    def lacks_length(self) -> bool:
        """Whether the head, which has arrived, leaves open where the body ends."""
        return self._remaining == _UNKNOWN

    def feed(self, data: bytes) -> bytes:
        """Return the body bytes in `data` as the client gets them. Raises MalformedError."""
        if not self.status:
            data = self._read_heads(self._partial + data)
            if self.status in (0, SWITCHING_PROTOCOLS):
                return data
        if self._chunked is not None:
            return self._read_chunks(self._chunked, data)
        if self._remaining == _UNKNOWN:
            return chunk(data) if self._sends_chunks else data
        if len(data) > self._remaining:
            data, self.stays_open = data[: self._remaining], False
        self._remaining -= len(data)
        self.is_complete = not self._remaining
        return data

    def feed_eof(self) -> bytes | None:
        """Return the end of a response that lasts until EOF; None if the response is cut off."""
        if not self.status or self._remaining != _UNKNOWN or self._chunked is not None:
            return None
        self.is_complete = True
        return last_chunk([]) if self._sends_chunks else b""

    def _read_chunks(self, chunked: ChunkedBody, data: bytes) -> bytes:
        body = chunked.feed(data)
        if chunked.is_complete:
            self.is_complete = True
            self.stays_open = self.stays_open and not chunked.rest
        if not self._sends_chunks:
            return body
        if not chunked.is_complete:
            return chunk(body)
        trailers = [field for field in chunked.trailers if field[0].lower() not in _SPECIAL]
        return chunk(body) + last_chunk(trailers)

    def _read_heads(self, data: bytes) -> bytes:
        """Read the heads that `data` completes; return what follows the final one."""
        while not self.status:
            head = _HEAD.match(data, 0, RESPONSE_HEAD_BYTES_MAX)
            if head is None:
                data = data.lstrip(b"\r\n")
                end = _end_of_head(data)
                if not end:
                    self._partial = data
                    return b""
                self._read_head(_repaired(data[:end]))
                data = data[end:]
            else:
                self._read_head(head)
                data = data[head.end() :]
        return data

    def _read_head(self, head: re.Match[bytes]) -> None:
        minor, digits, phrase, lines = head.groups(b"")
        status = int(digits)
        parts: list[bytes] = _SPECIAL_LINE.split(lines)  # other lines, a name, its value, and so on
        special: dict[bytes, list[bytes]] = {}
        for at in range(1, len(parts), 3):
            special.setdefault(parts[at].lower(), []).append(parts[at + 1])
        lines, own = b"".join(parts[::3]), b""
        options: list[bytes] = []
        if b"connection" in special:
            options = list_items(special[b"connection"])
            if not _USUAL_OPTIONS.issuperset(options):
                lines = _without(lines, set(options))
        if status == SWITCHING_PROTOCOLS:
            if not self._flags & FOR_UPGRADE or b"upgrade" not in special:
                raise MalformedError("its status 101 does not answer a WebSocket upgrade")
            own = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
        elif status >= 200:
            persists = b"keep-alive" in options if minor == b"0" else b"close" not in options
            self.stays_open = persists and not self._flags & FOR_UPGRADE
            own = self._read_framing(status, special)
            if self._chunked is not None and _EVENT_STREAM.search(lines):
                self.is_spent, server = True, b"".join(_SERVER.findall(lines))
                has_date = _DATE.search(lines) is not None
                is_late = closes_late(b",".join(options), server, has_date=has_date)
                self.stays_open = self.stays_open and is_late
        written = b"".join([b"HTTP/1.1 ", digits, b" ", phrase, b"\r", lines, b"\n", own, b"\r\n"])
        if status >= 200 or status == SWITCHING_PROTOCOLS:
            self.status, self.head = status, written
        elif not self._flags & FOR_HTTP10:
            self.interim += written

    def _read_framing(self, status: int, special: dict[bytes, list[bytes]]) -> bytes:
        """Find where the body ends (RFC 9112, section 6.3); return the client's framing headers."""
        lengths, codings = special.get(b"content-length"), special.get(b"transfer-encoding")
        if codings is not None and set(list_items(codings)) != {b"chunked"}:
            raise MalformedError("its Transfer-Encoding is not chunked")
        length = _UNKNOWN if lengths is None or codings is not None else _length_of(lengths)
        if self._flags & FOR_HEAD or status in (204, 304):
            self._remaining = 0
            # Some servers send a body nevertheless, which would look like the next response.
            may_have_body = length != 0 if self._flags & FOR_HEAD else status == 204 and length > 0
            self.stays_open = self.stays_open and not may_have_body and codings is None
        elif length != _UNKNOWN:
            self._remaining = length
        else:
            self._chunked = None if codings is None else ChunkedBody(is_lenient=True)
            self.stays_open = self.stays_open and codings is not None and lengths is None
            self._sends_chunks = not self._flags & FOR_HTTP10
        if self._sends_chunks:
            announced = field_lines([(b"Trailer", each) for each in special.get(b"trailer", [])])
            return announced + b"Transfer-Encoding: chunked\r\n"
        is_omitted = length == _UNKNOWN or (status == 204 and length > 0)
        return b"" if is_omitted else b"Content-Length: %d\r\n" % length


def _end_of_head(data: bytes) -> int:
    """Return the size of the head, or 0 if it is incomplete. Raises MalformedError."""
    if end := _HEAD_END.search(data, 0, RESPONSE_HEAD_BYTES_MAX):
        return end.end()
    if not b"HTTP/1.".startswith(data[:7]):
        raise MalformedError(_NO_STATUS_LINE)
    if len(data) >= RESPONSE_HEAD_BYTES_MAX:
        raise MalformedError(f"its head exceeds {RESPONSE_HEAD_BYTES_MAX} bytes")
    return 0


def _repaired(head: bytes) -> re.Match[bytes]:
    """Return the match of `_HEAD` for a head that needs repairs. Raises MalformedError."""
    line = _STATUS_LINE.match(head)
    if line is None:
        raise MalformedError(_NO_STATUS_LINE)
    fields = read_repaired_fields(head[line.end() : head.rindex(b"\n", 0, -1) + 1])
    found = _HEAD.match(b"%b\r\n%b\r\n" % (line[1], field_lines(fields)))
    assert found is not None
    return found


def _without(lines: bytes, names: set[bytes]) -> bytes:
    return b"".join([line for line, name in _LINE.findall(lines) if name.lower() not in names])


def _length_of(values: list[bytes]) -> int:
    """Return the value of Content-Length, which may be repeated. Raises MalformedError."""
    if len(values) > 1 or not values[0].isdigit():
        values = list(set(list_items(values)))
    if len(values) != 1 or not values[0].isdigit() or len(values[0]) > 18:
        raise MalformedError("its Content-Length is not one decimal number")
    return int(values[0])
