"""The played sidecar's ports: `Worker.Attach` over gRPC, and the frame socket that the SDKs use.

It also answers the calls that a worker may need in order to attach. All others are refused, and
their names are kept, because a worker that needs one cannot be judged.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any, Final

from parti_cli.check_worker.attachment import Attachment
from parti_cli.errors import CliError
from parti_cli.quiet_grpc import grpc
from parti_common.net.handover import start_listening
from parti_common.streams.errors import BadFrameError, Side, WireError, broken
from parti_common.streams.frame_stream import FrameStream
from parti_common.streams.framing import FrameKind
from parti_common.streams.sockets import abstract_socket
from parti_common.untraced import in_untraced_task
from parti_proto import app_pb2, errors_pb2, stream_pb2

__all__ = ["Listener"]

_HOST: Final = "127.0.0.1"
_FRAME_BYTES_MAX: Final = 64 << 20
_NEVER_MS: Final = 1 << 40  # the checks have their own timeouts, so silence ends no stream
_GRPC_OPTIONS: Final = (
    ("grpc.max_receive_message_length", _FRAME_BYTES_MAX),
    ("grpc.so_reuseport", 0),  # never share a port with a real sidecar
    ("grpc.http2.max_ping_strikes", 0),  # accept any keepalive
)
_FIXED_REPLIES: Final = {
    "/parti.v1.Worker/ReportDatabase": b"",
    "/parti.v1.Worker/ReportItems": b"",
    "/grpc.health.v1.Health/Check": b"\x08\x01",  # SERVING
}
_NOT_SERVED: Final = "`parti check-worker` serves only Worker.Attach"
_OTHER_STREAMS: Final = {
    stream_pb2.APP_STREAM_KIND_SEND: "Router.SendStream",
    stream_pb2.APP_STREAM_KIND_KV: "KV.Stream",
}


class _EndedError(Exception):
    """The end of a frame stream, with its ErrorDetail as the argument."""


_SIDE: Final = Side(
    lambda error: error.args[0] if isinstance(error, _EndedError) else broken(str(error)),
    _EndedError,
    answer_ms=_NEVER_MS,
)


class Listener:
    """Listens on loopback, and calls `attach` for each stream of a worker. Port 0 is any port."""

    def __init__(self, port: int, attach: Callable[[], Attachment]) -> None:
        self.attach = attach
        self.unserved: set[str] = set()
        self.connections: set[FrameStream] = set()
        self._port = port
        self._replies = dict(_FIXED_REPLIES)
        self._grpc: Any = None
        self._sockets: list[asyncio.Server] = []

    @property
    def address(self) -> str:
        return f"{_HOST}:{self._port}"

    async def open(self) -> None:
        """Start to listen. Raises CliError."""
        loop = asyncio.get_running_loop()
        self._sockets = [await loop.create_server(self._connection, _HOST, 0)]
        address = app_pb2.StreamAddressReply(port=self._sockets[0].sockets[0].getsockname()[1])
        if (abstract := abstract_socket()) is not None:
            bound, address.abstract_name = abstract
            self._sockets.append(await start_listening(bound, self._connection))
        self._replies["/parti.v1.Router/StreamAddress"] = address.SerializeToString()
        server = grpc.aio.server(handlers=[_Methods(self._handler)], options=_GRPC_OPTIONS)
        try:
            self._port = server.add_insecure_port(self.address)
        except RuntimeError:
            hint = "Stop the program that uses this port, or choose another with --port."
            raise CliError(f"cannot listen at {self.address}", hint=hint) from None
        await in_untraced_task(server.start())
        self._grpc = server

    async def close(self) -> None:
        """Stop listening, and break all connections."""
        for server in self._sockets:
            server.close()
        if self._grpc is not None:
            await self._grpc.stop(None)
        self._grpc, self._sockets = None, []
        for stream in list(self.connections):
            stream.close()

    @contextlib.asynccontextmanager
    async def closed(self) -> AsyncIterator[None]:
        """Refuse connections during the block, as while a sidecar restarts."""
        await self.close()
        try:
            with socket.socket() as placeholder:  # keeps other programs from getting the port
                placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                with contextlib.suppress(OSError):
                    placeholder.bind((_HOST, self._port))
                yield
        finally:
            await self.open()

    def _connection(self) -> FrameStream:
        return FrameStream(_SocketStream(self), _SIDE, bytes_max=_FRAME_BYTES_MAX)

    def _handler(self, method: str) -> Any:
        if method == "/parti.v1.Worker/Attach":
            return grpc.stream_stream_rpc_method_handler(self._serve_attach)

        async def answer(_requests: object, context: Any) -> bytes:
            if method not in self._replies:
                self.unserved.add(method.rpartition(".")[2].replace("/", "."))
                await context.abort(grpc.StatusCode.UNIMPLEMENTED, _NOT_SERVED)
            return self._replies[method]

        if method in self._replies:
            return grpc.unary_unary_rpc_method_handler(answer)
        return grpc.stream_unary_rpc_method_handler(answer)

    async def _serve_attach(self, frames: AsyncIterator[bytes], context: Any) -> None:
        attachment, woken = self.attach(), asyncio.Event()
        attachment.wake = woken.set

        async def read() -> None:
            with contextlib.suppress(grpc.aio.BaseError):
                async for body in frames:
                    attachment.received(body)
            attachment.ended()

        reading = asyncio.create_task(read())
        try:
            while not attachment.has_ended and (attachment.outgoing or not attachment.is_ending):
                if attachment.outgoing:
                    await context.write(attachment.outgoing.popleft())
                else:
                    await woken.wait()
                    woken.clear()
        except grpc.aio.BaseError:  # the worker is gone, but its last frames may be unread
            await reading
        finally:
            reading.cancel()
            attachment.ended()
        if attachment.is_broken:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the stream was broken as a check")


class _Methods(grpc.GenericRpcHandler):  # type: ignore[misc]
    def __init__(self, handler: Callable[[str], Any]) -> None:
        self._handler = handler

    def service(self, handler_call_details: Any) -> Any:
        return self._handler(handler_call_details.method)


class _SocketStream:
    """The `StreamUser` of one connection to the frame socket."""

    _stream: FrameStream

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._attachment: Attachment | None = None
        self._is_accepted = False

    def connected(self, stream: FrameStream) -> None:
        self._stream = stream
        stream.set_silence_timeout(_NEVER_MS)
        self._listener.connections.add(stream)

    def control_received(self, kind: FrameKind, body: bytes) -> None:
        if kind is FrameKind.DONE and self._attachment is not None:
            self._stream.finish()
            return
        if kind is not FrameKind.HELLO or self._attachment is not None:
            raise BadFrameError(f"unexpected {kind.name} frame")
        hello = stream_pb2.AppStreamHello.FromString(body)
        if hello.kind != stream_pb2.APP_STREAM_KIND_WORKER:
            self._listener.unserved.add(_OTHER_STREAMS.get(hello.kind, "an unknown stream"))
            raise WireError(errors_pb2.REASON_INVALID_ARGUMENT, _NOT_SERVED)
        self._attachment = self._listener.attach()
        self._attachment.wake, self._attachment.packs = self._stream.wake_soon, hello.packed
        self._attachment.received(hello.first)

    def received(self, body: bytes) -> None:
        if self._attachment is None:
            raise BadFrameError("received a DATA frame before HELLO")
        self._attachment.received(body)

    def take(self) -> bytes | None:
        attachment = self._attachment
        if attachment is None:
            return None
        if attachment.outgoing and not self._is_accepted:
            self._is_accepted = True
            self._stream.send_frame(FrameKind.ACCEPTED, attachment.outgoing.popleft())
        if attachment.outgoing:
            return attachment.outgoing.popleft()
        if attachment.is_ending:
            self._stream.finish()
        return None

    def ended(self, error: Exception) -> None:  # noqa: ARG002 - the protocol's signature
        self._listener.connections.discard(self._stream)
        if self._attachment is not None:
            self._attachment.ended()
