"""The span exporter against collectors that refuse, hang or disconnect, and the collector's URL."""

import asyncio
import logging
import socketserver
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import server as http_server
from pathlib import Path

import pytest

from parti_common.formats.trace_context import Parent
from parti_common.settings.kinds import BadValueError
from parti_server.http.exchange import Handler, HttpRequest, HttpResponse
from parti_server.http.server import HttpServer
from parti_sidecar.config.collector_url import CollectorUrl
from parti_sidecar.metrics.meters import SpanCounts
from parti_sidecar.tracing import exporter
from parti_sidecar.tracing.otlp import Span
from tests.support import certificates
from tests.support.waiting import eventually

SPAN = Span("a", 2, Parent("a1" * 16, "b2" * 8, 1), "c3" * 8, "", {}, 1, 2)


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Export in batches of two or at close, never on a timer."""
    changed = {"BATCH_MAX": 2, "QUEUED_MAX": 4, "RETRY_PAUSES_S": (0, 0)}
    for name, value in (changed | dict.fromkeys(("EVERY_S", "FLUSH_S", "TIMEOUT_S"), 60)).items():
        monkeypatch.setattr(exporter, name, value)


@asynccontextmanager
async def exporting(
    answer: Handler,
) -> AsyncIterator[tuple[exporter.Exporter, SpanCounts, HttpServer]]:
    server, counts = HttpServer(), SpanCounts()
    server.add_routes({"/v1/traces": {"POST": answer}})
    url = CollectorUrl().parse(await server.start("127.0.0.1:0"))
    export = exporter.Exporter(str(url), {}, counts)
    try:
        export.add(SPAN)
        export.add(SPAN)
        yield export, counts, server
    finally:
        await asyncio.to_thread(export.close)
        await server.stop()


@pytest.mark.parametrize(
    ("statuses", "body", "exported", "lines"),
    [
        ([503, 429, 200], b"{}", 2, 2),
        ([503, 503, 503], b"", 0, 1),
        ([400], b"", 0, 1),
        ([200], b'{"partialSuccess": {"rejectedSpans": "1"}}', 1, 0),
        ([200], b"\xff<html>", 2, 0),
    ],
)
async def test_the_collectors_status_decides_retries_counts_and_log_lines(
    statuses: list[int], body: bytes, exported: int, lines: int, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    left = list(statuses)

    async def answer(_request: HttpRequest) -> HttpResponse:
        return HttpResponse(left.pop(0), body)

    async with exporting(answer) as (_, counts, server):
        await eventually(lambda: counts.exported + counts.failed == 2, "the export to finish")
    assert (counts.exported, sum(server.answers.values())) == (exported, len(statuses))
    assert sum(record.name == exporter.__name__ for record in caplog.records) == lines


async def test_a_hanging_collector_drops_excess_spans_and_close_flushes_the_rest() -> None:
    asked, resume = asyncio.Event(), asyncio.Event()

    async def answer(_request: HttpRequest) -> HttpResponse:
        asked.set()
        await resume.wait()
        return HttpResponse(200, b"{}")

    async with exporting(answer) as (export, counts, _):
        await asked.wait()
        for _ in range(7):
            export.add(SPAN)
        resume.set()
        await eventually(lambda: counts.exported == 6, "the queued spans")
        export.add(SPAN)
    assert counts == SpanCounts(exported=7, dropped=3)


async def test_a_collector_outage_is_logged(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exporter, "RETRY_PAUSES_S", ())
    asked = asyncio.Event()

    async def answer(_request: HttpRequest) -> HttpResponse:
        asked.set()
        return await asyncio.Future()

    async with exporting(answer) as (_, counts, server):
        await asked.wait()
        await server.stop()
        await eventually(lambda: counts.failed == 2, "the loss")
    assert any("collector failed" in message for message in caplog.messages)


async def test_retry_after_delays_retries_and_the_next_batch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    replies = [(429, "20"), (503, ""), (503, "7"), (200, "9"), (200, "")]
    pauses: list[float] = []

    async def answer(_request: HttpRequest) -> HttpResponse:
        status, seconds = replies.pop(0)
        return HttpResponse(status, b"{}", headers=(("retry-after", seconds),))

    async with exporting(answer) as (export, counts, _):
        monkeypatch.setattr(export._closing, "wait", pauses.append)  # before the first response
        for done in (2, 4):
            await eventually(lambda: counts.failed + counts.exported == done, "a batch")  # noqa: B023
            export.add(SPAN)
            export.add(SPAN)
    assert (pauses, counts.failed, counts.exported) == ([20, 0, 7], 2, 4)


async def test_headers_from_the_environment_reach_the_collector(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    given = (
        "Authorization=Basic%20YQ==, x-team = a%2Cb,secret,evil=secret%0D%0Ab: c,content-length=1"
    )
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", given)
    seen: dict[str, str] = {}

    async def answer(request: HttpRequest) -> HttpResponse:
        seen.update(request.headers)
        return HttpResponse(200, b"{}")

    async with exporting(answer) as (_, counts, _):
        await eventually(lambda: counts.exported == 2, "the export")
    assert (seen["authorization"], seen["x-team"]) == ("Basic YQ==", "a,b")
    assert not {"evil", "b"} & seen.keys()
    warnings = [str(vars(each)) for each in caplog.records if each.name == exporter.__name__]
    assert len(warnings) == 3
    assert "secret" not in "".join(warnings)


def test_the_header_variable_for_traces_replaces_the_general_one() -> None:
    both = {"OTEL_EXPORTER_OTLP_HEADERS": "a=1", "OTEL_EXPORTER_OTLP_TRACES_HEADERS": "b=2"}
    assert exporter.headers_from(both) == {"b": b"2"}


class Accepts(http_server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n")


@pytest.mark.parametrize(("name", "exported"), [("localhost", 1), ("another", 0)])
def test_over_https_only_the_named_collector_gets_spans(
    name: str, exported: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = certificates.folder(tmp_path, certificates.authority(), dns=name)
    monkeypatch.setenv("SSL_CERT_FILE", str(files / "ca.crt"))
    context, counts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), SpanCounts()
    context.load_cert_chain(files / "tls.crt", files / "tls.key")
    with socketserver.TCPServer(("127.0.0.1", 0), Accepts) as server:
        server.socket, server.timeout = context.wrap_socket(server.socket, server_side=True), 60
        serving = threading.Thread(target=server.handle_request)
        serving.start()
        export = exporter.Exporter(f"https://localhost:{server.server_address[1]}/", {}, counts)
        export.add(SPAN)
        export.close()
        serving.join()
    assert counts == SpanCounts(exported=exported, failed=1 - exported)


@pytest.mark.parametrize(
    ("typed", "normalized"),
    [
        ("", ""),
        ("localhost:4318", "http://localhost:4318/v1/traces"),
        (" HTTPS://localhost/\r\n", "https://localhost/v1/traces"),
        ("http://[::1]:1/otlp/v1/traces", "http://[::1]:1/otlp/v1/traces"),
    ],
)
def test_collector_urls_are_normalized(typed: str, normalized: str) -> None:
    assert CollectorUrl().parse(typed) == normalized == CollectorUrl().parse(normalized)


@pytest.mark.parametrize(
    "typed",
    ["grpc://a:4317", "a:x", "a:0", "[::1", ":4318", "a..b", "a/b c", "a/ü", "u:secret@a", 1],
)
def test_invalid_collector_urls_are_refused_without_leaking_secrets(typed: object) -> None:
    with pytest.raises(BadValueError) as refused:
        CollectorUrl().parse(typed)
    assert "secret" not in str(refused.value)
