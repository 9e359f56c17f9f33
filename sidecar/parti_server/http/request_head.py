"""Parse the request line and header fields of HTTP/1.1 (RFC 9112).

A test compares the grammar with h11's, which costs several times as much as routing a message.
Unlike h11, this parser refuses folded lines, repeated lengths and a length beside chunks: a proxy
may read them differently, and so find another end of the request.
"""

import re
from functools import lru_cache
from http import HTTPStatus

CHUNKED = -1  # returned instead of a body length if the body is chunked

_TOKEN = r"[\w!#$%&'*+.^`|~-]++"  # noqa: S105 - an HTTP token, not a secret
_FIRST_LINE = re.compile(rf"({_TOKEN}) ([!-~]++) HTTP/(\d\.\d)\r?", re.ASCII)
_UNENCODED_URL = re.compile(rf"{_TOKEN} /[ -~\x80-\xff]* HTTP/\d\.\d\r?", re.ASCII)
_FIELD = re.compile(rf"({_TOKEN}):([\x01-\t\x0e-\xff]*+)\r?", re.ASCII)
_LENGTH_DIGITS_MAX = 20
# Header lines are cached, because a client repeats most of them in every request.
_CACHED_LINES = 128
_CACHED_BYTES_MAX = 2_048  # longer heads bypass the cache
# Repeated lines of these fields are joined. For any other field, the last line wins.
_LISTS = frozenset(
    {"baggage", "connection", "content-length", "expect", "tracestate", "transfer-encoding"}
)

Head = tuple[str, str, str, dict[str, str]]  # method, target, version, fields by lower-case name


class MalformedError(Exception):
    """The bytes are not a valid request; `status` is the status to respond with."""

    def __init__(self, status: HTTPStatus = HTTPStatus.BAD_REQUEST, advice: str = "") -> None:
        super().__init__(f"{status.phrase}: {advice}" if advice else status.phrase)
        self.status = status


def parse_head(text: str) -> Head:
    """Parse the request line and the header fields. Raises MalformedError."""
    first, _, lines = text.partition("\n")
    match = _FIRST_LINE.fullmatch(first)
    if match is None:
        # The URL is not percent-encoded, as happens with a query typed into curl.
        if _UNENCODED_URL.fullmatch(first):
            raise MalformedError(advice="percent-encode spaces and non-ASCII characters in the URL")
        raise MalformedError
    method, target, version = match.groups()
    fields = _fields(lines, single="host")
    if "host" not in fields and version == "1.1":
        raise MalformedError
    return method, target, version, fields


def check_trailers(text: str) -> None:
    """Raise MalformedError if the trailer fields of a chunked body are invalid."""
    body_length(_fields(text))


def body_length(fields: dict[str, str]) -> int:
    """Return the body's length in bytes, or CHUNKED. Raises MalformedError."""
    length = fields.get("content-length", "0")
    if not length.isdecimal() or len(length) > _LENGTH_DIGITS_MAX:
        raise MalformedError(advice="send one Content-Length, as a decimal number")
    if "transfer-encoding" not in fields:
        return int(length)
    if fields["transfer-encoding"].lower() != "chunked":
        raise MalformedError(HTTPStatus.NOT_IMPLEMENTED)
    if "content-length" in fields:
        raise MalformedError(advice="send either a Content-Length or chunks, not both")
    return CHUNKED


def members(value: str) -> set[str]:
    """Return the distinct elements of a comma-separated value, in lower case."""
    return {member.strip(" \t") for member in value.lower().split(",")}


def _fields(text: str, single: str = "") -> dict[str, str]:
    """Parse header lines into a dict by lower-case name. The field `single` must not repeat."""
    parse = _field if len(text) <= _CACHED_BYTES_MAX else _field.__wrapped__
    lines = text.split("\n")[:-1]
    fields = dict(map(parse, lines))
    if len(fields) == len(lines):
        return fields
    fields = {}
    for name, value in map(parse, lines):
        if name in fields and name == single:
            raise MalformedError
        fields[name] = f"{fields[name]},{value}" if name in fields and name in _LISTS else value
    return fields


@lru_cache(_CACHED_LINES)
def _field(line: str) -> tuple[str, str]:
    match = _FIELD.fullmatch(line)
    if match is None:
        raise MalformedError(advice="send each header on one line, as `Name: value`")
    return match[1].lower(), match[2].strip(" \t")
