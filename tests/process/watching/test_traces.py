"""Traces of a message across two members, for each entry API, as a real collector receives them.

With `-s` the traces are printed.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from parti import Client, HandlerFailed, Worker
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.state import Addresses
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_proto import app_pb2, app_pb2_grpc
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_server.http.server import HttpServer
from tests.manual.pages import ROOT, blocks
from tests.process.harness import WAIT_S
from tests.process.watching.collector import Collector, running_collector
from tests.support.waiting import eventually

pytestmark = [pytest.mark.external, pytest.mark.process]

SENDER = "b2" * 8
STAGES = [("parti.send", "m1"), ("parti.receive", "m2"), ("parti.deliver", "m2")]


@asynccontextmanager
async def traced(folder: Path, *of_owner: str) -> AsyncIterator[tuple[DevCluster, Collector]]:
    """Start a collector and two members with long leases; only m2 will get an application."""
    with running_collector(folder) as collector, DevCluster(folder / "cluster") as cluster:
        arguments = ["--tracing-endpoint", collector.address, "--lease-ttl-ms", "10000"]
        await asyncio.to_thread(cluster.up, 1, partitions=1, sidecar_arguments=arguments)
        await asyncio.to_thread(cluster.add, sidecar_arguments=of_owner)
        yield cluster, collector


async def chain(collector: Collector, trace_id: str, last: str) -> list[dict[str, Any]]:
    """Wait for the span `last` and its ancestors, check that they match STAGES, and return them."""

    def found() -> list[dict[str, Any]]:
        by_id, spans, at = {each["spanId"]: each for each in collector.trace(trace_id)}, [], last
        while at in by_id:
            spans.insert(0, by_id[at])
            at = by_id[at]["parentSpanId"]
        return spans

    await eventually(lambda: len(found()) >= len(STAGES), f"the spans of {trace_id}")
    assert [(each["name"], each["service.instance.id"]) for each in found()] == STAGES
    return found()


def length_ms(span: dict[str, Any]) -> float:
    return (int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])) / 1e6


def show(spans: list[dict[str, Any]]) -> None:
    sys.stdout.write(f"\ntrace {spans[0]['traceId']}\n")
    for span in spans:
        attributes = " ".join(f"{name}={span[name]}" for name in span if "." in name)
        ids = f"{span['parentSpanId']} > {span['spanId']}"
        sys.stdout.write(f"{ids} {span['name']:13} {length_ms(span):6.2f} ms  {attributes}\n")


async def test_the_documented_example_produces_one_trace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    provider, own = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(own))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    example: dict[str, Any] = {}
    exec(blocks(ROOT / "docs" / "run/tracing.md", "python")[0], example)
    async with (
        traced(tmp_path) as (cluster, collector),
        Worker(example["handle"], cluster.addresses("m2").app),
        Client(cluster.addresses("m1").app) as client,
    ):
        await client.send(key="first")
        own.clear()
        await example["checkout"](client)
        handler, sender = own.get_finished_spans()
        trace_id = f"{sender.context.trace_id:032x}"
        spans = await chain(collector, trace_id, f"{handler.parent.span_id:016x}")
    show(spans)
    send, receive, deliver = spans
    assert send["parentSpanId"] == f"{sender.context.span_id:016x}"
    assert length_ms(send) > length_ms(receive) > length_ms(deliver) > 0
    assert abs(int(send["startTimeUnixNano"]) - sender.start_time) < WAIT_S * 1e9
    assert (deliver["service.name"], deliver["parti.partition"]) == ("parti-sidecar", "0")
    assert [each["status"] for each in spans] == [{}] * 3


async def by_sdk(at: Addresses, headers: dict[str, str], payload: str = "") -> None:
    async with Client(at.app) as client:
        await client.send(key="a", headers=headers, payload=payload)


async def by_grpc_metadata(at: Addresses, headers: dict[str, str]) -> None:
    async with open_channel(at.app, Purpose.CALLS) as channel:
        send = app_pb2_grpc.RouterStub(channel).Send
        await send(app_pb2.SendRequest(key=b"a"), metadata=tuple(headers.items()), timeout=WAIT_S)


async def by_grpc_stream(at: Addresses, headers: dict[str, str]) -> None:
    encoded = app_pb2.Headers(values=headers).SerializeToString()
    async with open_channel(at.app, Purpose.CALLS) as channel:
        call = app_pb2_grpc.RouterStub(channel).SendStream(timeout=WAIT_S)
        await call.write(app_pb2.SendFrame(id=[1], key=[b"a"], headers_at=[0], headers=[encoded]))
        while not (await call.read()).id:
            pass
        call.cancel()


async def by_http(at: Addresses, headers: dict[str, str], path: str = "send?key=a") -> None:
    url, body = f"http://{at.http}/v1/{path}", b'{"key": "a", "data": "x"}\n'
    async with aiohttp.request("POST", url, data=body, headers=headers) as answer:
        text = await answer.text()
        assert answer.status == 200, text


async def by_http_batch(at: Addresses, headers: dict[str, str]) -> None:
    await by_http(at, headers, "send-many")


async def test_every_entry_api_propagates_the_trace_to_an_http_application(tmp_path: Path) -> None:
    seen: dict[str, tuple[str, str, str]] = {}

    async def handle(request: HttpRequest) -> HttpResponse:
        _, trace_id, parent, _ = request.headers["traceparent"].split("-")
        seen[trace_id] = parent, request.headers["tracestate"], request.headers["baggage"]
        return HttpResponse(500 if request.body == b"fail" else 200, "zu spät".encode())

    def headers(trace_id: str, flags: str = "01") -> dict[str, str]:
        return {
            "traceparent": f"00-{trace_id}-{SENDER}-{flags}",
            "tracestate": "a=1",
            "baggage": "b=2",
        }

    ways = (by_sdk, by_grpc_metadata, by_grpc_stream, by_http, by_http_batch)
    unsampled, failed, *sampled = (f"{number + 1:032x}" for number in range(2 + len(ways)))
    application = HttpServer()
    application.add_routes({"/messages": {"POST": handle}})
    url = f"http://{await application.start('127.0.0.1:0')}/messages"
    try:
        async with traced(tmp_path, "--worker-url", url) as (cluster, collector):
            await by_sdk(cluster.addresses("m1"), headers(unsampled, "00"))
            with pytest.raises(HandlerFailed):
                await by_sdk(cluster.addresses("m1"), headers(failed), "fail")
            for way, trace_id in zip(ways, sampled, strict=True):
                await way(cluster.addresses("m1"), headers(trace_id))
            for trace_id in sampled:
                send, *_ = await chain(collector, trace_id, seen[trace_id][0])
                assert (send["parentSpanId"], *seen[trace_id][1:]) == (SENDER, "a=1", "b=2")
            for span in await chain(collector, failed, seen[failed][0]):
                assert (span["status"]["code"], span["error.type"]) == (2, "HANDLER_FAILED")
                assert "zu spät" in span["status"]["message"]
            assert (collector.trace(unsampled), seen[unsampled][0]) == ([], SENDER)
    finally:
        await application.stop()
