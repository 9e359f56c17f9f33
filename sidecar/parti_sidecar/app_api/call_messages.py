"""Builds the message that arrives by a unary gRPC call."""

import grpc.aio

from parti_common.formats.headers import encode_headers
from parti_common.formats.trace_context import TRACEPARENT, trace_headers
from parti_proto import app_pb2
from parti_shard.ids import BY_KEY
from parti_shard.state_machine.table import Table
from parti_sidecar.app_api.table_messages import target_partition
from parti_sidecar.app_api.unary_values import SendRequest
from parti_sidecar.rpc.deadlines import timeout_ms_of
from parti_sidecar.rpc.http2_call import Call


def message_of(
    request: app_pb2.SendRequest,
    context: grpc.aio.ServicerContext,
    table: Table,
    headers_bytes_max: int,
) -> SendRequest:
    """Return the message to route. Raises PartiError if its target is invalid."""
    key = request.key
    by_key = bool(key) and not request.HasField("partition")  # the router hashes the key
    partition = BY_KEY if by_key else target_partition(request, table)
    headers = b""
    if request.HasField("headers") or context.invocation_metadata():
        headers = headers_of(request.headers, context, headers_bytes_max)
    return SendRequest(
        partition,
        key,
        request.payload,
        timeout_ms_of(context.time_remaining()),
        headers,
        request.idempotent,
        fullness=context.fullness() if isinstance(context, Call) else 0.0,
    )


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
