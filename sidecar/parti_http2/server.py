"""The server's side of an HTTP/2 connection: it accepts requests and shuts down gracefully."""

from collections.abc import Callable
from typing import Final

from parti_http2 import errors, frames
from parti_http2.connection import Connection
from parti_http2.errors import ProtocolError
from parti_http2.frames import setting, u32
from parti_http2.hpack import Field
from parti_http2.limits import Limits
from parti_http2.requests import parse_request
from parti_http2.responses import are_regular
from parti_http2.statuses import RESOURCE_EXHAUSTED, of_reset, response_head, trailers
from parti_http2.stream import RequestReceived, Stream

_SHUTDOWN: Final = b"shutdown"


class ServerConnection(Connection):
    """A connection that a client has opened, with prior knowledge of HTTP/2."""

    def __init__(self, limits: Limits, limits_reached: dict[str, int]) -> None:
        super().__init__(limits, limits_reached, frames.PREFACE)
        self.refusal_fields = b""  # added to the status of a call whose metadata is too large
        # Gets the gRPC status of each request that is refused without a `RequestReceived`.
        self.on_refusal: Callable[[int], None] | None = None
        self._shutting_down = False
        self._accepting = True
        self._start(
            setting(frames.MAX_CONCURRENT_STREAMS, limits.streams_max)
            + setting(frames.MAX_HEADER_LIST_SIZE, limits.header_list_bytes_max)
        )

    def shut_down(self) -> None:
        """Ask the client to open no more streams; `finished` reports when all have ended.

        Requests that are already on their way are still served: the GOAWAY that names the last
        stream follows only when the client has answered a ping (RFC 9113, section 6.8).
        """
        if not self._shutting_down and not self.closed:
            self._shutting_down = True
            self._sender.frame(frames.GOAWAY, 0, 0, u32(frames.U31_MAX) + u32(errors.NO_ERROR))
            self._sender.frame(frames.PING, 0, 0, _SHUTDOWN)

    def finished(self) -> bool:
        """Return whether the socket is to be closed once the output has been written."""
        return self.closed or (not self._accepting and not self.streams)

    def _ping_answered(self, payload: bytes) -> None:
        super()._ping_answered(payload)
        if payload == _SHUTDOWN and self._shutting_down and self._accepting:
            self._accepting = False
            last = u32(self._last_accepted_id)
            self._sender.frame(frames.GOAWAY, 0, 0, last + u32(errors.NO_ERROR))

    def _goaway_received(self, last_id: int) -> None:
        """Do nothing: a server opens no streams."""

    def _local_side_ended(self, stream: Stream) -> None:
        """Close the stream; a client that is still sending is asked to stop (section 8.1)."""
        if not stream.remote_ended:
            self._sender.frame(frames.RST_STREAM, 0, stream.id, u32(errors.NO_ERROR))
        self._close_stream(stream, reset_locally=not stream.remote_ended)

    def _headers_received(self, stream_id: int, fields: list[Field] | None, *, ended: bool) -> None:
        if stream_id > self.highest_id and stream_id % 2 == 1:
            self.highest_id = stream_id
            self._request_received(stream_id, fields, ended=ended)
            return
        stream = self._open_stream(stream_id)
        if stream is None:
            reset_locally = self._was_reset_locally(stream_id)
            if not reset_locally:
                code = errors.PROTOCOL_ERROR if reset_locally is None else errors.STREAM_CLOSED
                raise ProtocolError(code, f"stream {stream_id} cannot be opened any more")
        elif stream.remote_ended or (ended and fields is not None and are_regular(fields)):
            self._deliver(stream, b"", ended=True)
        else:
            self._stream_error(stream, errors.PROTOCOL_ERROR)

    def _request_received(self, stream_id: int, fields: list[Field] | None, *, ended: bool) -> None:
        if not self._accepting or len(self.streams) >= self.limits.streams_max:
            if self._accepting:
                self.count("streams")
            if self.on_refusal is not None:
                self.on_refusal(of_reset(errors.REFUSED_STREAM))
            self._refuse(stream_id, errors.REFUSED_STREAM)
            return
        self._last_accepted_id = stream_id
        stream = self.streams[stream_id] = Stream(stream_id, self._initial_send_window)
        stream.remote_ended = ended
        if fields is None:
            text = f"the metadata exceeds the limit of {self.limits.header_list_bytes_max} bytes"
            status = trailers(RESOURCE_EXHAUSTED, text) + self.refusal_fields
            if self.on_refusal is not None:
                self.on_refusal(RESOURCE_EXHAUSTED)
            self.end(stream, response_head(431) + status)
            return
        request = parse_request(fields)
        if request is None or (ended and request.content_length > 0):
            if self.on_refusal is not None:
                self.on_refusal(of_reset(errors.PROTOCOL_ERROR))
            self._stream_error(stream, errors.PROTOCOL_ERROR)
            return
        stream.content_bytes_left = request.content_length
        self._events.append(RequestReceived(stream, request, ended=ended))
