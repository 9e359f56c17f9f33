"""A client and a worker in lock step, so that the frames do not depend on the machine's speed."""

import socket
import struct
from contextlib import ExitStack, closing
from http import HTTPStatus
from http.client import HTTPResponse

import grpc

from parti_cli.dev.state import Addresses
from parti_common.net.addresses import split_address
from parti_common.streams.framing import FrameKind, framed
from parti_common.streams.packed import is_packed, pack, unpack_messages, unpack_results
from parti_proto import app_pb2, app_pb2_grpc, stream_pb2
from tests.bench.instructions.callgrind import WAIT_S

PARTITIONS = 64
KEYS = 1_024
PAYLOAD = b"x" * 256
# The pings with which gRPC measures the bandwidth depend on the time.
CHANNEL_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0)]
POST = (  # with the headers of Go's client
    b"POST /v1/send?key=%b HTTP/1.1\r\nHost: localhost\r\nUser-Agent: Go-http-client/1.1\r\n"
    b"Content-Length: %d\r\nContent-Type: text/plain\r\nAccept-Encoding: gzip\r\n\r\n%b"
)


class AppStream:
    """A blocking frame stream to a sidecar, on the socket that the SDKs use."""

    def __init__(self, address: str, kind: int, first: bytes = b"") -> None:
        with grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel:
            ask = app_pb2_grpc.RouterStub(channel).StreamAddress
            name = ask(app_pb2.StreamAddressRequest(), timeout=WAIT_S).abstract_name
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.settimeout(WAIT_S)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 << 20)
        self._socket.connect(f"\0{name}")
        self._input = self._socket.makefile("rb")
        hello = stream_pb2.AppStreamHello(kind=kind, first=first, packed=True)
        self.send(hello.SerializeToString(), FrameKind.HELLO)
        self.receive()

    def send(self, body: bytes, kind: FrameKind = FrameKind.DATA) -> None:
        self._socket.sendall(framed(kind, body))

    def receive(self) -> bytes:
        size, kind = struct.unpack(">IB", self._input.read(5))
        body = self._input.read(size)
        if kind == FrameKind.PING:
            self.send(b"", FrameKind.PONG)
            return self.receive()
        assert kind in (FrameKind.DATA, FrameKind.ACCEPTED), (kind, body)
        return body

    def close(self) -> None:
        self._input.close()
        self._socket.close()


class Application:
    """Clients at the origin, and an echoing worker at the owner. Every reply is checked."""

    def __init__(self, stack: ExitStack, origin: Addresses, owner: Addresses) -> None:
        hello = app_pb2.Hello(protocol_version=1, name="meter", credits=4096, partition_credits=64)
        first = app_pb2.WorkerFrame(hello=hello).SerializeToString()
        keep = stack.enter_context
        self._worker = keep(closing(AppStream(owner.app, stream_pb2.APP_STREAM_KIND_WORKER, first)))
        self._client = keep(closing(AppStream(origin.app, stream_pb2.APP_STREAM_KIND_SEND)))
        self._stub = app_pb2_grpc.RouterStub(
            keep(grpc.insecure_channel(origin.app, CHANNEL_OPTIONS))
        )
        self._next_id, started = 1 << 20, 0
        while started < PARTITIONS:
            answer = app_pb2.WorkerFrame()
            for each in app_pb2.SidecarFrame.FromString(self._worker.receive()).assign:
                answer.started.add(partition=each.partition, epoch=each.epoch)
            self._worker.send(answer.SerializeToString())
            started += len(answer.started)
        self._http = keep(socket.create_connection(split_address(origin.http), WAIT_S))
        self.posts(1)  # the sidecar soon closes a connection that has sent nothing

    def frames(self, trips: int, count: int = 1, payload: bytes = PAYLOAD) -> None:
        """Send frames of `count` messages by key, one frame at a time."""
        payloads = [payload] * count
        for _ in range(trips):
            ids = list(range(self._next_id, self._next_id + count))
            keys = [self._next_key() for _ in ids]
            self._client.send(pack((ids, [], [], keys, payloads, [600_000] * count, [], [])))
            self._serve(count)
            results = []
            while len(results) < count:
                body = self._client.receive()
                assert is_packed(body), app_pb2.ResultFrame.FromString(body)
                results += unpack_results(body)[2]
            assert results == payloads

    def unary_calls(self, trips: int) -> None:
        """Call `Router.Send` with a deadline."""
        for _ in range(trips):
            request = app_pb2.SendRequest(key=self._next_key(), payload=PAYLOAD)
            call = self._stub.Send.future(request, timeout=WAIT_S)
            self._serve(1)
            assert call.result().payload == PAYLOAD

    def posts(self, trips: int) -> None:
        """Call `POST /v1/send`, with each request in one packet."""
        for _ in range(trips):
            self._http.sendall(POST % (self._next_key(), len(PAYLOAD), PAYLOAD))
            self._serve(1)
            with HTTPResponse(self._http) as response:
                response.begin()
                assert (response.status, response.read()) == (HTTPStatus.OK, PAYLOAD)

    def _next_key(self) -> bytes:
        self._next_id += 1
        return b"key-%d" % (self._next_id % KEYS)

    def _serve(self, count: int) -> None:
        while count:
            count -= self._serve_frame()

    def _serve_frame(self) -> int:
        body = self._worker.receive()
        if is_packed(body):
            ids, _, _, _, payloads, *_ = unpack_messages(body)
        else:  # it carries a new lease
            deliver = app_pb2.SidecarFrame.FromString(body).deliver
            ids, payloads = deliver.id[:], deliver.payload[:]
        if ids:
            self._worker.send(pack((ids, [], payloads)))
        return len(ids)
