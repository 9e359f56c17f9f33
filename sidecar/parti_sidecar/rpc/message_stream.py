"""One end of a bidirectional gRPC call that is driven by callbacks, like a `FrameStream`.

Received messages are handled in the loop iteration that read them. Outgoing messages are pulled
after `wake`: at once if the peer has sent something since the last one, otherwise in the next
iteration. Nothing is pulled while the socket or the stream's flow-control window is full, which
bounds buffering and forms batches under load.
"""

import asyncio
from abc import ABC, abstractmethod
from typing import Protocol

from parti_http2 import statuses
from parti_http2.errors import StatusError
from parti_http2.messages import Inbox, send_message
from parti_http2.stream import Stream
from parti_shard.errors import Failure, MalformedFrameError, PartiError, Reason
from parti_sidecar.rpc.http2_protocol import Http2Protocol
from parti_sidecar.rpc.stream_errors import StreamBrokenError


class Duplex(Protocol):
    """What a `MessageStream` and a `FrameStream` have in common."""

    closed: asyncio.Future[None]

    def wake(self) -> None:
        """Notify the stream that there may be messages to send."""
        ...

    def flush(self) -> None:
        """Pull messages and write them now; for a caller that forms its own batches."""
        ...

    async def all_read(self) -> None:
        """Wait until the peer has read all pending messages, or the stream is closed."""
        ...

    def end(self, error: Exception) -> None:
        """End the stream with an error."""
        ...

    def finish(self) -> None:
        """End the stream without an error; messages already sent are delivered."""
        ...

    def close(self) -> None:
        """End the stream without an error, and without waiting for the peer."""
        ...


class MessageStream(ABC):
    """The base class of both ends. An exception from `_take` or `_handle` ends the stream."""

    def __init__(self, carrier: Http2Protocol, stream: Stream, encoding: bytes = b"") -> None:
        self.closed: asyncio.Future[None] = carrier.loop.create_future()
        self._carrier = carrier
        self._stream = stream
        self._inbox = Inbox(carrier.connection, carrier.budget, stream, encoding)
        self._open = False  # from the acceptance of the call until its end
        self._over = False
        self._reading = True
        self._sent_last = False  # a message was sent, or is being pulled, since the last data came
        self._scheduled = False  # messages will be pulled in the next loop iteration
        self._readers: list[asyncio.Future[None]] = []  # of `all_read`, until their ping is sent

    # -- Duplex

    def wake(self) -> None:
        """Notify the stream that there may be messages to send."""
        if self._scheduled:
            return
        if self._sent_last:
            self._scheduled = True
            self._carrier.loop.call_soon(self._next_iteration)
        else:
            self.flush()

    def flush(self) -> None:
        """Pull messages and write them now; for a caller that forms its own batches."""
        if self._open:
            self._pump()

    async def all_read(self) -> None:
        """Wait until the peer answers a ping behind all pending messages; set a timeout."""
        read = self._carrier.loop.create_future()
        self._readers.append(read)
        self.wake()
        await asyncio.wait({read, self.closed}, return_when=asyncio.FIRST_COMPLETED)

    def end(self, error: Exception | None) -> None:
        """End the stream, unless it has already ended."""
        if not self._over:
            self._over, self._open = True, False
            self._inbox.close()
            self._ended(error)

    def finish(self) -> None:
        """End the stream without an error; messages already sent are delivered."""
        self.end(None)

    def close(self) -> None:
        """End the stream without an error."""
        self.end(None)

    # -- flow control for a reader that can fall behind

    def limit_window(self, window_bytes: int) -> None:
        """Set how much may arrive ahead of the reader; call it before the first message."""
        self._inbox.read_ahead_bytes = window_bytes

    def pause_reading(self) -> None:
        """Handle no more messages until the peer ends the stream. Pings are still answered."""
        self._reading = False

    def resume_reading(self) -> None:
        """Handle the messages that have arrived meanwhile, and open the window again."""
        if not self._reading:
            self._reading = True
            self.received(b"", ended=False)
            self._carrier.flush_soon()

    # -- called by the connection

    def received(self, data: bytes, *, ended: bool) -> None:
        """Handle the messages that this data completes."""
        inbox, self._sent_last = self._inbox, False
        if self._open:
            inbox.feed(data, ended=ended)
        try:
            while self._open and (self._reading or ended):
                if (message := inbox.next_message()) is None:
                    break
                self._handle(message)
        except StatusError as invalid:
            too_large = invalid.status == statuses.RESOURCE_EXHAUSTED
            failure = Failure(Reason.PAYLOAD_TOO_LARGE, message=invalid.text)
            self.end(PartiError(failure) if too_large else MalformedFrameError(invalid.text))
        except Exception as error:  # noqa: BLE001  # reported through `_ended`
            self.end(error)

    def data_sent(self) -> None:
        """Resume sending."""
        self.wake()

    def cancel(self) -> None:
        """End the stream, because it was reset or its connection was closed."""
        reason = self._carrier.connection.close_reason
        self.end(StreamBrokenError(reason) if reason else None)

    # -- implemented by each end

    @abstractmethod
    def _take(self) -> bytes | None:
        """Return the next message to send, or None if there is none now."""

    @abstractmethod
    def _handle(self, message: bytes) -> None:
        """Handle a received message."""

    @abstractmethod
    def _ended(self, error: Exception | None) -> None:
        """Clean up, and complete `closed` now or later."""

    def _pump(self) -> None:
        """Pull messages and write them until none is left or no more fit."""
        carrier, stream = self._carrier, self._stream
        sent_last, self._sent_last = self._sent_last, True  # so a `wake` from `_take` is deferred
        try:
            while not stream.unsent and not stream.closed and carrier.writable():
                message = self._take()
                if message is None:
                    self._sent_last = sent_last
                    while self._readers:
                        carrier.ping(self._readers.pop())
                    return
                sent_last = True
                send_message(carrier.connection, stream, message)
                carrier.write()
        except Exception as error:  # noqa: BLE001  # reported through `_ended`
            self.end(error)

    def _next_iteration(self) -> None:
        self._scheduled = False
        self.flush()
