"""The tracer on a real router: one span per stage, every span ends, and bad headers are
harmless.
"""

from unittest.mock import Mock

import pytest

from parti_proto.app_pb2 import Headers
from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.messages.batches import SendBatch, WorkerInput, WorkerResults
from parti_sidecar.app_api.call_messages import headers_of
from parti_sidecar.metrics.meters import SpanCounts
from parti_sidecar.tracing import tracer
from parti_sidecar.tracing.otlp import Span
from tests.parti_shard import router_fakes as fakes

TRACE, ROOT = "a1" * 16, "b2" * 8
SAMPLED = f"00-{TRACE}-{ROOT}-01"


def headers(**values: str) -> bytes:
    return Headers(values=values).SerializeToString()


TRACED = headers(traceparent=SAMPLED)


def message(serialized: bytes = TRACED, **how: int) -> SendBatch:
    batch = fakes.send(b"x", **how)
    batch.headers[0] = serialized
    return batch


class Traced:
    def __init__(self, bench: fakes.Bench) -> None:
        self.spans: list[Span] = []
        self.counts = SpanCounts()
        self.tracer = tracer.Tracer(self.spans.append, self.counts, lambda: bench.now_ms)
        bench.router.observers.append(self.tracer)

    def errors(self) -> list[tuple[str, object]]:
        return [(span.name, span.attributes.get("error.type")) for span in self.spans]


@pytest.mark.parametrize(
    ("name", "value"),
    [("Traceparent", f"00-{TRACE}-{ROOT}-03"), ("traceparent", f"01-{TRACE}-{ROOT}-01-later")],
)
def test_each_span_is_the_parent_of_what_follows(name: str, value: str) -> None:
    traced = Traced(bench := fakes.serving())
    bench.send(message(headers(**{name: value}, tracestate="a=1")))
    given = bench.orders().deliver
    failure = Failure(Reason.HANDLER_FAILED, Executed.YES, "x" * 900)
    bench.worker_sends(WorkerInput(results=WorkerResults(given.ids, [b""], {0: failure})))
    bench.outcomes()
    deliver, send = traced.spans
    assert (send.parent.span_id, deliver.parent.span_id) == (ROOT, send.span_id)
    expected = {name: value.replace(ROOT, deliver.span_id), "tracestate": "a=1"}
    assert dict(Headers.FromString(given.headers[0]).values) == expected
    assert (send.error, send.trace_state) == ("x" * tracer.TEXT_MAX, "a=1")
    assert deliver.attributes["parti.executed"] == "yes"


@pytest.mark.parametrize(
    "serialized",
    [
        headers(traceparent=f"00-{TRACE}-{ROOT}-02"),
        headers(traceparent=f"ff-{TRACE}-{ROOT}-01"),
        headers(traceparent=f"00-{'0' * 32}-{ROOT}-01"),
        headers(traceparent=f"00-{TRACE}-{'0' * 16}-01"),
        headers(traceparent=SAMPLED.upper()),
        headers(traceparent=f"{SAMPLED}-more"),
        headers(note=TRACED.decode()),
        TRACED + headers(traceparent=f"00-{TRACE}-{ROOT}-00"),
        TRACED + b"\xff",
    ],
)
def test_unsampled_or_invalid_trace_headers_pass_unchanged(serialized: bytes) -> None:
    traced = Traced(bench := fakes.serving())
    bench.send(message(serialized))
    assert bench.orders().deliver.headers == {0: serialized}
    bench.router.close_client(fakes.CLIENT, bench.now_ms)
    assert traced.spans == []


def test_parked_time_is_recorded_with_or_without_an_owner() -> None:
    traced = Traced(bench := fakes.linked())
    bench.send(message(partition=1))
    bench.send(message(partition=2, first=2, timeout_ms=500))
    bench.tick(300)
    bench.grant(1, fakes.OTHER)
    bench.results(fakes.ok(bench.forwarded()[0][0]))
    bench.tick(400)
    bench.outcomes()
    parked = {each.attributes["parti.parked_ms"]: bool(each.error) for each in traced.spans}
    assert parked == {300: False, 700: True}


def test_spans_end_when_a_worker_peer_or_client_disconnects() -> None:
    traced = Traced(bench := fakes.serving())
    arriving = fakes.forward(b"x", epoch=1, first=1)
    arriving.headers[0] = TRACED
    bench.arrive(arriving)
    bench.orders()
    bench.router.detach_worker(fakes.WORKER, bench.now_ms)
    bench.router.close_inbound(fakes.INBOUND, bench.now_ms)
    assert traced.errors() == [
        ("parti.deliver", "WORKER_LOST"),
        ("parti.receive", "CONNECTION_LOST"),
    ]
    bench.send(message())
    bench.send(message(first=2))
    bench.router.abandon(fakes.CLIENT, 1, bench.now_ms)
    assert len(traced.spans) == 3
    bench.router.close_client(fakes.CLIENT, bench.now_ms)
    assert len(traced.spans) == 4


def test_open_spans_are_limited_in_number_and_age(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tracer, "OPEN_MAX", 1)
    traced = Traced(bench := fakes.serving())
    bench.send(message(timeout_ms=100))
    assert bench.delivered()
    bench.now_ms += 100 + tracer.OVERDUE_MS
    traced.tracer.sweep()
    assert (traced.spans, traced.counts.dropped) == ([], 1)
    bench.now_ms += 1
    traced.tracer.sweep()
    bench.send(message(first=2, partition=99))
    bench.outcomes()
    assert traced.errors() == [("parti.send", "DEADLINE_EXCEEDED"), ("parti.send", "BAD_PARTITION")]


def test_a_malformed_frame_is_refused_as_without_tracing() -> None:
    Traced(bench := fakes.serving())
    arriving = fakes.forward(b"x", epoch=1, first=1)
    arriving.headers[5] = TRACED
    with pytest.raises(MalformedFrameError):
        bench.arrive(arriving)


def test_grpc_metadata_supplies_the_trace_unless_the_message_has_one_or_no_room() -> None:
    call = Mock(invocation_metadata=lambda: (("traceparent", SAMPLED), ("authorization", "x")))
    own = Headers(values={"traceparent": "own"})
    assert headers_of(Headers(), call, len(TRACED)) == TRACED
    assert headers_of(Headers(), call, len(TRACED) - 1) == b""
    assert headers_of(own, call, 4_096) == own.SerializeToString()
