"""An in-memory gRPC client on the pure package, and the raw frames of a server."""

from collections import Counter, defaultdict

from parti_http2 import frames
from parti_http2.client import ClientConnection
from parti_http2.errors import CANCEL, StatusError
from parti_http2.hpack import encode_fields
from parti_http2.limits import LIMIT_NAMES, Limits
from parti_http2.messages import ByteBudget, Inbox, prefixed
from parti_http2.requests import request_head
from parti_http2.statuses import binary_value
from parti_http2.stream import DataReceived, ResponseEnded, ResponseReceived, StreamReset
from tests.parti_http2.echo import frame, split_frames

RESPONSE = [(b":status", b"200"), (b"content-type", b"application/grpc")]
RESET = "reset"


def headers(stream_id, *fields, end=False):
    flags = frames.END_HEADERS | (frames.END_STREAM if end else 0)
    return frame(frames.HEADERS, flags, stream_id, encode_fields(fields))


class Caller:
    """Records the messages and the outcome of each call."""

    def __init__(self, **limits):
        self.reached = Counter()
        self.connection = ClientConnection(Limits(**limits), self.reached)
        self.budget = ByteBudget(self.connection)
        self.inboxes = {}
        self.messages = defaultdict(list)
        self.outcomes = {}  # RESET, or the status and its text

    def call(self, *messages, end=True):
        stream = self.connection.open_stream(request_head(b"/echo/Echo", b"localhost", tls=False))
        if stream is not None:
            self.inboxes[stream.id] = Inbox(self.connection, self.budget, stream, b"")
            for message in messages:
                self.connection.send_data(stream, prefixed(message))
            if end:
                self.connection.end(stream)
        return stream

    def exchange(self, received=b""):
        """Pass bytes to the client and return its output."""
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
        return split_frames(self.exchange(received).removeprefix(frames.PREFACE))

    def _handle(self, event):
        stream = event.stream
        assert stream.id not in self.outcomes, "an event follows the end of its stream"
        inbox = self.inboxes[stream.id]
        try:
            if isinstance(event, ResponseReceived):
                event.response.is_grpc()
                binary_value(event.response.fields, b"a-bin")
            elif isinstance(event, DataReceived):
                inbox.feed(event.data, ended=event.ended)
                while (message := inbox.next_message()) is not None:
                    self.messages[stream.id].append(message)
        except StatusError:
            self.connection.reset(stream, CANCEL)
        if isinstance(event, ResponseEnded | StreamReset):
            self.inboxes.pop(stream.id).close()
            ended = isinstance(event, ResponseEnded)
            outcome = (event.response.status(), event.response.text()) if ended else RESET
            self.outcomes[stream.id] = outcome
