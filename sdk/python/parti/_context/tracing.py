"""Trace propagation from the sender's current span to the handler and to the handler's messages.

parti does not depend on OpenTelemetry and uses it only if the application has imported it. Without
it, messages sent by a handler carry the trace headers of the message being handled.
"""

import functools
import importlib
import re
import sys
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, Final

from parti_common.formats.headers import decode_headers, encode_headers
from parti_common.formats.trace_context import (
    BAGGAGE,
    SERIALIZED_NAME,
    TRACEPARENT,
    TRACESTATE,
    Parent,
    read_parent,
    trace_headers,
)

_API: Final = "opentelemetry.trace"
_BAGGAGE_API: Final = "opentelemetry.baggage"
_HAS_PARENT: Final = re.compile(SERIALIZED_NAME).search
# Serialized `Headers` with one `traceparent`: formatting it is far cheaper than a protobuf map.
_PARENT: Final = b"\x0a\x46\x0a\x0btraceparent\x12\x3700-%032x-%016x-%02x"

# The headers of the message that is being handled.
_HANDLED: Final[ContextVar[Mapping[str, str] | None]] = ContextVar("parti-trace", default=None)

_module: Final = functools.cache(importlib.import_module)


def with_trace(headers: bytes, bytes_max: int) -> bytes:
    """Add the current trace to serialized headers, as far as `bytes_max` allows.

    The sender's own headers take precedence: they come last, and protobuf keeps the last duplicate.
    """
    if sys.modules.get(_API) is not None:
        parts = _of_current_span()
    elif (handled := _HANDLED.get()) is not None:
        parts = _of_message(handled)
    else:
        return headers
    if headers and _HAS_PARENT(headers):
        return headers
    for part in parts:
        if len(part) + len(headers) > bytes_max:
            break
        headers = part + headers
    return headers


def current_span_headers(bytes_max: int) -> dict[str, str]:
    """Return the trace headers of OpenTelemetry's current span; empty if there is none."""
    if sys.modules.get(_API) is None:
        return {}
    return decode_headers(with_trace(b"", bytes_max)) or {}


def join_trace(headers: Mapping[str, str]) -> None:
    """Make a message's trace current. Call it in the context that the handler will run in."""
    if sys.modules.get(_API) is None:
        _HANDLED.set(headers)
        return
    found = trace_headers(headers)
    parent = read_parent(found.get(TRACEPARENT, ""))
    if parent is None:
        return
    context = _module(_API).set_span_in_context(_remote_span(parent, found.get(TRACESTATE, "")))
    if BAGGAGE in found:
        context = _baggage_propagator().extract(found, context)
    _module("opentelemetry.context").attach(context)


def _of_current_span() -> list[bytes]:
    span = _module(_API).get_current_span().get_span_context()
    if not span.is_valid:
        return []
    parts = [_PARENT % (span.trace_id, span.span_id, span.trace_flags & 0xFF)]
    if span.trace_state:
        parts.append(_serialized(TRACESTATE, span.trace_state.to_header()))
    if _BAGGAGE_API in sys.modules:
        carrier: dict[str, str] = {}
        _baggage_propagator().inject(carrier)
        if carrier:
            parts.append(_serialized(BAGGAGE, carrier[BAGGAGE]))
    return parts


def _of_message(headers: Mapping[str, str]) -> list[bytes]:
    found = trace_headers(headers)
    if read_parent(found.get(TRACEPARENT, "")) is None:
        return []
    names = (TRACEPARENT, TRACESTATE, BAGGAGE)
    return [_serialized(name, found[name]) for name in names if name in found]


def _remote_span(parent: Parent, state: str) -> Any:
    api = _module(_API)
    context = api.SpanContext(
        int(parent.trace_id, 16),
        int(parent.span_id, 16),
        is_remote=True,
        trace_flags=api.TraceFlags(parent.flags),
        trace_state=api.TraceState.from_header([state]) if state else None,
    )
    return api.NonRecordingSpan(context)


def _baggage_propagator() -> Any:
    return _module("opentelemetry.baggage.propagation").W3CBaggagePropagator()


def _serialized(name: str, value: str) -> bytes:
    return encode_headers({name: value})
