"""The callbacks of the call that `http2_client.run_call` makes, and of its connection."""

import asyncio
from collections.abc import Callable

from parti_common.streams.dialled_stream import StreamOwner
from parti_common.streams.sockets import tune
from parti_http2.client import ClientConnection
from parti_http2.errors import StatusError
from parti_http2.limits import TICK_MS, Limits
from parti_http2.responses import Response
from parti_http2.statuses import binary_value
from parti_http2.stream import (
    DataReceived,
    DataSent,
    Event,
    ResponseEnded,
    ResponseReceived,
    Stream,
)
from parti_shard.errors import MalformedFrameError, PartiError
from parti_sidecar.rpc.http2_protocol import Http2Protocol
from parti_sidecar.rpc.message_stream import Duplex, MessageStream
from parti_sidecar.rpc.status import failure_of_response
from parti_sidecar.rpc.stream_errors import StreamBrokenError

TICK_S = TICK_MS / 1000
GREETING_KEY = "parti-accepted-bin"  # optional response metadata: the server's greeting


CallOwner = StreamOwner[Duplex]


def _ignore(*_arguments: object) -> None:
    pass


class ClientSocket(Http2Protocol):
    """A connection to a server, which carries one call at a time."""

    def __init__(self, limits: Limits) -> None:
        self._client = ClientConnection(limits, {})
        super().__init__(self._client)
        self.connected = False
        self._handle_event: Callable[[Event], None] = _ignore
        self._wake: Callable[[], None] = _ignore

    def open_stream(self, head: bytes) -> Stream:
        """Begin a call; `attach` must follow at once. Raises StreamBrokenError."""
        stream = self._client.open_stream(head)
        if stream is None:
            raise StreamBrokenError(self._client.close_reason or "the connection was closed")
        self.flush_soon()
        return stream

    def attach(self, handle: Callable[[Event], None], wake: Callable[[], None] = _ignore) -> None:
        """Pass events to this call from now on, and wake it when the socket has room again."""
        self._handle_event = handle
        self._wake = wake

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connected = True
        limits = self.connection.limits
        tune(self.transport, limits.silence_ms_max - limits.ping_after_ms)
        self.loop.call_later(TICK_S, self._tick)
        self.flush()

    def detach(self) -> None:
        """Forget the ended call. In a reference cycle, both would keep the buffers of TLS."""
        self._handle_event = _ignore
        self._wake = _ignore

    def _tick(self) -> None:
        if self._is_open():
            self.loop.call_later(TICK_S, self._tick)
            self.tick()

    def _handle(self, event: Event) -> None:
        self._handle_event(event)

    def _writable_again(self) -> None:
        self._wake()

    def _hang_up(self) -> None:
        """Close the socket; abort it after a failure, because TLS would wait for the server."""
        if self.connection.close_reason:
            self.abort()
        else:
            self.transport.close()


class DialledCall(MessageStream):
    """The client's end of the call."""

    def __init__(
        self, owner: CallOwner, socket: ClientSocket, head: bytes, handshake: asyncio.Timeout
    ) -> None:
        super().__init__(socket, socket.open_stream(head))
        self.socket = socket
        socket.attach(self._event, self.wake)
        self.closed = self.socket.closed
        self.answered = asyncio.Event()  # the call was accepted or has ended
        self.outcome: asyncio.Future[Exception] = self.socket.loop.create_future()
        self._owner = owner
        self._handshake = handshake
        self._accepted = self.finishing = False

    def finish(self) -> None:
        """Half-close; the connection stays open until the server has read everything."""
        if self._open:
            self.finishing = True
            self.socket.connection.end(self._stream)
            self.socket.flush_soon()
        self.end(None)

    def _event(self, event: Event) -> None:
        if isinstance(event, DataReceived):
            self.received(event.data, ended=event.ended)
        elif isinstance(event, DataSent):
            self.data_sent()
        elif isinstance(event, ResponseReceived):
            self._accept(event.response)
        elif isinstance(event, ResponseEnded):
            if not self._reading:
                self.received(b"", ended=True)
            self.end(PartiError(failure_of_response(event.response)))
            self.socket.loop.call_soon(self.socket.close, "")
        else:
            self.cancel()

    def _accept(self, response: Response) -> None:
        """Pass the stream to the owner, unless the response is not gRPC."""
        if self._over or self._handshake.expired():
            return
        if not response.is_grpc():
            self.end(PartiError(failure_of_response(response)))
            return
        try:
            greeting = binary_value(response.fields, GREETING_KEY.encode())
            # The owner sends at once, so the timeout must not end the call from now on.
            self._handshake.reschedule(None)
            self._open = self._accepted = True
            self.answered.set()
            self._owner.opened(self, greeting)
        except StatusError as invalid:
            self.end(MalformedFrameError(invalid.text))
        except Exception as error:  # noqa: BLE001  # `run_call` raises it
            self.end(error)
        self.received(b"", ended=False)  # opens the stream's window

    def _take(self) -> bytes | None:
        return self._owner.take()

    def _handle(self, message: bytes) -> None:
        self._owner.received(message)

    def _ended(self, error: Exception | None) -> None:
        if self._accepted:
            try:
                self._owner.closed()
            except Exception as bug:  # noqa: BLE001  # `run_call` raises it
                error = bug
        self.outcome.set_result(error or StreamBrokenError("the other side ended the stream"))
        self.answered.set()
