"""The headers of a message that comes by a unary call."""

from __future__ import annotations

import grpc.aio

from parti_common.formats.trace_context import TRACEPARENT, trace_headers
from parti_proto import app_pb2


def headers_of(own: app_pb2.Headers, context: grpc.aio.ServicerContext, bytes_max: int) -> bytes:
    """Serialize them, with the trace that gRPC's interceptors put into the call's metadata.

    The message's own headers win, and a trace that does not fit stays behind.
    """
    serialized = own.SerializeToString()
    trace = trace_headers(dict(context.invocation_metadata() or ()))
    if TRACEPARENT not in trace or TRACEPARENT in trace_headers(own.values):
        return serialized
    longer = app_pb2.Headers(values=trace).SerializeToString() + serialized
    return longer if len(longer) <= bytes_max else serialized
