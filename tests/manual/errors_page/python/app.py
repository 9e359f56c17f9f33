"""Entities that fail in every way, with the page's recipes. With a port, a web server instead."""

import asyncio
import os
import sys
import uuid
from collections.abc import AsyncIterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import sentry_sdk
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from report_errors import report_errors
from trace_methods import trace_methods

import parti


async def fail(key: str) -> None:
    """Raise once for each key, and note that in the key's folder."""
    sentry_sdk.add_breadcrumb(category="test", message=key)
    await asyncio.sleep(0.02)
    folder = Path(os.environ["RAISED"], key)
    if not os.access(folder, os.F_OK):
        os.makedirs(folder / str(uuid.uuid4()))  # noqa: PTH103
        raise ValueError("bug")


class Shop(parti.Entity):
    async def turn(self) -> None:
        await fail(self.key)

    @parti.shared
    async def shared(self) -> None:
        await fail(self.key)

    async def stream(self) -> AsyncIterator[int]:
        yield 1
        await fail(self.key)

    async def tells(self) -> None:
        self.tell(Shop.turn, f"to-{self.key}")

    async def reminds(self) -> None:
        self.remind(Shop.turn, after=0.3)

    async def expected(self) -> None:
        raise parti.EntityError("Expected")

    @parti.shared
    async def checkout(self) -> None:
        await self.entity(Shop, "stock").reserve()

    @parti.shared
    async def reserve(self) -> None:
        pass

    async def order(self) -> None:
        self.tell(Shop.ship, "depot")

    async def ship(self) -> None:
        pass


class Web(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with trace.get_tracer("web").start_as_current_span("GET"), parti.SyncClient() as client:
            client.entity(Shop, "cart").checkout()
            client.entity(Shop, "cart").order()
        self.send_response(204)
        self.end_headers()


sentry_sdk.init()
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
trace.set_tracer_provider(provider)
if sys.argv[1:]:
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Web).serve_forever()
interceptors = [trace_methods, report_errors]
parti.EntityWorker(Shop, store=os.environ["STORE"], interceptors=interceptors).run_forever()
