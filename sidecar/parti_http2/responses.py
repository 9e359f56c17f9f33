"""Validates the header fields of a response (RFC 9113, section 8.3) and reads gRPC's status."""

from typing import Final
from urllib.parse import unquote_to_bytes

from parti_http2.hpack import Field
from parti_http2.statuses import INTERNAL, UNAVAILABLE, UNIMPLEMENTED, UNKNOWN, is_grpc_type

_STATUS_MAX: Final = 16
# gRPC's statuses for a response without `grpc-status`, as a proxy may send it.
_STATUS_OF_HTTP: Final = {
    400: INTERNAL,
    401: 16,  # UNAUTHENTICATED
    403: 7,  # PERMISSION_DENIED
    404: UNIMPLEMENTED,
    429: UNAVAILABLE,
    502: UNAVAILABLE,
    503: UNAVAILABLE,
    504: UNAVAILABLE,
}


class Response:
    """A response's HTTP status, and the regular fields of its head and then of its trailers."""

    def __init__(self, http_status: int, fields: list[Field]) -> None:
        self.http_status = http_status
        self.fields = fields

    def value(self, name: bytes) -> bytes:
        """Return the value of the last field with this name, or no bytes."""
        for field in reversed(self.fields):
            if field.name == name:
                return field.value
        return b""

    def is_grpc(self) -> bool:
        """Return whether the body consists of gRPC messages."""
        return self.http_status == 200 and is_grpc_type(self.value(b"content-type"))

    def status(self) -> int:
        """Return the gRPC status. It is OK only if the response states that."""
        digits = self.value(b"grpc-status")
        if digits.isdigit() and len(digits) <= 2 and int(digits) <= _STATUS_MAX:
            return int(digits)
        return _STATUS_OF_HTTP.get(self.http_status, UNKNOWN)

    def text(self) -> str:
        """Return the text of the gRPC status."""
        if not self.value(b"grpc-status"):
            return f"a response with HTTP status {self.http_status} has no grpc-status"
        return unquote_to_bytes(self.value(b"grpc-message")).decode("utf-8", "replace")


def parse_response(fields: list[Field]) -> Response | None:
    """Return the response with this head, or None if the head is malformed."""
    if not fields or fields[0].name != b":status" or not are_regular(fields[1:]):
        return None
    digits = fields[0].value
    if len(digits) != 3 or not digits.isdigit() or not 100 <= int(digits) < 600:
        return None
    return Response(int(digits), fields[1:])


def are_regular(fields: list[Field]) -> bool:
    """Return whether all fields are valid and none is a pseudo-header, as trailers require."""
    return all(field.valid and not field.pseudo for field in fields)
