"""An in-memory gRPC echo server on the pure package, and raw frames to talk to it."""

import struct
from collections import Counter

from parti_http2 import frames
from parti_http2.errors import StatusError
from parti_http2.hpack import encode_fields
from parti_http2.limits import LIMIT_NAMES, Limits
from parti_http2.messages import ByteBudget, Inbox, prefixed
from parti_http2.server import ServerConnection
from parti_http2.statuses import OK, response_head, timeout_ns, trailers
from parti_http2.stream import DataReceived, RequestReceived, StreamReset

REQUEST = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/echo/Echo"),
    (b":authority", b"localhost"),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
]


def frame(kind, flags=0, stream_id=0, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream_id) + payload


def request(stream_id, *more, flags=frames.END_HEADERS):
    return frame(frames.HEADERS, flags, stream_id, encode_fields([*REQUEST, *more]))


def data(stream_id, payload, flags=0):
    return frame(frames.DATA, flags, stream_id, payload)


def split_frames(output):
    """Return (kind, flags, stream id, payload) for each frame."""
    found, at = [], 0
    while at < len(output):
        word, flags, stream_id = struct.unpack_from(">IBI", output, at)
        at += 9 + (word >> 8)
        assert at <= len(output)
        found.append((word & 0xFF, flags, stream_id, output[at - (word >> 8) : at]))
    return found


OPENING = frames.PREFACE + frame(frames.SETTINGS)


class Echo:
    """Returns each message, and ends a call with OK when its request ends."""

    def __init__(self, **limits):
        self.reached = Counter()
        self.connection = ServerConnection(Limits(**limits), self.reached)
        self.budget = ByteBudget(self.connection)
        self.inboxes = {}
        self.statuses = {}

    def exchange(self, received=b""):
        """Pass bytes to the server and return its output."""
        self.connection.receive(received)
        output = b""
        while True:
            events = self.connection.take_events()
            for event in events:
                self._handle(event)
            more = self.connection.data_to_send()
            output += more
            if not more and not events:
                assert set(self.reached) <= set(LIMIT_NAMES)
                return output

    def frames(self, received=b""):
        return split_frames(self.exchange(received))

    def tick(self, count=1):
        """Let ticks pass in which the client shows only that it is alive."""
        found = []
        for _ in range(count):
            self.connection.tick()
            found += self.frames(frame(frames.PING, frames.ACK, 0, bytes(8)))
        return found

    def _handle(self, event):
        stream = event.stream
        try:
            if isinstance(event, RequestReceived):
                encoding = event.request.encoding
                self.inboxes[stream.id] = Inbox(self.connection, self.budget, stream, encoding)
                self.connection.send_headers(stream, response_head(200))
                timeout_ns(event.request.timeout or b"1S")
                self._echo(stream, b"", ended=event.ended)
            elif isinstance(event, DataReceived) and stream.id in self.inboxes:
                self._echo(stream, event.data, ended=event.ended)
            elif isinstance(event, StreamReset) and stream.id in self.inboxes:
                self.inboxes.pop(stream.id).close()
        except StatusError as error:
            self._end(stream, error.status, error.text)

    def _echo(self, stream, received, *, ended):
        inbox = self.inboxes[stream.id]
        inbox.feed(received, ended=ended)
        while (message := inbox.next_message()) is not None:
            self.connection.send_data(stream, prefixed(message))
        if ended:
            self._end(stream, OK, "")

    def _end(self, stream, status, text):
        self.statuses[stream.id] = status
        self.inboxes.pop(stream.id).close()
        self.connection.end(stream, trailers(status, text))
