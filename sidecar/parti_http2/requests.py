"""Builds and validates the header fields of a request (RFC 9113, section 8.3)."""

from collections.abc import Iterable
from typing import Final

from parti_http2.hpack import Field, encode_fields
from parti_http2.statuses import is_grpc_type, to_base64

_CONTENT_LENGTH_DIGITS_MAX: Final = 18
_OF_TRANSPORT: Final = frozenset({b"te", b"user-agent", b"grpc-accept-encoding"})


class Request:
    """The head of a request. Absent fields are empty."""

    def __init__(self, fields: list[Field]) -> None:
        self.fields = fields  # all of them, as they arrived
        self.method = b""
        self.scheme = b""
        self.path = b""
        self.authority = b""
        self.content_type = b""
        self.content_length = -1
        self.timeout = b""
        self.encoding = b""
        self.metadata: list[Field] = []  # the application's fields

    def is_grpc(self) -> bool:
        """Return whether this is a gRPC call."""
        return self.method == b"POST" and is_grpc_type(self.content_type)


def request_head(
    path: bytes, authority: bytes, *, tls: bool, binary: Iterable[tuple[bytes, bytes]] = ()
) -> bytes:
    """Return the header block that starts a call; the names in `binary` end with `-bin`."""
    fields = [
        (b":method", b"POST"),
        (b":scheme", b"https" if tls else b"http"),
        (b":path", path),
        (b":authority", authority),
        (b"content-type", b"application/grpc"),
        (b"te", b"trailers"),
    ]
    return encode_fields(fields + [(name, to_base64(value)) for name, value in binary])


def parse_request(fields: list[Field]) -> Request | None:
    """Return the request, or None if it is malformed.

    Applications copy the headers of HTTP/1.1 requests into the metadata of their calls. As grpcio
    does, a gRPC call therefore ignores the fields that describe that other request's transport.
    """
    request = Request(fields)
    regular_seen = False
    valid_as_http = True
    for field in fields:
        if not field.valid and not field.of_http1:
            return None
        if not field.pseudo:
            regular_seen = True
            if field.of_http1 or not _set_regular(request, field):
                valid_as_http = False
        elif regular_seen or not _set_pseudo(request, field.name, field.value):
            return None
    if request.is_grpc():
        request.content_length = -1
    elif not valid_as_http:
        return None
    return request if request.method and request.scheme and request.path else None


def _set_pseudo(request: Request, name: bytes, value: bytes) -> bool:
    """Store a pseudo-header; return False if it is unknown or repeated."""
    if name == b":method" and not request.method:
        request.method = value
    elif name == b":scheme" and not request.scheme:
        request.scheme = value
    elif name == b":path" and not request.path:
        request.path = value
    elif name == b":authority" and not request.authority:
        request.authority = value
    else:
        return False
    return True


def _set_regular(request: Request, field: Field) -> bool:
    """Store a regular field; return False if it is an invalid content-length."""
    name, value = field.name, field.value
    if name == b"content-type":
        if not request.content_type or not is_grpc_type(request.content_type):
            request.content_type = value
    elif name == b"grpc-timeout":
        request.timeout = value
    elif name == b"grpc-encoding":
        request.encoding = value
    elif name == b"content-length":
        if not value.isdigit() or len(value) > _CONTENT_LENGTH_DIGITS_MAX:
            return False
        request.content_length = int(value)
    elif name not in _OF_TRANSPORT:
        request.metadata.append(field)
    return True
