"""The client's side of an HTTP/2 connection: it opens streams and reports their responses.

A stream is closed as soon as its response has ended, as gRPC requires. The server refuses a stream
beyond its limit, so a driver that opens several asks `has_room` first.
"""

from parti_http2 import errors, frames
from parti_http2.connection import Connection
from parti_http2.frames import setting, u32
from parti_http2.hpack import Field
from parti_http2.limits import Limits
from parti_http2.responses import Response, are_regular, parse_response
from parti_http2.stream import ResponseEnded, ResponseReceived, Stream, StreamReset


class ClientConnection(Connection):
    """A connection to a server that is known to speak HTTP/2."""

    def __init__(self, limits: Limits, limits_reached: dict[str, int]) -> None:
        super().__init__(limits, limits_reached, b"")
        self._responses: dict[int, Response] = {}  # of the open streams that have one
        self.going_away = False  # no stream can be opened any more
        self._sender.preface()
        self._start(
            setting(frames.ENABLE_PUSH, 0)
            + setting(frames.MAX_HEADER_LIST_SIZE, limits.header_list_bytes_max)
        )

    def has_room(self) -> bool:
        """Return whether the server has sent its settings, and both limits allow another stream."""
        if self.highest_id + 2 > frames.U31_MAX:
            self.going_away = True
        streams_max = min(self._peer_streams_max, self.limits.streams_max)
        is_usable = self.settings_received and not self.closed and not self.going_away
        return is_usable and len(self.streams) < streams_max

    def can_send(self) -> bool:
        """Return whether a new stream's data would not have to wait for the connection's window.

        Some servers, such as tonic, let a handler that does not read hold all of that window.
        """
        return self._sender.has_spare_window()

    def open_stream(self, head: bytes) -> Stream | None:
        """Send a request's header block; return None if the connection allows no new stream."""
        stream_id = self.highest_id + 2 if self.highest_id else 1
        if self.closed or self.going_away or stream_id > frames.U31_MAX:
            return None
        self.highest_id = stream_id
        stream = self.streams[stream_id] = Stream(stream_id, self._initial_send_window)
        self.send_headers(stream, head)
        return stream

    def _goaway_received(self, last_id: int) -> None:
        """Abort the streams that the server will not process; the others continue."""
        self.going_away = True
        for stream in [each for each in self.streams.values() if each.id > last_id]:
            stream.reset_code = errors.REFUSED_STREAM
            self._events.append(StreamReset(stream))
            self._close_stream(stream, reset_locally=True)

    def _local_side_ended(self, stream: Stream) -> None:
        """Do nothing: the stream stays open for its response."""

    def _headers_received(self, stream_id: int, fields: list[Field] | None, *, ended: bool) -> None:
        stream = self._open_stream(stream_id)
        if stream is None:
            if self._was_reset_locally(stream_id) is False:
                self._refuse(stream_id, errors.STREAM_CLOSED)
            return
        response = self._responses.get(stream_id)
        if fields is None:
            self._stream_error(stream, errors.CANCEL)
        elif response is None:
            self._head_received(stream, parse_response(fields), ended=ended)
        elif ended and are_regular(fields):
            whole = Response(response.http_status, response.fields + fields)
            self._response_ended(stream, whole, fields)
        else:
            self._stream_error(stream, errors.PROTOCOL_ERROR)

    def _head_received(self, stream: Stream, response: Response | None, *, ended: bool) -> None:
        """Report the head of a response. Informational responses (1xx) are skipped."""
        if response is None or (ended and response.http_status < 200):
            self._stream_error(stream, errors.PROTOCOL_ERROR)
        elif ended:
            self._response_ended(stream, response, response.fields)
        elif response.http_status >= 200:
            self._responses[stream.id] = response
            self._events.append(ResponseReceived(stream, response))

    def _deliver(self, stream: Stream, data: bytes, *, ended: bool) -> None:
        response = self._responses.get(stream.id)
        if response is None:
            self._stream_error(stream, errors.PROTOCOL_ERROR)
            return
        super()._deliver(stream, data, ended=ended)
        if ended and not stream.closed:
            self._response_ended(stream, response, [])

    def _response_ended(self, stream: Stream, response: Response, last: list[Field]) -> None:
        """Close the stream, with a reset if the request is still being sent."""
        stream.remote_ended = True
        sending = stream.trailers is None or bool(stream.unsent)
        if sending:
            self._sender.frame(frames.RST_STREAM, 0, stream.id, u32(errors.NO_ERROR))
        self._events.append(ResponseEnded(stream, response, last))
        self._close_stream(stream, reset_locally=sending)

    def _close_stream(self, stream: Stream, *, reset_locally: bool) -> None:
        self._responses.pop(stream.id, None)
        super()._close_stream(stream, reset_locally=reset_locally)
