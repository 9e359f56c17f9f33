"""The client of one bidirectional gRPC call on a connection of its own.

The server accepts the call by sending the head of its response; no message is sent before that. One
timeout covers connecting and the acceptance, because a frozen process still accepts connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from parti_common.streams.dialled_stream import Dial, StreamOwner
from parti_common.streams.frame_stream import LINGER_MS
from parti_common.streams.sockets import tune
from parti_http2.client import ClientConnection
from parti_http2.errors import StatusError
from parti_http2.limits import TICK_MS, Limits
from parti_http2.responses import Response
from parti_http2.statuses import binary_value
from parti_http2.stream import DataReceived, DataSent, Event, ResponseEnded, ResponseReceived
from parti_shard.errors import MalformedFrameError, PartiError
from parti_sidecar.rpc.grpc_streams import StreamBrokenError
from parti_sidecar.rpc.http2_protocol import Http2Protocol
from parti_sidecar.rpc.message_stream import Duplex, MessageStream
from parti_sidecar.rpc.status import failure_of_response

GREETING_KEY = "parti-accepted-bin"  # optional response metadata: the server's greeting


CallOwner = StreamOwner[Duplex]


async def run_call(
    owner: CallOwner, dial: Dial, head: bytes, limits: Limits, *, handshake_ms: int
) -> None:
    """Connect, start the call with this request head, and wait until it ends.

    Raises PartiError with the reason, or the exception from an owner's callback.
    """
    call = _Call(owner, head, limits)
    try:
        try:
            async with asyncio.timeout(handshake_ms / 1000):
                await call.connect(dial)
                await call.answered.wait()
        except TimeoutError as error:
            text = f"no answer to the handshake within {handshake_ms} ms"
            raise StreamBrokenError(text) from error
        except OSError as error:
            raise StreamBrokenError(f"cannot connect: {error}") from error
        raise await asyncio.shield(call.outcome)
    finally:
        await call.disconnect()


class _Socket(Http2Protocol):
    """The connection of one call."""

    def __init__(
        self,
        connection: ClientConnection,
        handle: Callable[[Event], None],
        wake: Callable[[], None],
    ) -> None:
        super().__init__(connection)
        self.connected = False
        self._handle_event = handle
        self._wake = wake

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connected = True
        limits = self.connection.limits
        tune(self.transport, limits.silence_ms_max - limits.ping_after_ms)
        self.loop.call_later(TICK_MS / 1000, self._tick)
        self.flush()

    def _tick(self) -> None:
        if not self._closing and not self.transport.is_closing():
            self.loop.call_later(TICK_MS / 1000, self._tick)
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


class _Call(MessageStream):
    """The client's end of the call."""

    def __init__(self, owner: CallOwner, head: bytes, limits: Limits) -> None:
        connection = ClientConnection(limits, {})
        stream = connection.open_stream(head)
        assert stream is not None, "the connection is new"
        self.socket = _Socket(connection, self._event, self.wake)
        super().__init__(self.socket, stream)
        self.closed = self.socket.closed
        self.answered = asyncio.Event()  # the call was accepted or has ended
        self.outcome: asyncio.Future[Exception] = self.socket.loop.create_future()
        self._owner = owner
        self._accepted = self._finishing = False

    async def connect(self, dial: Dial) -> None:
        """Dial; if that is cancelled, abort the socket, so that nothing more is written to it.

        uvloop then closes the socket below TLS without notice, and logs a write as a fatal error.
        """
        try:
            await dial(lambda: self.socket)
        except asyncio.CancelledError:
            if self.socket.connected:
                self.socket.abort()
            raise

    def finish(self) -> None:
        """Half-close; the connection stays open until the server has read everything."""
        if self._open:
            self._finishing = True
            self.socket.connection.end(self._stream)
            self.socket.flush_soon()
        self.end(None)

    async def disconnect(self) -> None:
        """End the call and close the socket, allowing LINGER_MS for the last messages."""
        self.end(None)
        if not self.socket.connected:
            return
        try:
            if not self._finishing:
                self.socket.close("")
            # uvloop does not call `connection_lost` if the connection attempt was cancelled.
            await asyncio.wait([self.closed], timeout=LINGER_MS / 1000)
        finally:
            self.socket.abort()

    def _event(self, event: Event) -> None:
        if isinstance(event, DataReceived):
            self.received(event.data, ended=event.ended)
        elif isinstance(event, DataSent):
            self.data_sent()
        elif isinstance(event, ResponseReceived):
            self._accept(event.response)
        elif isinstance(event, ResponseEnded):
            self.end(PartiError(failure_of_response(event.response)))
            self.socket.loop.call_soon(self.socket.close, "")
        else:
            self.cancel()

    def _accept(self, response: Response) -> None:
        """Pass the stream to the owner, unless the response is not gRPC."""
        if self._over:
            return
        if not response.is_grpc():
            self.end(PartiError(failure_of_response(response)))
            return
        try:
            greeting = binary_value(response.fields, GREETING_KEY.encode())
            self._open = self._accepted = True
            self.answered.set()
            self._owner.opened(self, greeting)
        except StatusError as error:
            self.end(MalformedFrameError(error.text))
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
