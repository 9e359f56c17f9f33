"""Incrementally parse the bytes of one connection into complete requests.

Parsing stops at the first invalid or oversized request. `refusal` then holds its response, which is
sent after the responses to the earlier requests.
"""

import re
from collections import deque
from collections.abc import Callable
from http import HTTPStatus

from parti_server.http.exchange import HttpRequest, HttpResponse, failure_response
from parti_server.http.request_head import (
    CHUNKED,
    Head,
    MalformedError,
    body_length,
    check_trailers,
    members,
    parse_head,
)
from parti_shard.errors import Executed, Failure, Reason

HEAD_BYTES_MAX = 16 << 10  # limit for an incomplete head, chunk size line or trailer block
# Matches the end of a request head, also from scripts that end lines with LF alone.
_EMPTY_LINE = re.compile(rb"\n\r?\n")
_ABSOLUTE_FORM = re.compile(r"https?://([^/?#@]+)(?:/|(?=\?)|$)(.*)", re.IGNORECASE)
_CHUNK_SIZE = re.compile(rb"([0-9A-Fa-f]{1,20})(?:;.*|[ \t]*)")


class RequestReader:
    """A state machine that `feed` drives; complete requests accumulate in `requests`.

    Each `_read_...` step consumes bytes from offset `at` and returns the new offset. A step that
    returns `at` needs more bytes.
    """

    def __init__(self, peer: str, body_bytes_max: int, *, relayed: bool = False) -> None:
        # The complete requests, each with its keep-alive flag.
        self.requests: deque[tuple[HttpRequest, bool]] = deque()
        self.refusal: HttpResponse | None = None
        self.awaits_continue = False
        self.body = bytearray()  # the body received so far of the incomplete request
        self._peer = peer
        self._relayed = relayed
        self._body_bytes_max = body_bytes_max
        self._unread = b""
        self._head: Head | None = None
        self._chunked = False
        self._missing_bytes = 0  # bytes still expected of the body, or of its current chunk
        # Unbound, because a bound method would form a reference cycle and GC runs rarely.
        self._step: Callable[[RequestReader, bytes, int], int] = RequestReader._read_head

    @property
    def within_request(self) -> bool:
        return bool(self._head or self._unread)

    def feed(self, data: bytes) -> None:
        data, at = self._unread + data, 0
        try:
            while at < len(data) and self.refusal is None:
                before, at = at, self._step(self, data, at)
                if at == before:
                    if len(data) - at > HEAD_BYTES_MAX:
                        text = f"431 the request head exceeds the limit of {HEAD_BYTES_MAX} bytes\n"
                        status = HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
                        self.refusal = HttpResponse(status, text.encode())
                    break
        except MalformedError as error:
            self.refusal = HttpResponse(error.status, f"{error.status} {error}\n".encode())
        self._unread = data[at:] if self.refusal is None else b""

    def _read_head(self, data: bytes, at: int) -> int:
        if data[at] in b"\r\n":
            return _skip_empty_line(data, at)
        empty_line = _EMPTY_LINE.search(data, at)
        if empty_line is None:
            # The data is not HTTP. It may be a TLS handshake, for which waiting for the end of a
            # head is useless.
            if data[at] <= ord(" "):
                raise MalformedError
            return at
        last, end = empty_line.span()
        _, _, version, fields = head = parse_head(data[at : last + 1].decode("latin-1"))
        length = body_length(fields)
        if 0 <= length <= self._body_bytes_max and end + length <= len(data):
            self._add(head, data[end : end + length])
            return end + length
        self._head, self._missing_bytes, self._chunked = head, length, length == CHUNKED
        self._step = RequestReader._read_chunk_size if self._chunked else RequestReader._read_body
        if "expect" in fields:
            self.awaits_continue = version >= "1.1" and "100-continue" in members(fields["expect"])
        return end

    def _read_body(self, data: bytes, at: int) -> int:
        part = data[at : at + self._missing_bytes]
        self.body += part
        self._missing_bytes -= len(part)
        if len(self.body) > self._body_bytes_max:
            text = f"the request body exceeds the limit of {self._body_bytes_max} bytes"
            self.refusal = failure_response(Failure(Reason.PAYLOAD_TOO_LARGE, Executed.NO, text))
        elif self._missing_bytes == 0:
            if self._chunked:
                self._step = RequestReader._read_chunk_end
            else:
                self._finish_body()
        return at + len(part)

    def _read_chunk_size(self, data: bytes, at: int) -> int:
        end = data.find(b"\r\n", at)
        if end < 0:
            return at
        size = _CHUNK_SIZE.fullmatch(data, at, end)
        if size is None:
            raise MalformedError
        self._missing_bytes = int(size[1], 16)
        if self._missing_bytes == 0:
            self._step = RequestReader._read_trailers
            # Leave the line feed unread, so that an empty line right after it is found.
            return end + 1
        start, stop = end + 2, end + 2 + self._missing_bytes
        fits = len(self.body) + self._missing_bytes <= self._body_bytes_max
        # fast path: the whole chunk has already arrived
        if fits and data.startswith(b"\r\n", stop):
            self.body += data[start:stop]
            return stop + 2
        self._step = RequestReader._read_body
        return start

    def _read_chunk_end(self, data: bytes, at: int) -> int:
        if data.startswith(b"\r\n", at):
            self._step = RequestReader._read_chunk_size
            return at + 2
        if data[at:] != b"\r":
            raise MalformedError
        return at

    def _read_trailers(self, data: bytes, at: int) -> int:
        empty_line = _EMPTY_LINE.search(data, at)
        if empty_line is None:
            return at
        last, end = empty_line.span()
        if last > at:
            check_trailers(data[at + 1 : last + 1].decode("latin-1"))
        self._finish_body()
        return end

    def _finish_body(self) -> None:
        assert self._head is not None
        self._add(self._head, bytes(self.body))
        self._head, self._step, self.awaits_continue = None, RequestReader._read_head, False
        self.body.clear()

    def _add(self, head: Head, body: bytes) -> None:
        method, target, version, fields = head
        if target[0] != "/" and (absolute := _ABSOLUTE_FORM.fullmatch(target)):
            # The host in an absolute URL overrides the Host header (RFC 9112, section 3.2.2).
            fields["host"], target = absolute[1], f"/{absolute[2]}"
        path, _, query = target.partition("?")
        options = fields.get("connection", "keep-alive")
        more = version >= "1.1" and (options == "keep-alive" or "close" not in members(options))
        request = HttpRequest(method, path, query, fields, body, self._peer, self._relayed)
        self.requests.append((request, more))


def _skip_empty_line(data: bytes, at: int) -> int:
    """Skip an empty line before a request, as section 2.2 of RFC 9112 recommends."""
    if data.startswith((b"\n", b"\r\n"), at):
        return data.index(b"\n", at) + 1
    if at + 1 < len(data):
        raise MalformedError
    return at
