"""Build the frames of an application's stream."""

from google.protobuf.message import Message

from parti_proto import app_pb2, stream_pb2
from tests.parti_sidecar.api_clients import Client
from tests.parti_sidecar.raw_streams import (
    DATA,
    HELLO,
    frame,
)

SEND = stream_pb2.APP_STREAM_KIND_SEND
WORKER = stream_pb2.APP_STREAM_KIND_WORKER
KV = stream_pb2.APP_STREAM_KIND_KV
NAMES = {SEND: "Router.SendStream", WORKER: "Worker.Attach", KV: "KV.Stream"}


async def frame_stream_address(client: Client) -> str:
    reply = await client.open("Router.StreamAddress", app_pb2.StreamAddressRequest())
    return f"127.0.0.1:{reply.port}"


def hello_frame(kind: int, first: Message | None = None) -> bytes:
    said = stream_pb2.AppStreamHello(
        kind=kind,  # type: ignore[arg-type]  # tests also pass invalid kinds
        first=b"" if first is None else first.SerializeToString(),
    )
    return frame(HELLO, said.SerializeToString())


def data_frame(message: Message) -> bytes:
    return frame(DATA, message.SerializeToString())
