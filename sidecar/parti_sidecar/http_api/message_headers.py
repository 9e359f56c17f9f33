"""Convert a message's headers to and from HTTP headers.

`Content-Type`, the trace headers and `ce-*` keep their names and values. Any other header, such as
`tenant`, becomes `Parti-H-Tenant` with a percent-encoded value. A sender therefore cannot set a
header that the sidecar or HTTP defines, such as `Parti-Epoch`. A sender's `Content-Encoding` is
prefixed too, because the sidecar passes the payload on unchanged.

gunicorn drops names with an underscore, and nginx all with other characters than letters, digits
and hyphens. Such a header is also sent under an escaped name: `tenant_id` as `tenant-5f-id`. Plain
`tenant-id` would not do, because some WSGI servers would join both values into one variable.
"""

import re
import string
from collections.abc import Mapping
from functools import lru_cache
from urllib.parse import quote, unquote_to_bytes

from parti_proto import app_pb2
from parti_server.http.exchange import BINARY
from parti_shard.limits import RouterLimits

_OWN, _CLOUD_EVENT = "parti-h-", "ce-"
_PREFIXES = (_OWN, _CLOUD_EVENT)
_DISPENSABLE = ("baggage", "tracestate")
_STANDARD = frozenset({"content-type", "traceparent", *_DISPENSABLE})
_FORWARDED = _STANDARD | {"content-encoding"}
_BYTES_MAX = RouterLimits().headers_bytes_max
_PRINTABLE = f"{string.punctuation} "
_UNESCAPED = _PRINTABLE.replace("%", "")
# Matches the escapes and special characters in a percent-encoded header name.
_NOT_PORTABLE = re.compile(r"%([0-9a-f]{2})|[_.~]")
# Matches a leading or trailing space, which HTTP would strip from a header value.
_OUTER_SPACE = re.compile(r"^ | $")
_CACHED = 32  # A small cache suffices: most messages of an application have the same few headers.


def from_http(headers: Mapping[str, str]) -> bytes:
    """Return the serialized message headers that an HTTP request's headers specify."""
    forwarded = [(name, headers[name]) for name in _forwarded_names(tuple(headers))]
    return _serialized(tuple(forwarded)) if forwarded else b""


@lru_cache(_CACHED)
def _forwarded_names(names: tuple[str, ...]) -> list[str]:
    if "traceparent" in names and f"{_OWN}traceparent" in names:
        # An instrumented HTTP library has added another trace, and that trace's state.
        names = tuple(name for name in names if name != "tracestate")
    return [name for name in names if name in _FORWARDED or name.startswith(_PREFIXES)]


@lru_cache(_CACHED)
def _serialized(forwarded: tuple[tuple[str, str], ...]) -> bytes:
    headers = app_pb2.Headers()
    for name, value in forwarded:
        raw = value.encode("latin-1")
        if name.startswith(_OWN):
            headers.values[_text(unquote_to_bytes(name[len(_OWN) :]))] = _text(
                unquote_to_bytes(raw)
            )
        # The sender's own header wins, in either order. But an SDK only passes on the baggage that
        # a method got, and an instrumented HTTP library then adds what the method has made of it.
        elif name not in headers.values or name == "baggage":
            headers.values[name] = _text(raw)
    # HTTP libraries add these headers implicitly, so drop them instead of failing the request.
    for name in _DISPENSABLE:
        if name in headers.values and headers.ByteSize() > _BYTES_MAX:
            del headers.values[name]
    return headers.SerializeToString()


def _text(raw: bytes) -> str:
    """Decode a header as UTF-8 (Go, curl), falling back to Latin-1 (Python, Node)."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("latin-1")


@lru_cache(_CACHED)
def to_http(serialized: bytes) -> bytes:
    """Return the HTTP header lines for a message's headers. Raises protobuf's DecodeError."""
    lines = {"content-type": BINARY}
    for given, value in sorted(app_pb2.Headers.FromString(serialized).values.items()):
        name = quote(given, safe="").lower()
        if name in _STANDARD or name.startswith(_CLOUD_EVENT):
            lines[name] = quote(value, safe=_PRINTABLE)
        else:
            lines[_OWN + name] = _OUTER_SPACE.sub("%20", quote(value, safe=_UNESCAPED))
    for name, value in list(lines.items()):
        lines.setdefault(_NOT_PORTABLE.sub(_escaped, name), value)
    return "".join(f"{name}: {value}\r\n" for name, value in lines.items()).encode()


def _escaped(found: re.Match[str]) -> str:
    return f"-{found[1] or found[0].encode().hex()}-"
