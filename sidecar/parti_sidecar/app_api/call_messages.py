"""Builds the headers of a message that arrives by a unary gRPC call."""

from __future__ import annotations

import grpc.aio

from parti_common.formats.headers import encode_headers
from parti_common.formats.trace_context import TRACEPARENT, trace_headers
from parti_proto import app_pb2


def headers_of(own: app_pb2.Headers, context: grpc.aio.ServicerContext, bytes_max: int) -> bytes:
    """Serialize the message's headers, adding the trace context from the call's gRPC metadata.

    A trace in the message's own headers takes precedence. One that exceeds `bytes_max` is dropped.
    """
    serialized = own.SerializeToString()
    trace = trace_headers(dict(context.invocation_metadata() or ()))
    if TRACEPARENT not in trace or (serialized and TRACEPARENT in trace_headers(own.values)):
        return serialized
    longer = encode_headers(trace) + serialized
    return longer if len(longer) <= bytes_max else serialized
