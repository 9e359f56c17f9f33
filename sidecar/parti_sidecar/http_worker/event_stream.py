"""Parse an HTTP worker's `text/event-stream` response into chunks. No I/O.

Each event's data is one chunk. Two event names are reserved: `error` fails the message with the
event's data as text, and `end` marks the end of a response that has no HTTP framing.
"""

import re
from codecs import BOM_UTF8
from collections import deque
from collections.abc import Callable

from parti_shard.limits import CHUNK_OVERHEAD_BYTES, STREAM_WINDOW_BYTES
from parti_sidecar.http_worker.answers import Answer, Verdict, no_answer

_LINE_END = re.compile(rb"\r\n|\n|\r")
_FIELD_BYTES_MAX = len(b"data: ")
_UNFRAMED = no_answer(
    Verdict.LOST,
    "the application closed an event stream whose end cannot be told from a crash: "
    "use chunked encoding, or write `event: end` last",
)


class EventStream:
    """The events of one response, buffered until the stream's window has room for them."""

    def __init__(self, chunk_bytes_max: int, on_change: Callable[[], None]) -> None:
        self.room_bytes = STREAM_WINDOW_BYTES
        self.begun = False  # the worker has answered with an event stream
        self.pending: deque[bytes] = deque()
        self.failure: Answer | None = None  # replaces the outcome of the response
        self._pending_bytes = 0
        self._chunk_bytes_max = chunk_bytes_max
        self._on_change = on_change
        self._over = False  # further events are ignored
        self._line = bytearray()  # the incomplete last line
        self._after_cr = False
        self._name = b""
        self._data = bytearray()  # each data line of the current event, followed by a line feed

    @property
    def is_full(self) -> bool:
        """Whether the buffered chunks use up the window, so that reading must pause."""
        return bool(self.pending) and self._pending_bytes >= self.room_bytes

    def begin(self) -> None:
        self.begun = True
        self._on_change()

    def feed(self, part: bytes) -> None:
        """Parse the next bytes of the body."""
        self._on_change()
        if self._over:
            return
        *lines, rest = _LINE_END.split(part.removeprefix(b"\n") if self._after_cr else part)
        self._after_cr = part.endswith(b"\r")
        for line in lines:
            self._add_line(bytes(self._line) + line)
            self._line.clear()
        self._line += rest
        if len(self._data) + len(self._line) > self._chunk_bytes_max + _FIELD_BYTES_MAX:
            self._too_large()

    def finish(self, *, framed: bool) -> None:
        """Handle the end of the body. Unless it is `framed`, the end may be a crash."""
        if framed:
            self.feed(b"\r\r")  # completes an event that lacks its blank line
        elif not self._over:
            self.failure = _UNFRAMED

    def take(self) -> list[bytes]:
        """Remove and return the chunks that the window allows."""
        chunks = []
        while self.pending and self.room_bytes > 0:
            chunks.append(self.pending.popleft())
            size_bytes = len(chunks[-1]) + CHUNK_OVERHEAD_BYTES
            self.room_bytes -= size_bytes
            self._pending_bytes -= size_bytes
        return chunks

    def _add_line(self, line: bytes) -> None:
        name, _, value = line.removeprefix(BOM_UTF8).partition(b":")
        if name == b"data":
            self._data += value.removeprefix(b" ") + b"\n"
        elif name == b"event":
            self._name = value.strip()
        elif not line:
            if not self._over:
                self._end_event()
            self._name = b""
            self._data.clear()

    def _end_event(self) -> None:
        data = bytes(self._data[:-1])
        if self._name == b"error":
            self.failure, self._over = Answer(Verdict.FAILED, 0, data or b"event: error"), True
        elif self._name == b"end":
            self._over = True
        elif len(data) > self._chunk_bytes_max:
            self._too_large()
        elif self._data:
            self.pending.append(data)
            self._pending_bytes += len(data) + CHUNK_OVERHEAD_BYTES

    def _too_large(self) -> None:
        if not self._over:
            text = f"an event has more than {self._chunk_bytes_max} bytes, the limit of a chunk"
            self.failure, self._over = no_answer(Verdict.TOO_LARGE, text), True
