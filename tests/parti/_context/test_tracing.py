"""A trace goes from the sender's current span to the handler, with OpenTelemetry and without."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider

from parti import Client, Message, Outgoing, Reply, SyncClient, Worker
from parti.testing import FakeSidecar

TRACER = TracerProvider(shutdown_on_exit=False).get_tracer("test")
TRACED = {"traceparent": f"00-{'a1' * 16}-{'b2' * 8}-01", "tracestate": "a=1", "baggage": "b=2"}


def seen(message: Message) -> str:
    span = trace.get_current_span().get_span_context()
    return json.dumps(
        {
            "span": [span.trace_id, span.span_id, span.trace_flags],
            "baggage": dict(baggage.get_all()),
            "headers": dict(message.headers),
        }
    )


def reported(reply: object, what: str) -> object:
    assert isinstance(reply, Reply)
    return json.loads(reply.payload)[what]


def ids(span: trace.Span) -> list[int]:
    found = span.get_span_context()
    return [found.trace_id, found.span_id, found.trace_flags]


@pytest.fixture
async def client(sidecar: FakeSidecar) -> AsyncIterator[Client]:
    """Yield a client whose worker replies with its trace and forwards payloads to partition 1."""

    async def handle(message: Message) -> bytes | str:
        return (await made.send(partition=1)).payload if message.payload else seen(message)

    async with Client(sidecar.address) as made, Worker(handle, sidecar.address):
        yield made


async def test_the_current_span_reaches_its_handler_and_no_other(client: Client) -> None:
    with TRACER.start_as_current_span("checkout") as span:
        token = context.attach(baggage.set_baggage("city", "Köln, Süd"))
        replies = [await client.send(key="a"), *await client.send_many([Outgoing(key="a")])]
        context.detach(token)
    for reply in replies:
        assert reported(reply, "span") == ids(span)
        assert reported(reply, "baggage") == {"city": "Köln, Süd"}
    after = await client.send(key="a")
    assert json.loads(after.payload) == {"span": [0, 0, 0], "baggage": {}, "headers": {}}


async def test_the_span_crosses_the_threads_of_blocking_programs(sidecar: FakeSidecar) -> None:
    def send() -> None:
        with SyncClient(sidecar.address) as blocking, TRACER.start_as_current_span("a") as span:
            assert reported(blocking.send(key="a"), "span") == ids(span)

    async with Worker(seen, sidecar.address):
        await asyncio.to_thread(send)


@pytest.mark.parametrize("imported", [True, False])
async def test_a_handler_passes_its_trace_on(
    client: Client, monkeypatch: pytest.MonkeyPatch, *, imported: bool
) -> None:
    if not imported:
        monkeypatch.delitem(sys.modules, "opentelemetry.trace")
    reply = await client.send(partition=0, payload="on", headers=TRACED | {"secret": "stays"})
    assert reported(reply, "headers") == TRACED
    assert ("opentelemetry.trace" in sys.modules) == imported


@pytest.mark.parametrize("name", ["traceparent", "Traceparent"])
async def test_a_header_that_the_sender_gives_wins(client: Client, name: str) -> None:
    headers = {name: TRACED["traceparent"]}
    with TRACER.start_as_current_span("another"):
        reply = await client.send(key="a", headers=headers)
    assert reported(reply, "headers") == headers
    assert reported(reply, "span") == [int("a1" * 16, 16), int("b2" * 8, 16), 1]


async def test_a_trace_never_makes_a_message_fail(client: Client) -> None:
    full = {"a": "x" * 4_080}
    with TRACER.start_as_current_span("no room"):
        assert reported(await client.send(key="a", headers=full), "headers") == full
    assert reported(await client.send(key="a", headers={"traceparent": "ü"}), "span") == [0, 0, 0]
    broken = TRACED | {"tracestate": "=,ü=\n", "baggage": ";;=%,ü"}
    assert reported(await client.send(key="a", headers=broken), "headers") == broken
