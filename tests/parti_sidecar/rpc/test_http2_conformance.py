"""The built-in gRPC server passes h2spec and the interoperability cases of grpc-go.

The cases for credentials and load balancing do not apply.
"""

from __future__ import annotations

import asyncio
import re

import grpc
import pytest
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from google.protobuf.wrappers_pb2 import BytesValue, Int32Value

from parti_common.net.addresses import split_address
from parti_http2.hpack import encode_fields
from parti_http2.limits import Limits
from parti_http2.statuses import binary_value, response_head, to_base64
from parti_sidecar.config.settings import GrpcServer
from parti_sidecar.process.grpc_servers import ApiSettings
from parti_sidecar.rpc import http2_server
from parti_sidecar.rpc.http2_call import Call
from parti_sidecar.rpc.http2_server import Http2Server
from tests.parti_sidecar.fake_host import FakeCluster
from tests.programs import program

pytestmark = pytest.mark.external

CASES = (
    "empty_unary large_unary client_streaming server_streaming ping_pong empty_stream "
    "timeout_on_sleeping_server cancel_after_begin cancel_after_first_response "
    "status_code_and_message special_status_message unimplemented_method unimplemented_service "
    "custom_metadata rpc_soak channel_soak"
)
CODES = {code.value[0]: code for code in grpc.StatusCode}
INITIAL, TRAILING = "x-grpc-test-echo-initial", b"x-grpc-test-echo-trailing-bin"
RESPONSE_STATUS = 7  # the field of both request types that asks for an error


async def run(*command):
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    assert process.returncode == 0, output.decode()[-6_000:]
    return output.decode()


async def test_the_application_port_passes_h2spec():
    h2spec = program("h2spec")
    cluster = FakeCluster()
    await cluster.start(ApiSettings(app_server=GrpcServer.BUILTIN))
    try:
        host, port = split_address(cluster.nodes[0].bound.app)
        output = await run(h2spec, "--host", host, "--port", str(port), "--strict", "-o", "5")
    finally:
        await cluster.stop()
    assert re.search(r"(\d{3}) tests, \1 passed, 0 skipped, 0 failed", output), output[-6_000:]


def values(message, number):
    """Return the values of a field of grpc.testing's messages, whose schema is not needed."""
    fields = UnknownFieldSet(Empty.FromString(message))
    return [field.data for field in fields if field.field_number == number]


def with_payload(size_bytes):
    body = b"\x12" + BytesValue(value=bytes(size_bytes)).SerializeToString()[1:]  # as field 2
    return BytesValue(value=body).SerializeToString()


async def fail_if_asked(request, context):
    for status in values(request, RESPONSE_STATUS):
        await context.abort(CODES[values(status, 1)[0]], values(status, 2)[0].decode())


async def empty_call(request, context):
    return b""


async def unary_call(request, context):
    await fail_if_asked(request, context)
    return with_payload(values(request, 2)[0])


async def streaming_output_call(request, context):
    await fail_if_asked(request, context)
    for parameters in values(request, 2):
        await context.write(with_payload(values(parameters, 1)[0]))


async def streaming_input_call(requests, context):
    sizes = [len(values(values(request, 1)[0], 2)[0]) async for request in requests]
    return Int32Value(value=sum(sizes)).SerializeToString()


async def full_duplex_call(requests, context):
    async for request in requests:
        await streaming_output_call(request, context)


class EchoingCall(Call):
    """Returns the request's test metadata; the sidecar's own handlers send no custom fields."""

    def _send(self, message):
        if not self._head_sent:
            self._head_sent = True
            fields = self.invocation_metadata()
            echo = [(name.encode(), value.encode()) for name, value in fields if name == INITIAL]
            self._connection.send_headers(self._stream, response_head(200) + encode_fields(echo))
        super()._send(message)

    def _finish(self, block):
        value = binary_value(self._request.metadata, TRAILING)
        super()._finish(block + encode_fields([(TRAILING, to_base64(value))]))


@pytest.mark.parametrize("case", CASES.split())
async def test_an_interoperability_case_of_grpc_go_passes(case, monkeypatch):
    if case == "custom_metadata":
        monkeypatch.setattr(http2_server, "Call", EchoingCall)
    client = program("interop_go")
    server = Http2Server(Limits(), {}, connections_max=64)
    handlers = {
        "EmptyCall": grpc.unary_unary_rpc_method_handler(empty_call, bytes, bytes),
        "UnaryCall": grpc.unary_unary_rpc_method_handler(unary_call, bytes, bytes),
        "StreamingOutputCall": grpc.unary_stream_rpc_method_handler(
            streaming_output_call, bytes, bytes
        ),
        "StreamingInputCall": grpc.stream_unary_rpc_method_handler(
            streaming_input_call, bytes, bytes
        ),
        "FullDuplexCall": grpc.stream_stream_rpc_method_handler(full_duplex_call, bytes, bytes),
    }
    server.add_registered_method_handlers("grpc.testing.TestService", handlers)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        await run(client, f"127.0.0.1:{port}", case)
    finally:
        await server.stop(0)
