"""Sample the key, partition and latency of the messages that applications send at this member.

The gateway process samples its own requests, and they are added to the same periods.
"""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Final, NamedTuple

from parti_common.sampling import SampleGaps
from parti_shard.errors import Failure
from parti_shard.messages.batches import ForwardBatch, SendBatch
from parti_shard.messages.outboxes import CLIENT, WORKER
from parti_shard.origin.lanes import Outgoing

if TYPE_CHECKING:  # a sidecar without a gateway does not load its modules
    from parti_gateway.control import Measured

_STEPS: Final = 8  # latency buckets per doubling, for an error of at most 4.5 %


class Sample(NamedTuple):
    """A sampled message that represents `weight` messages."""

    partition: int
    key: bytes
    weight: int


@dataclass(slots=True)
class Period:
    """The traffic of about one second. `sent`, `delivered` and `failed` are exact counts."""

    began_s: float
    length_s: float = 0.0
    sent: int = 0
    delivered: int = 0
    failed: Counter[str] = field(default_factory=Counter)
    samples: list[Sample] = field(default_factory=list)
    latency_us: Counter[int] = field(default_factory=Counter)


class Sampler:
    """A router `Observer` that samples messages. It tracks only messages that are in flight."""

    def __init__(self, clock_s: Callable[[], float], random: Random) -> None:
        self._clock_s = clock_s
        self._gaps = SampleGaps(random)
        self._period = Period(clock_s())
        self._skip = 0  # the number of messages to skip before the next sample
        # The start time and weight of each sampled message in progress, by stream.
        self._timed: dict[int, dict[int, tuple[float, int]]] = {}

    def roll(self) -> Period:
        """Return the finished period and start the next, adapting the sample weight to the rate."""
        ended, self._period = self._period, Period(self._clock_s())
        ended.length_s = self._period.began_s - ended.began_s
        self._skip = self._gaps.begin_second(ended.sent)
        return ended

    def add_requests(self, measured: Measured) -> None:
        """Add the gateway's traffic to the current period."""
        period = self._period
        period.sent += measured.sent
        period.delivered += measured.delivered
        period.failed.update(measured.failed)
        period.samples += map(Sample._make, measured.samples)
        for seconds, weight in measured.latencies:
            period.latency_us[_rounded_us(seconds)] += weight

    def entered(self, stream: int, batch: SendBatch, in_flight: Mapping[int, Outgoing]) -> None:
        count, position = len(batch.ids), self._skip
        self._period.sent += count
        while position < count:
            message = in_flight.get(batch.ids[position])
            if message is not None:
                self._take(stream, message)
            position += 1 + self._gaps.after_sample()
        self._skip = position - count

    def passing(self, kind: str, stream: int, batch: ForwardBatch) -> None:  # noqa: ARG002 - Observer
        if kind == WORKER:
            self._period.delivered += len(batch.ids)

    def answered(
        self, kind: str, stream: int, ids: Sequence[int], failures: Mapping[int, Failure]
    ) -> None:
        if kind != CLIENT:
            return
        for failure in failures.values():
            if not failure.routine:
                self._period.failed[failure.reason.name] += 1
        timed = self._timed.get(stream)
        if timed:
            for client_id in timed.keys() & ids:
                began_s, weight = timed.pop(client_id)
                self._period.latency_us[_rounded_us(self._clock_s() - began_s)] += weight

    def abandoned(self, stream: int, client_id: int) -> None:
        self._timed.get(stream, {}).pop(client_id, None)

    def closed(self, kind: str, stream: int) -> None:
        if kind == CLIENT:
            self._timed.pop(stream, None)

    def _take(self, stream: int, message: Outgoing) -> None:
        weight = self._gaps.weight
        self._period.samples.append(Sample(message.partition, message.key, weight))
        self._timed.setdefault(stream, {})[message.client_id] = (self._clock_s(), weight)


def _rounded_us(seconds: float) -> int:
    steps = round(math.log2(max(1.0, seconds * 1e6)) * _STEPS)
    return round(math.exp2(steps / _STEPS))
