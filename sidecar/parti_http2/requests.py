"""Validates the header fields of a request (RFC 9113, section 8.3) and extracts those of gRPC."""

from __future__ import annotations

from typing import Final

from parti_http2.hpack import Field

_CONTENT_LENGTH_DIGITS_MAX: Final = 18


class Request:
    """The head of a request. Absent fields are empty."""

    def __init__(self) -> None:
        self.method = b""
        self.scheme = b""
        self.path = b""
        self.authority = b""
        self.content_type = b""
        self.content_length = -1
        self.timeout = b""
        self.encoding = b""
        self.metadata: list[Field] = []  # all other fields

    def is_grpc(self) -> bool:
        """Return whether this is a gRPC call. gRPC-Web is a different protocol."""
        kind = self.content_type
        return self.method == b"POST" and (
            kind == b"application/grpc"
            or kind.startswith((b"application/grpc+", b"application/grpc;"))
        )


def parse_request(fields: list[Field]) -> Request | None:
    """Return the request, or None if it is malformed."""
    request = Request()
    regular_seen = False
    for field in fields:
        if not field.valid:
            return None
        if not field.pseudo:
            regular_seen = True
            if not _set_regular(request, field):
                return None
        elif regular_seen or not _set_pseudo(request, field.name, field.value):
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
        request.content_type = value
    elif name == b"grpc-timeout":
        request.timeout = value
    elif name == b"grpc-encoding":
        request.encoding = value
    elif name == b"content-length":
        if not value.isdigit() or len(value) > _CONTENT_LENGTH_DIGITS_MAX:
            return False
        request.content_length = int(value)
    elif name != b"te":
        request.metadata.append(field)
    return True
