"""One request to the HTTP worker, and the conversion of its response to an `Answer`."""

from collections.abc import Callable
from http import HTTPStatus

from parti_common.clocks import wall_clock_unix_ms
from parti_http1_client.connection import Connection, Response
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.http_worker.answers import (
    ERROR_BYTES_MAX,
    Answer,
    Verdict,
    no_answer,
    retry_after_ms,
    verdict_of,
)
from parti_sidecar.http_worker.event_stream import EventStream

_UNFRAMED = (
    b"the reply has neither a Content-Length nor chunked encoding, so a crash could have "
    b"truncated it: send one of the two, or the status 204"
)


class Exchange(Response):
    """A request that has been sent on `connection`. `on_end` gets it once it has its answer."""

    events: EventStream | None = None  # set if the request accepts an event stream
    revokes = False  # the request is a DELETE, whose answer may carry memory
    replies = True  # the request is a message, so the body of its answer reaches a caller
    _memory_format = ""

    def __init__(
        self,
        connection: Connection,
        config: SidecarConfig,
        since_ms: int,
        on_end: Callable[[Exchange, Answer], None],
    ) -> None:
        super().__init__(config.payload_bytes_max + ERROR_BYTES_MAX)
        self.connection = connection
        self.since_ms = since_ms  # `worker_timeout_ms` counts from this time
        self._config = config
        self._on_end = on_end

    def began(self) -> None:
        if self.revokes and (named := self.headers.get(b"parti-memory-format")):
            self._memory_format = named.decode("latin-1").strip()
            self.bytes_max = self._config.memory_bytes_max + ERROR_BYTES_MAX
        if self.events is not None and verdict_of(self.status) is Verdict.OK:
            content_type = self.headers.get(b"content-type", b"").lower()
            if content_type.startswith(b"text/event-stream"):
                self.events.begin()

    def received(self, part: bytes) -> None:
        if self.events is not None and self.events.begun:
            self.events.feed(part)
            self.connection.pause(paused=self.events.is_full)
        else:
            super().received(part)

    def ended(self) -> None:
        if not self.status:
            self._on_end(self, no_answer(Verdict.LOST, self.failure))
            return
        if self.events is not None and self.events.begun:
            self.events.finish(framed=self.has_length)
            self.connection.pause(paused=False)
        self._on_end(self, self._answer())

    def _answer(self) -> Answer:
        verdict, bytes_max = verdict_of(self.status), self._config.payload_bytes_max
        if self._memory_format and verdict is Verdict.OK:
            return self._memory_answer()
        cost, retry_after = self.headers.get(b"parti-cost", b""), self.headers.get(b"retry-after")
        if not self.has_length and verdict is Verdict.OK and self._is_plain_reply():
            return Answer(Verdict.FAILED, self.status, _UNFRAMED, cost=cost)
        if self.size_bytes > bytes_max and verdict is Verdict.OK:
            text = f"result of {self.size_bytes} bytes, limit {bytes_max}"
            return Answer(Verdict.TOO_LARGE, self.status, text.encode(), cost=cost)
        after = None if retry_after is None else retry_after_ms(retry_after, wall_clock_unix_ms())
        return Answer(verdict, self.status, b"".join(self.parts), after, cost=cost)

    def _is_plain_reply(self) -> bool:
        """Return whether the body is a message's reply. An event stream marks its own end."""
        is_stream = self.events is not None and self.events.begun
        return self.replies and not is_stream and self.status != HTTPStatus.NO_CONTENT

    def _memory_answer(self) -> Answer:
        """Return a successful answer to DELETE. A body without a length is no memory, because a
        crash would cut it short unnoticed.
        """
        if not self.has_length:
            return Answer(Verdict.OK, self.status, b"")
        body = b"".join(self.parts) if self.size_bytes <= self._config.memory_bytes_max else b""
        return Answer(Verdict.OK, self.status, body, None, self._memory_format, self.size_bytes)
