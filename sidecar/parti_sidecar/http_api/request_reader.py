"""Turns the bytes of one connection into whole requests. httptools (llhttp) does the parsing.

The first request that cannot be taken ends the reading: `refusal` is its answer, due after those
of the requests before it.
"""

from __future__ import annotations

from collections import deque
from http import HTTPStatus
from typing import NoReturn

import httptools

from parti_shard.errors import Executed, Failure, Reason
from parti_sidecar.http_api.exchange import (
    HttpRequest,
    HttpResponse,
    failure_response,
    plain_response,
)

HEAD_BYTES_MAX = 16 << 10
_LISTS = frozenset({"baggage", "tracestate", "transfer-encoding"})  # their lines add up


class _StopParsingError(Exception):
    """Raised through the parser, which has no other way to be stopped."""


class RequestReader:
    """The methods named `on_...` are called by the parser."""

    def __init__(self, peer: str, body_bytes_max: int) -> None:
        self.requests: deque[tuple[HttpRequest, bool]] = deque()  # and whether more may follow
        self.refusal: HttpResponse | None = None
        self.awaits_continue = False
        self.body = bytearray()  # of the request that is not whole yet
        self._peer = peer
        self._body_bytes_max = body_bytes_max
        self._target = b""
        self._headers: dict[str, str] = {}
        self._in_body = False
        self._head_bytes = 0  # read since the parser last got on to something else than a head
        self._parser: httptools.HttpRequestParser
        self._new_parser()

    @property
    def within_request(self) -> bool:
        return bool(self._target or self._head_bytes)

    def feed(self, data: bytes) -> None:
        if not self._target and data.endswith(b" HTTP/1.0\n", 0, data.find(b"\n") + 1):
            data = data.replace(b"\n", b"\r\n", 1)  # llhttp would swallow an empty line after it
        self._head_bytes += len(data)
        while data and self.refusal is None:
            try:
                self._parser.feed_data(data)
                break
            except httptools.HttpParserUpgrade as upgrade:
                data = self._without_upgrade() + data[upgrade.args[0] :]
            except httptools.HttpParserError as error:
                if not isinstance(error.__context__, _StopParsingError):
                    self.refusal = plain_response(HTTPStatus.BAD_REQUEST)
        if self._head_bytes > HEAD_BYTES_MAX and self.refusal is None:
            self.refusal = plain_response(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE)

    def close(self) -> None:
        """Let go of the parser, which refers back to this: garbage is seldom collected."""
        del self._parser

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_header(self, raw_name: bytes, raw_value: bytes) -> None:
        if self._in_body:
            return  # a trailer
        name, value = raw_name.lower().decode("latin-1"), raw_value.rstrip().decode("latin-1")
        if name in self._headers:
            if name == "host":
                self._refuse(plain_response(HTTPStatus.BAD_REQUEST))
            if name in _LISTS:
                value = f"{self._headers[name]},{value}"
        self._headers[name] = value

    def on_headers_complete(self) -> None:
        headers = self._headers
        self._in_body, self._head_bytes = True, 0
        if "host" not in headers and self._parser.get_http_version() != "1.0":
            self._refuse(plain_response(HTTPStatus.BAD_REQUEST))
        if "transfer-encoding" in headers and headers["transfer-encoding"].lower() != "chunked":
            self._refuse(plain_response(HTTPStatus.NOT_IMPLEMENTED))
        if "expect" in headers:
            self.awaits_continue = headers["expect"].lower() == "100-continue"

    def on_body(self, part: bytes) -> None:
        self._head_bytes = 0
        self.body += part
        if len(self.body) > self._body_bytes_max:
            text = f"a body of more than {self._body_bytes_max} bytes"
            self._refuse(failure_response(Failure(Reason.PAYLOAD_TOO_LARGE, Executed.NO, text)))

    def on_message_complete(self) -> None:
        parser, headers = self._parser, self._headers
        if parser.should_upgrade():
            return
        path, _, query = self._target.decode("ascii").partition("?")
        method = parser.get_method().decode()
        request = HttpRequest(method, path, query, headers, bytes(self.body), self._peer)
        # A caller of HTTP/1.0 that asks for keep-alive waits for the end unless it is confirmed.
        more = parser.should_keep_alive() and (
            "connection" not in headers or parser.get_http_version() != "1.0"
        )
        self.requests.append((request, more))
        self._begin_anew()

    def _begin_anew(self) -> None:
        self._target, self._headers, self._head_bytes = b"", {}, 0
        self._in_body = self.awaits_continue = False
        self.body.clear()

    def _without_upgrade(self) -> bytes:
        """The head once more, for a new parser.

        Java's client offers HTTP/2 with every request, and httptools skips the body of such a one.
        """
        if self._headers.pop("upgrade", None) is None:  # CONNECT
            self.refusal = plain_response(HTTPStatus.NOT_IMPLEMENTED)
        lines = "".join(f"{name}: {value}\r\n" for name, value in self._headers.items())
        rest = f"HTTP/{self._parser.get_http_version()}\r\n{lines}\r\n".encode("latin-1")
        head = b" ".join((self._parser.get_method(), self._target, rest))
        self._begin_anew()
        self._new_parser()
        return head

    def _new_parser(self) -> None:
        self._parser = httptools.HttpRequestParser(self)
        # Scripts end their lines with LF alone. No proxy in front could read them another way.
        self._parser.set_dangerous_leniencies(
            lenient_optional_cr_before_lf=True, lenient_optional_lf_after_cr=True
        )

    def _refuse(self, answer: HttpResponse) -> NoReturn:
        self.refusal = answer
        raise _StopParsingError
