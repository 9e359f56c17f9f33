"""Create spans for messages whose `traceparent` is marked as sampled.

The tracer observes the router, which all messages pass through. Each span writes its id into the
forwarded header, so a member that does not trace leaves no gap. Every span ends: with the message's
outcome, when its stream closes, or some time after the message's deadline.
"""

import asyncio
import random
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from parti_common.formats import trace_context
from parti_proto import app_pb2
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.messages.batches import ForwardBatch, SendBatch
from parti_shard.messages.outboxes import CLIENT, INBOUND, WORKER
from parti_shard.origin.lanes import Outgoing
from parti_sidecar.metrics.meters import SpanCounts
from parti_sidecar.tracing.otlp import KIND_CLIENT, KIND_SERVER, Span

OPEN_MAX: Final = 16_384
OVERDUE_MS: Final = 30_000  # wait past the deadline, to record a slow handler's true duration
SWEEP_S: Final = 5.0
TEXT_MAX: Final = 512  # limit for an error message and for `tracestate`, in characters

_STAGES: Final = {
    CLIENT: ("parti.send", KIND_CLIENT),
    INBOUND: ("parti.receive", KIND_SERVER),
    WORKER: ("parti.deliver", KIND_CLIENT),
}
# After the header's name: a length byte, 54 characters, and an odd flags digit (sampled).
_MAY_BE_SAMPLED: Final = re.compile(
    trace_context.SERIALIZED_NAME + rb".{55}[13579bdf]", re.DOTALL
).search
_GONE: Final = Failure(Reason.CONNECTION_LOST, Executed.UNKNOWN, "the sender stopped waiting")
_LOST: Final = Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "the worker disconnected")
_OVERDUE: Final = Failure(
    Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, "the message was never answered"
)


@dataclass(slots=True)
class _Open:
    span: Span
    headers: bytes  # the message's headers with this span as the parent
    began_ns: int  # monotonic, so a wall clock adjustment cannot change the duration
    deadline_ms: int
    # The traced message; set only in the sidecar that accepted it from the client.
    message: Outgoing | None = None


class Tracer:
    """A router `Observer` that creates spans and passes each completed one to `finished`."""

    def __init__(
        self, finished: Callable[[Span], None], counts: SpanCounts, now_ms: Callable[[], int]
    ) -> None:
        self._finished = finished
        self._counts = counts
        self._now_ms = now_ms
        self._open: dict[tuple[str, int], dict[int, _Open]] = {}
        self._open_count = 0

    def entered(self, stream: int, batch: SendBatch, in_flight: Mapping[int, Outgoing]) -> None:
        for position, headers in _candidates(batch.headers):
            opened = self._begin(CLIENT, stream, batch.ids[position], headers)
            message = in_flight.get(batch.ids[position])
            if opened is not None and message is not None:
                message.headers = opened.headers
                opened.message, opened.deadline_ms = message, message.deadline_ms

    def passing(self, kind: str, stream: int, batch: ForwardBatch) -> None:
        for position, headers in _candidates(batch.headers):
            opened = self._begin(kind, stream, _at(batch.ids, position), headers)
            if opened is not None:
                batch.headers[position] = opened.headers
                opened.deadline_ms += _at(batch.timeouts_ms, position)
                opened.span.attributes["parti.partition"] = _at(batch.partitions, position)
                opened.span.attributes["parti.epoch"] = _at(batch.epochs, position)

    def answered(
        self, kind: str, stream: int, ids: Sequence[int], failures: Mapping[int, Failure]
    ) -> None:
        spans = self._open.get((kind, stream))
        if spans:
            failed = {ids[at]: failure for at, failure in failures.items() if at < len(ids)}
            for item_id in spans.keys() & ids:
                self._end(spans.pop(item_id), failed.get(item_id))

    def abandoned(self, stream: int, client_id: int) -> None:
        self.answered(CLIENT, stream, (client_id,), {0: _GONE})

    def closed(self, kind: str, stream: int) -> None:
        for opened in self._open.pop((kind, stream), {}).values():
            self._end(opened, _LOST if kind == WORKER else _GONE)

    async def run(self) -> None:
        """End overdue spans periodically, until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_S)
            self.sweep()

    def sweep(self) -> None:
        """End the spans of messages that are long overdue, such as those of a lost epoch."""
        before_ms = self._now_ms() - OVERDUE_MS
        for spans in self._open.values():
            for item_id in [each for each in spans if spans[each].deadline_ms < before_ms]:
                self._end(spans.pop(item_id), _OVERDUE)
        self._open = {place: spans for place, spans in self._open.items() if spans}

    def _begin(self, kind: str, stream: int, item_id: int, headers: bytes) -> _Open | None:
        spans = self._open.setdefault((kind, stream), {})
        if self._open_count >= OPEN_MAX or item_id in spans:
            self._counts.dropped += 1
            return None
        child = _child(kind, headers)
        if child is None:
            return None
        self._open_count += 1
        spans[item_id] = _Open(*child, time.monotonic_ns(), self._now_ms())
        return spans[item_id]

    def _end(self, opened: _Open, failure: Failure | None) -> None:
        self._open_count -= 1
        span, message = opened.span, opened.message
        span.end_unix_ns = span.start_unix_ns + time.monotonic_ns() - opened.began_ns
        if message is not None:
            # A positive `parked_ms` means that the message was still waiting for an owner.
            until_ms = self._now_ms() if message.parked_ms > 0 else 0
            span.attributes["parti.partition"] = message.partition
            span.attributes["parti.parked_ms"] = until_ms - message.parked_ms
        if failure is not None:
            span.error = failure.message[:TEXT_MAX] or failure.reason.name
            span.attributes["error.type"] = failure.reason.name
            span.attributes["parti.executed"] = failure.executed.name.lower()
        self._finished(span)


def _candidates(headers: Mapping[int, bytes]) -> list[tuple[int, bytes]]:
    """Return the headers that may be sampled, by position. One search rules out most frames."""
    if not _MAY_BE_SAMPLED(b"".join(headers.values())):
        return []
    return [(position, each) for position, each in headers.items() if _MAY_BE_SAMPLED(each)]


def _child(kind: str, serialized: bytes) -> tuple[Span, bytes] | None:
    """Return a child span and the updated headers, or None if the trace is not sampled."""
    try:
        headers = app_pb2.Headers.FromString(serialized)
    except DecodeError:
        return None  # Do not trace a message with malformed headers; the worker will refuse it.
    values = headers.values
    names = {name.lower(): name for name in values}
    name = names.get(trace_context.TRACEPARENT)
    parent = trace_context.read_parent(values[name]) if name else None
    if name is None or parent is None or not parent.sampled:
        return None
    span_id = f"{random.getrandbits(64) or 1:016x}"
    values[name] = trace_context.with_span(values[name], span_id)
    state = values[names[trace_context.TRACESTATE]] if trace_context.TRACESTATE in names else ""
    state = state if len(state) <= TEXT_MAX else ""
    span = Span(*_STAGES[kind], parent, span_id, state, {}, time.time_ns())
    return span, headers.SerializeToString()


def _at(values: Sequence[int], position: int) -> int:
    """Return `values[position]`, or 0 if the frame's array is empty or too short."""
    return values[position] if position < len(values) else 0
