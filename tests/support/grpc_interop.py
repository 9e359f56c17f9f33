"""gRPC's interoperability service and cases in Python, without generated code."""

import asyncio

import grpc
import grpc.aio
import pytest
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from google.protobuf.wrappers_pb2 import BytesValue, Int32Value

SERVICE = "grpc.testing.TestService"
REQUEST_SIZES, RESPONSE_SIZES = (27_182, 8, 1_828, 45_904), (31_415, 9, 2_653, 58_979)
SPECIAL_TEXT = "\t\ntest with whitespace\r\nand Unicode BMP \u263a and non-BMP \U0001f608\t\n"
CASES = [
    "empty_unary",
    "large_unary",
    "client_streaming",
    "server_streaming",
    "ping_pong",
    "empty_stream",
    "timeout_on_sleeping_server",
    "cancel_after_begin",
    "cancel_after_first_response",
    "status_code_and_message",
    "special_status_message",
    "unimplemented_method",
    "unimplemented_service",
    "custom_metadata",
    "rpc_soak",
    "channel_soak",
]
CODES = {code.value[0]: code for code in grpc.StatusCode}
INITIAL, TRAILING = "x-grpc-test-echo-initial", b"x-grpc-test-echo-trailing-bin"
RESPONSE_STATUS = 7  # the field of both request types that asks for an error
CANCELLED_WITHIN_S = 30.0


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
    if not sizes:  # grpc-go's `cancel_after_begin` fails if an answer overtakes its cancellation
        await asyncio.sleep(CANCELLED_WITHIN_S)
    return Int32Value(value=sum(sizes)).SerializeToString()


async def full_duplex_call(requests, context):
    async for request in requests:
        await streaming_output_call(request, context)


def handlers(wrap=lambda handler: handler):
    """Return the handlers of the service by name, each passed through `wrap`."""
    return {
        "EmptyCall": grpc.unary_unary_rpc_method_handler(wrap(empty_call), bytes, bytes),
        "UnaryCall": grpc.unary_unary_rpc_method_handler(wrap(unary_call), bytes, bytes),
        "StreamingOutputCall": grpc.unary_stream_rpc_method_handler(
            wrap(streaming_output_call), bytes, bytes
        ),
        "StreamingInputCall": grpc.stream_unary_rpc_method_handler(
            wrap(streaming_input_call), bytes, bytes
        ),
        "FullDuplexCall": grpc.stream_stream_rpc_method_handler(
            wrap(full_duplex_call), bytes, bytes
        ),
    }


def field(number, value):
    """Encode one field with an integer or with bytes; the value is not the default."""
    if isinstance(value, int):
        return bytes([number << 3]) + Int32Value(value=value).SerializeToString()[1:]
    return bytes([number << 3 | 2]) + BytesValue(value=value).SerializeToString()[1:]


def payload(size_bytes, number=3):
    return field(number, field(2, bytes(size_bytes)))


def size_of(response):
    return len(values(values(response, 1)[0], 2)[0])


class GrpcioCases:
    """The cases as a grpcio client runs them; each method has a case's name."""

    def __init__(self, address):
        self._address = address
        self.channel = channel = self._dial()
        self._empty = channel.unary_unary(f"/{SERVICE}/EmptyCall")
        self._unary = channel.unary_unary(f"/{SERVICE}/UnaryCall")
        self._upload = channel.stream_unary(f"/{SERVICE}/StreamingInputCall")
        self._download = channel.unary_stream(f"/{SERVICE}/StreamingOutputCall")
        self._duplex = channel.stream_stream(f"/{SERVICE}/FullDuplexCall")

    def _dial(self):
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        return grpc.aio.insecure_channel(self._address, options)

    async def empty_unary(self):
        assert await self._empty(b"") == b""

    async def large_unary(self, **options):
        reply = await self._unary(field(2, 314_159) + payload(271_828), **options)
        assert size_of(reply) == 314_159

    async def compressed_unary(self):
        await self.large_unary(compression=grpc.Compression.Gzip)

    async def client_streaming(self):
        reply = await self._upload(payload(size, 1) for size in REQUEST_SIZES)
        assert values(reply, 1) == [sum(REQUEST_SIZES)]

    async def server_streaming(self):
        request = b"".join(field(2, field(1, size)) for size in RESPONSE_SIZES)
        assert tuple([size_of(each) async for each in self._download(request)]) == RESPONSE_SIZES

    async def ping_pong(self):
        call = self._duplex()
        for sent, wanted in zip(REQUEST_SIZES, RESPONSE_SIZES, strict=True):
            await call.write(field(2, field(1, wanted)) + payload(sent))
            assert size_of(await call.read()) == wanted
        await call.done_writing()
        assert await call.code() is grpc.StatusCode.OK

    async def empty_stream(self):
        assert [each async for each in self._duplex(iter(()))] == []

    async def timeout_on_sleeping_server(self):
        assert await self._duplex(timeout=0.05).code() is grpc.StatusCode.DEADLINE_EXCEEDED

    async def cancel_after_begin(self):
        call = self._upload()
        await call.write(payload(1, 1))
        call.cancel()
        assert await call.code() is grpc.StatusCode.CANCELLED

    async def cancel_after_first_response(self):
        call = self._duplex()
        await call.write(field(2, field(1, 31_415)) + payload(27_182))
        assert size_of(await call.read()) == 31_415
        call.cancel()
        assert await call.code() is grpc.StatusCode.CANCELLED

    async def status_code_and_message(self, text="test status message"):
        request = field(RESPONSE_STATUS, field(1, 2) + field(2, text.encode()))
        for call in (self._unary(request), self._duplex(iter([request]))):
            assert (await call.code(), await call.details()) == (grpc.StatusCode.UNKNOWN, text)

    async def special_status_message(self):
        await self.status_code_and_message(SPECIAL_TEXT)

    async def unimplemented_method(self, service=SERVICE):
        with pytest.raises(grpc.aio.AioRpcError, match="UNIMPLEMENTED"):
            await self.channel.unary_unary(f"/{service}/UnimplementedCall")(b"")

    async def unimplemented_service(self):
        await self.unimplemented_method("grpc.testing.UnimplementedService")

    async def custom_metadata(self):
        metadata = [(INITIAL, "value"), (TRAILING.decode(), b"\xab\xab\xab")]
        call = self._unary(field(2, 1), metadata=metadata)
        await call
        assert metadata[0] in list(await call.initial_metadata())
        assert metadata[1] in list(await call.trailing_metadata())

    async def rpc_soak(self):
        await asyncio.gather(*(self.large_unary() for _ in range(10)))

    async def channel_soak(self):
        for _ in range(10):
            async with self._dial() as channel:
                assert await channel.unary_unary(f"/{SERVICE}/EmptyCall")(b"") == b""
