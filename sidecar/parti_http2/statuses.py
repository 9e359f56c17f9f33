"""gRPC's conventions for header fields: response heads, statuses and timeouts."""

import binascii
from base64 import b64decode, b64encode
from collections.abc import Iterable
from typing import Final

from parti_http2 import errors
from parti_http2.errors import StatusError
from parti_http2.hpack import Field, encode_fields

OK: Final = 0
CANCELLED: Final = 1
UNKNOWN: Final = 2
INVALID_ARGUMENT: Final = 3
DEADLINE_EXCEEDED: Final = 4
NOT_FOUND: Final = 5
PERMISSION_DENIED: Final = 7
RESOURCE_EXHAUSTED: Final = 8
UNIMPLEMENTED: Final = 12
INTERNAL: Final = 13
UNAVAILABLE: Final = 14
DATA_LOSS: Final = 15
NAMES: Final = (
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND",
    "ALREADY_EXISTS", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED",
    "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
)  # fmt: skip

_TIMEOUT_DIGITS_MAX: Final = 10  # the specification allows 8, but some clients send more
_UNIT_NS: Final = {
    b"H": 3_600_000_000_000,
    b"M": 60_000_000_000,
    b"S": 1_000_000_000,
    b"m": 1_000_000,
    b"u": 1_000,
    b"n": 1,
}
_OF_RESET: Final = {
    errors.REFUSED_STREAM: UNAVAILABLE,
    errors.CANCEL: CANCELLED,
    errors.ENHANCE_YOUR_CALM: RESOURCE_EXHAUSTED,
    errors.INADEQUATE_SECURITY: PERMISSION_DENIED,
}


def of_reset(code: int) -> int:
    """Return the status of a call whose stream was reset with this code, as gRPC specifies it."""
    return _OF_RESET.get(code, INTERNAL)


def is_grpc_type(content_type: bytes) -> bool:
    """Return whether a content type is gRPC's. gRPC-Web is a different protocol."""
    return content_type == b"application/grpc" or content_type.startswith(
        (b"application/grpc+", b"application/grpc;")
    )


def to_base64(value: bytes) -> bytes:
    """Encode the value of a binary field, without padding."""
    return b64encode(value).rstrip(b"=")


def binary_value(fields: list[Field], name: bytes) -> bytes:
    """Return the decoded value of the first such field, or no bytes. Raises StatusError."""
    for field in fields:
        if field.name == name:
            try:
                return b64decode(field.value + b"=" * (-len(field.value) % 4), validate=True)
            except binascii.Error as error:
                raise StatusError(INTERNAL, f"{name.decode()} is not base64") from error
    return b""


def response_head(http_status: int, binary: Iterable[tuple[str, bytes]] = ()) -> bytes:
    """Return the header block that starts a response. Trailers may be appended to it."""
    return encode_fields(
        [
            (b":status", b"%d" % http_status),
            (b"content-type", b"application/grpc"),
            (b"grpc-accept-encoding", b"identity,deflate,gzip"),
            *[(name.encode(), to_base64(value)) for name, value in binary],
        ]
    )


def trailers(status: int, text: str = "", binary: Iterable[tuple[str, bytes]] = ()) -> bytes:
    """Return the header block that ends a call; the names in `binary` end with `-bin`."""
    fields = [(b"grpc-status", b"%d" % status)]
    if text:
        fields.append((b"grpc-message", _percent_encoded(text)))
    fields.extend((name.encode(), to_base64(value)) for name, value in binary)
    return encode_fields(fields)


def timeout_ns(value: bytes) -> int:
    """Parse the value of `grpc-timeout`. Raises StatusError."""
    digits, unit_ns = value[:-1], _UNIT_NS.get(value[-1:], 0)
    if not unit_ns or not digits.isdigit() or len(digits) > _TIMEOUT_DIGITS_MAX:
        raise StatusError(INTERNAL, f"grpc-timeout {value[:32]!r} is not a number with a unit")
    return int(digits) * unit_ns


def _percent_encoded(text: str) -> bytes:
    """Encode a status text. HTTP/2 forbids spaces at either end of a value."""
    data = text.encode("utf-8", "replace")
    plain = b"".join(
        [b"%c" % n if 0x20 <= n <= 0x7E and n != 0x25 else b"%%%02X" % n for n in data]
    )
    if plain.startswith(b" "):
        plain = b"%20" + plain[1:]
    return plain[:-1] + b"%20" if plain.endswith(b" ") else plain
