"""The state of one stream, and the events that a connection reports about it.

Events are handled after a whole read has been parsed, so a stream may already be closed when one of
its earlier events is handled. Sending on a closed stream does nothing.
"""

from parti_http2.frames import INITIAL_WINDOW_BYTES
from parti_http2.hpack import Field
from parti_http2.requests import Request
from parti_http2.responses import Response


class Stream:
    """One stream. A driver may set `slow_reader_allowed`, and only reads the other attributes."""

    def __init__(self, stream_id: int, send_window: int) -> None:
        self.id = stream_id
        self.send_window = send_window
        self.receive_window = INITIAL_WINDOW_BYTES
        self.received_bytes = 0  # all data so far, without padding; its events may be pending
        self.remote_ended = False
        self.closed = False
        self.content_bytes_left = -1  # negative without a content-length
        self.unsent: list[bytes] = []  # data that waits for a window or for the socket
        self.unsent_at = 0  # the bytes of `unsent[0]` that have been sent
        self.trailers: bytes | None = None  # set once the local side has ended; may be empty
        self.awaits_data = False  # a message is incomplete although its window is open
        self.slow_reader_allowed = False  # unsent data does not count as a stall
        self.stalled_ms = 0
        # The code with which the peer has reset the stream; REFUSED_STREAM also after its GOAWAY.
        self.reset_code = -1

    def unsent_bytes(self) -> int:
        """Return the size of the data that waits for a window or for the socket."""
        return sum([len(data) for data in self.unsent]) - self.unsent_at if self.unsent else 0


class Event:
    """Something that happened on a stream."""

    def __init__(self, stream: Stream) -> None:
        self.stream = stream


class RequestReceived(Event):
    """The peer has opened a stream; `ended` is true if the request has no body."""

    def __init__(self, stream: Stream, request: Request, *, ended: bool) -> None:
        self.stream = stream
        self.request = request
        self.ended = ended


class ResponseReceived(Event):
    """The server has begun its response; `ResponseEnded` or `StreamReset` follows."""

    def __init__(self, stream: Stream, response: Response) -> None:
        self.stream = stream
        self.response = response


class ResponseEnded(Event):
    """The response is complete and its stream is closed; `response` includes the trailers.

    `last` has the regular fields of the block that ended it, and none if data ended it.
    """

    def __init__(self, stream: Stream, response: Response, last: list[Field]) -> None:
        self.stream = stream
        self.response = response
        self.last = last


class DataReceived(Event):
    """Data has arrived, possibly none; `ended` is true if no more will follow."""

    def __init__(self, stream: Stream, data: bytes, *, ended: bool) -> None:
        self.stream = stream
        self.data = data
        self.ended = ended


class DataSent(Event):
    """All data that had to wait has been passed on to `data_to_send`."""


class StreamReset(Event):
    """The stream was aborted by the peer, by a limit, or with its connection."""
