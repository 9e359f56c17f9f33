"""The header blocks of gRPC calls: what the server gets, and the gateway's own statuses.

Blocks are encoded without a dynamic table, so one gateway encodes a block and the other one writes
it unparsed.
"""

import re
from typing import Final

from parti_gateway.http.refusals import BAD_RESPONSE, RefusalError, invalid, no_route
from parti_gateway.http.routing import BoundRoute, check_key, decoded_text
from parti_http2 import statuses
from parti_http2.errors import StatusError
from parti_http2.hpack import Field, encode_field, encode_fields
from parti_http2.requests import Request

_OK: Final = b"\x88"  # the status 200, in HPACK's static table
RESPONSE_HEAD: Final = _OK + encode_field(b"content-type", b"application/grpc")

_POST_WITHOUT_TLS: Final = b"\x83\x86"  # entries of HPACK's static table
_TE: Final = encode_field(b"te", b"trailers")
_PATH: Final = re.compile(rb"/[\x21\x22\x24-\x7e]*")
# gRPC's base64, whose padding is optional. A binary field may have several values, with commas.
_BASE64: Final = rb"(?:[A-Za-z0-9+/]{4})*+(?:[A-Za-z0-9+/]{3}=?|[A-Za-z0-9+/]{2}(?:==)?)?"
_BINARY: Final = re.compile(rb"%b(?:, ?%b)*+" % (_BASE64, _BASE64))
_TIMEOUT_MAX: Final = 99_999_999  # eight digits
_OWN_PREFIXES: Final = (b"parti-", b"parti_", b"parti.")
_REWRITTEN: Final = frozenset(
    (b"content-type", b"content-length", b"te", b"host", b"grpc-timeout", b"x-forwarded-for")
)
# A server that calls another cluster may pass these on, but they say nothing about its own call.
_OF_GATEWAY: Final = frozenset((b"parti-executed", b"parti-reason"))
_STATUS_OF_HTTP: Final = {
    400: statuses.INVALID_ARGUMENT,
    404: statuses.UNIMPLEMENTED,
    431: statuses.RESOURCE_EXHAUSTED,
    504: statuses.DEADLINE_EXCEEDED,
}


def checked_path(request: Request) -> bytes:
    """Return the call's path. Raises RefusalError unless it is as strict as in HTTP/1.1."""
    if not _PATH.fullmatch(request.path):
        raise no_route()
    return request.path


def check_binary_values(request: Request) -> None:
    """Raise RefusalError if binary metadata is not base64.

    grpc-java closes its connection for such a value, which would end the calls of other clients.
    """
    for field in request.metadata:
        if field.name.endswith(b"-bin") and not _BINARY.fullmatch(field.value):
            raise invalid("a value of metadata whose name ends in -bin is not base64")


def values_of(request: Request, name: bytes) -> list[bytes]:
    """Return the values of the call's metadata with this lower-case name."""
    return [field.value for field in request.fields if field.name == name]


def key_of_call(bound: BoundRoute, request: Request, from_path: bytes) -> bytes:
    """Return the call's key; empty if the route is local or mints one. Raises RefusalError."""
    key, route = from_path, bound.route
    if route.query or route.cookie:
        raise invalid("a gRPC call cannot carry its key in a query or a cookie")
    if route.header:
        name = bound.name.lower()
        values = [_authority(request)] if name == b"host" else values_of(request, name)
        if len(values) > 1 or (values and b"," in values[0]):  # proxies join repeated fields
            raise invalid(
                f"the metadata {name.decode()} is repeated, or has a comma instead of %2C"
            )
        key = decoded_text(values[0].strip(b" \t")) if values else b""
        if not key and (values or not route.mint):
            raise invalid(f"the metadata {name.decode()} is missing or empty")
    if key:
        check_key(bound, key)
    return key


def timeout_ms_of(request: Request) -> int:
    """Return the call's timeout, rounded up, or -1 if it has none. Raises RefusalError."""
    if not request.timeout:
        return -1
    try:
        return min(-(-statuses.timeout_ns(request.timeout) // 1_000_000), _TIMEOUT_MAX * 1_000)
    except StatusError:
        raise invalid("grpc-timeout is not a number with a unit") from None


def forwarded(request: Request, caller: bytes, *, is_traced: bool) -> bytes:
    """Return the call's block for the server, without `parti-*` metadata and the timeout.

    The owner adds the `traceparent` of a call that `is_traced`.
    """
    parts = [start_of_call(request.path, _authority(request), request.content_type)]
    earlier = b""
    for field in request.fields:
        name = field.name
        if field.pseudo or field.of_http1 or name.startswith(_OWN_PREFIXES):
            continue
        if name not in _REWRITTEN:
            if name.endswith(b"-bin"):  # proxies join values with a space, which grpc-java rejects
                parts.append(encode_field(name, field.value.replace(b" ", b"")))
            elif not is_traced or name != b"traceparent":
                parts.append(field.encoded())
        elif name == b"x-forwarded-for" and field.value:
            earlier += field.value + b", "
    parts.append(encode_field(b"x-forwarded-for", earlier + caller))
    return b"".join(parts)


def start_of_call(path: bytes, authority: bytes, content_type: bytes) -> bytes:
    """Return the fields with which the block of every call begins."""
    target = encode_field(b":path", path) + encode_field(b":authority", authority)
    return _POST_WITHOUT_TLS + target + encode_field(b"content-type", content_type) + _TE


def ownership_fields(key: bytes, partition: int, epoch: int) -> bytes:
    """Return the metadata that tells the server under which epoch it serves the encoded key."""
    return (
        encode_field(b"parti-key", key)
        + encode_field(b"parti-partition", b"%d" % partition)
        + encode_field(b"parti-epoch", b"%d" % epoch)
    )


def timeout_field(timeout_ms: int) -> bytes:
    """Return the field `grpc-timeout`, rounded up."""
    if timeout_ms <= _TIMEOUT_MAX:
        return encode_field(b"grpc-timeout", b"%dm" % timeout_ms)
    return encode_field(b"grpc-timeout", b"%dS" % min(-(-timeout_ms // 1_000), _TIMEOUT_MAX))


def relayed(fields: list[Field], http_status: int = 0) -> bytes:
    """Return the block of the server's trailers, or of its head if that has `http_status`."""
    block = b"".join([field.encoded() for field in fields if field.name not in _OF_GATEWAY])
    if not http_status:
        return block
    return (_OK if http_status == 200 else encode_field(b":status", b"%d" % http_status)) + block


def status_of(refusal: RefusalError) -> int:
    """Return the gRPC status for the gateway's own error."""
    if refusal.grpc_status:
        return refusal.grpc_status
    if refusal.outcome == "lost" and refusal.reason == BAD_RESPONSE:
        return statuses.INTERNAL  # a retry policy would repeat UNAVAILABLE, with the same result
    return _STATUS_OF_HTTP.get(refusal.status, statuses.UNAVAILABLE)


def refusal_trailers(refusal: RefusalError, *, maybe_executed: bool) -> bytes:
    """Return the trailers that end a call with the gateway's own error."""
    executed = b"unknown" if maybe_executed else b"no"
    own = [(b"parti-reason", refusal.reason.encode()), (b"parti-executed", executed)]
    return statuses.trailers(status_of(refusal), refusal.text) + encode_fields(own)


def _authority(request: Request) -> bytes:
    return request.authority or next(iter(values_of(request, b"host")), b"localhost")
