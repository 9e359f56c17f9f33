"""Spans of sampled requests. The sidecar exports them; each ends at the response's head."""

import random
import time
from typing import Final

from parti_common.formats.trace_context import read_parent, with_span
from parti_gateway.context import Counts
from parti_gateway.control import FinishedSpan
from parti_gateway.limits import SPANS_MAX

SEND: Final = "parti.send"
DELIVER: Final = "parti.deliver"


def is_sampled(traceparent: str) -> bool:
    """Return whether the header's value is valid and has the sampled flag."""
    parent = read_parent(traceparent)
    return parent is not None and parent.sampled


class OpenSpan:
    """A running span. `traceparent` is the header value that makes it the next span's parent."""

    def __init__(self, name: str, parent: str) -> None:
        self._name = name
        self._parent = parent
        self._span_id = f"{random.getrandbits(64) or 1:016x}"
        self._start_unix_ns = time.time_ns()
        self._began_ns = time.monotonic_ns()
        self.traceparent = with_span(parent, self._span_id)
        self.attributes: dict[str, str | int] = {}

    def written_into(self, head: bytes) -> bytes:
        """Return the request with this span as the parent in its `traceparent` header."""
        old, new = [f": {each}\r\n".encode("latin-1") for each in (self._parent, self.traceparent)]
        return head.replace(b"\r\ntraceparent" + old, b"\r\ntraceparent" + new, 1)

    def end(self, counts: Counts, status: int = 0, error: str = "") -> None:
        """Queue the span for the next report."""
        if len(counts.spans) >= SPANS_MAX:
            counts.spans_dropped += 1
            return
        if status:
            self.attributes["http.response.status_code"] = status
        if error:
            self.attributes["error.type"] = error
        start_ns = self._start_unix_ns
        end_ns = start_ns + time.monotonic_ns() - self._began_ns
        ids = self._name, self._parent, self._span_id
        counts.spans.append(FinishedSpan(*ids, start_ns, end_ns, self.attributes, error))
