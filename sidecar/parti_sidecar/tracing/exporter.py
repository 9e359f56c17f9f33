"""Export finished spans to a collector by OTLP over HTTP, from a background thread.

Messages never wait for the collector: if it is slow or down, spans are dropped and counted. The
thread is a daemon, so even a hanging DNS lookup cannot delay the process's exit.
"""

import logging
import os
import random
import re
import threading
from collections import deque
from collections.abc import Mapping
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

from parti_common.clocks import wall_clock_unix_ms
from parti_common.logs import event
from parti_sidecar.http_worker.answers import retry_after_ms
from parti_sidecar.metrics.meters import SpanCounts
from parti_sidecar.tracing.otlp import Span, encode, rejected_spans

QUEUED_MAX: Final = 8_192
BATCH_MAX: Final = 512
EVERY_S: Final = 1.0
TIMEOUT_S: Final = 10.0
RETRY_PAUSES_S: Final = (1.0, 2.0, 4.0, 8.0)
FLUSH_S: Final = 1.0  # how long shutdown waits for the last export
_ANSWER_BYTES_MAX: Final = 64 << 10
_RETRYABLE: Final = frozenset({429, 502, 503, 504})  # as the OTLP specification lists them
_HEADER_VARIABLES: Final = ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS")
_HEADER: Final = re.compile(rb"([\w!#$%&'*+.^`|~-]+) *= *([\t -~\x80-\xff]*)")
_OWN_HEADERS: Final = ("content-type", "content-length", "content-encoding", "transfer-encoding")

_log = logging.getLogger(__name__)


def headers_from(environ: Mapping[str, str]) -> dict[str, bytes]:
    """Return the headers in OpenTelemetry's variables: `name=value,...`, percent-encoded.

    An invalid entry is skipped and logged by its position, because it may hold a secret.
    """
    variable = next((name for name in _HEADER_VARIABLES if environ.get(name)), "")
    headers = {}
    for position, entry in enumerate(environ.get(variable, "").strip().split(","), 1):
        found = _HEADER.fullmatch(unquote_to_bytes(entry.strip().encode(errors="surrogateescape")))
        if found and (name := found[1].decode().lower()) not in _OWN_HEADERS:
            headers[name] = found[2]
        elif entry.strip():
            text = "ignoring an invalid collector header: write name=value, separated by commas"
            event(_log, text, level=logging.WARNING, variable=variable, position=position)
    return headers


class Exporter:
    """Queues spans from the event loop (`add`) and exports them in batches from its own thread."""

    def __init__(self, endpoint: str, resource: Mapping[str, str], counts: SpanCounts) -> None:
        url = urlsplit(endpoint)
        connect = HTTPSConnection if url.scheme == "https" else HTTPConnection
        self._connection = connect(url.netloc, timeout=TIMEOUT_S)
        self._endpoint = endpoint
        self._path = url.path
        self._hint = "; 4317 is for gRPC, and HTTP is usually on 4318" if url.port == 4317 else ""
        self._headers = {**headers_from(os.environ), "content-type": b"application/json"}
        # The Retry-After delay of the latest response; it also delays the next batch.
        self._retry_after_s = 0.0
        self._resource = resource
        self._counts = counts
        self._queue: deque[Span] = deque()
        self._due = threading.Event()
        self._closing = threading.Event()
        self._failing = False
        self._thread = threading.Thread(target=self._run, name="span exporter", daemon=True)
        self._thread.start()

    def add(self, span: Span) -> None:
        if len(self._queue) >= QUEUED_MAX:
            self._counts.dropped += 1
            return
        self._queue.append(span)
        if len(self._queue) == BATCH_MAX:
            self._due.set()

    def close(self) -> None:
        """Export the remaining spans and stop the thread, blocking for at most `FLUSH_S`."""
        self._closing.set()
        self._due.set()
        self._thread.join(FLUSH_S)

    def _run(self) -> None:
        queue = self._queue
        # Check the flag before the queue, so that spans added just before `close` are exported.
        while not self._closing.is_set() or queue:
            if len(queue) < BATCH_MAX and not self._closing.is_set():
                self._due.wait(EVERY_S)
                self._due.clear()
            if queue:
                self._export([queue.popleft() for _ in range(min(len(queue), BATCH_MAX))])

    def _export(self, spans: list[Span]) -> None:
        body = encode(spans, self._resource)
        accepted = None
        for retries, backoff_s in enumerate((0.0, *RETRY_PAUSES_S)):
            pause_s = max(backoff_s * random.uniform(0.8, 1.2), self._retry_after_s)  # noqa: S311 - jitter
            if (retries or pause_s) and self._closing.wait(pause_s):
                break
            if (accepted := self._attempt(body, len(spans))) is not None:
                break
        self._counts.exported += accepted or 0
        self._counts.failed += len(spans) - (accepted or 0)

    def _attempt(self, body: bytes, count: int) -> int | None:
        """Post a batch once. Return how many spans were accepted, or None if a retry may help."""
        try:
            status, answer = self._post(body)
        except (OSError, HTTPException) as error:
            self._log_outage(f"{error!r:.200}{self._hint}")
            return None
        if status // 100 != 2:
            hint = f": check {_HEADER_VARIABLES[1]}" if status in (401, 403) else ""
            self._log_outage(f"status {status}{hint}")
            return None if status in _RETRYABLE else 0
        self._log_outage("")
        return max(0, count - rejected_spans(answer))

    def _post(self, body: bytes) -> tuple[int, bytes]:
        """Post on a new connection, to spread load over collectors; return status and body."""
        self._retry_after_s = 0.0
        try:
            self._connection.request("POST", self._path, body, self._headers)
            with self._connection.getresponse() as answer:
                if answer.status in _RETRYABLE:
                    header = answer.getheader("retry-after", "").encode("latin-1")
                    self._retry_after_s = retry_after_ms(header, wall_clock_unix_ms()) / 1000
                return answer.status, answer.read(_ANSWER_BYTES_MAX)
        finally:
            self._connection.close()

    def _log_outage(self, why: str) -> None:
        """Log the start of an outage (`why` is its cause) or its end (`why` is empty)."""
        if why and not self._failing:
            text = "exporting spans to the collector failed"
            event(_log, text, level=logging.WARNING, endpoint=self._endpoint, why=why)
        elif self._failing and not why:
            event(_log, "exporting spans to the collector works again", endpoint=self._endpoint)
        self._failing = bool(why)
