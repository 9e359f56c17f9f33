"""A mock of an OpenTelemetry collector and of Datadog's agent, on loopback.

It decodes the spans of OTLP over HTTP (protobuf or JSON) and of Datadog's API v0.4. It accepts any
other request too and keeps its body, so it can also stand in for Sentry.
"""

import gzip
import json
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet


@dataclass(frozen=True, slots=True)
class Span:
    """The ids are hexadecimal, and `parent_id` is empty for the root of a trace."""

    name: str
    source: str  # the instrumentation that made it
    service: str
    trace_id: str
    span_id: str
    parent_id: str
    start_ns: int


class MockCollector(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.spans: list[Span] = []
        self.others: list[tuple[str, bytes]] = []  # the path and body of each other request


@contextmanager
def running_mock_collector() -> Iterator[MockCollector]:
    with MockCollector() as collector:
        threading.Thread(target=collector.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield collector
        finally:
            collector.shutdown()


class _Handler(BaseHTTPRequestHandler):
    server: MockCollector
    timeout = 60

    def do_POST(self) -> None:
        body, reply = self._body(), b"{}"
        if self.path == "/v1/traces" and "json" in self.headers["Content-Type"]:
            self.server.spans += list(_from_json(body))
        elif self.path == "/v1/traces":
            self.server.spans += list(_from_protobuf(body))
            reply = b""
        elif self.path == "/v0.4/traces":
            self.server.spans += list(_from_datadog(body))
        else:
            self.server.others.append((self.path, body))
        self.send_response(200)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    do_PUT = do_GET = do_POST  # noqa: N815

    def _body(self) -> bytes:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers.get("Transfer-Encoding") == "chunked":
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size + 2)[:-2]
            self.rfile.readline()
        return gzip.decompress(body) if self.headers.get("Content-Encoding") == "gzip" else body

    def log_message(self, *_: object) -> None:
        """Log nothing."""


def _fields(message: bytes) -> dict[int, list[bytes]]:
    """Return a protobuf message's values by field number, which needs no generated code."""
    found = defaultdict(list)
    for field in UnknownFieldSet(Empty.FromString(message)):
        found[field.field_number].append(field.data)
    return found


def _at(message: bytes, *numbers: int) -> bytes:
    """Return the value of a nested field, or nothing if it is absent."""
    for number in numbers:
        message = b"".join(_fields(message)[number])
    return message


def _from_protobuf(body: bytes) -> Iterator[Span]:
    for batch in _fields(body)[1]:
        resource = {_at(each, 1): _at(each, 2) for each in _fields(_at(batch, 1))[1]}
        service = _at(resource[b"service.name"], 1).decode()
        for scope in _fields(batch)[2]:
            source = _at(scope, 1, 1).decode()
            for span in map(_fields, _fields(scope)[2]):
                ids = (b"".join(span[number]).hex() for number in (1, 2, 4))
                yield Span(b"".join(span[5]).decode(), source, service, *ids, span[7][0])


def _from_json(body: bytes) -> Iterator[Span]:
    for batch in json.loads(body)["resourceSpans"]:
        resource = {each["key"]: each["value"] for each in batch["resource"]["attributes"]}
        service = resource["service.name"]["stringValue"]
        for scope in batch["scopeSpans"]:
            for span in scope["spans"]:
                ids = (span.get(name, "") for name in ("traceId", "spanId", "parentSpanId"))
                source = scope.get("scope", {}).get("name", "")
                yield Span(span["name"], source, service, *ids, int(span["startTimeUnixNano"]))


def _from_datadog(body: bytes) -> Iterator[Span]:
    for trace in msgspec.msgpack.decode(body):
        priorities = (span.get("metrics", {}).get("_sampling_priority_v1", 1) for span in trace)
        if min(priorities, default=1) <= 0:
            continue  # the agent drops a trace that is not sampled
        # Only one span of a chunk has the upper half of the trace's id.
        upper = max((span.get("meta", {}).get("_dd.p.tid", "") for span in trace), default="")
        for span in trace:
            parent = span.get("parent_id")
            yield Span(
                span.get("resource") or span["name"],
                span.get("meta", {}).get("component", ""),
                span.get("service", ""),
                f"{upper:0>16}{span['trace_id']:016x}",
                f"{span['span_id']:016x}",
                f"{parent:016x}" if parent else "",
                span["start"],
            )
