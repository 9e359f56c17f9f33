"""The load of this member's partitions: for the leader's placement, and as a rate for autoscalers.

The owner counts messages itself. The worker reports handler time and charges, whatever the policy,
and the policy's `load_by` selects one of the three.
"""

from collections import defaultdict, deque
from typing import Final

from parti_shard.errors import MalformedFrameError
from parti_shard.ids import PartitionId
from parti_shard.messages.batches import WorkerLoad
from parti_shard.messages.context import Core
from parti_shard.owner.intake import Intake
from parti_shard.state_machine.policy import LoadBy

AMOUNT_MAX: Final = 1e15  # per partition and report; keeps a renewal's counts within 64 bits
_SAMPLE_EVERY_MS: Final = 1_000
RATE_WINDOW_MS: Final = 15_000


class ReportedLoad:
    """Accumulates load per partition until it is taken, and in total for the rate."""

    def __init__(self, core: Core, intake: Intake) -> None:
        self._core = core
        self._intake = intake
        self._unsent: dict[PartitionId, float] = {}  # milliseconds or charges, as the policy asks
        self._messages = 0  # only those that the worker reports
        # Each partition's load since the start. Messages are added when they are taken.
        self._totals: dict[LoadBy, defaultdict[int, float]] = {
            each: defaultdict(float) for each in LoadBy
        }
        self._seconds = 0.0
        self._charges = 0.0
        # (time, totals of messages, seconds and charges), oldest first.
        self._samples: deque[tuple[int, dict[LoadBy, float]]] = deque()

    def add(self, report: WorkerLoad) -> None:
        """Add a worker's report. Raises MalformedFrameError if it is invalid."""
        _check(report)
        self._seconds += sum(report.seconds)
        self._charges += sum(report.charges)
        for index, count in zip(report.partitions, report.messages, strict=False):
            if index in self._intake.holdings:
                self._intake.holdings[PartitionId(index)].load += count
                self._messages += count
        policy, holdings = self._core.table.policy, self._intake.holdings
        measures = ((LoadBy.TIME, report.seconds, 1_000), (LoadBy.CHARGES, report.charges, 1))
        for load_by, amounts, scale in measures:
            totals, wanted = self._totals[load_by], policy.load_aware and policy.load_by is load_by
            for number, amount in zip(report.partitions, amounts, strict=False):
                if not amount or number not in holdings:
                    continue
                totals[number] += amount
                if wanted:
                    unsent = self._unsent.get(PartitionId(number), 0.0) + scale * amount
                    self._unsent[PartitionId(number)] = min(unsent, AMOUNT_MAX)

    def totals(self) -> tuple[LoadBy, dict[int, float]]:
        """Return the policy's measure, and each partition's load by it since the start."""
        load_by = self._core.table.policy.load_by
        totals = dict(self._totals[load_by])
        if load_by is LoadBy.MESSAGES:
            for partition, holding in self._intake.holdings.items():
                if holding.load:
                    totals[partition] = totals.get(partition, 0.0) + holding.load
        return load_by, totals

    def take(self) -> dict[PartitionId, int]:
        """Return the load per partition since the last call, and keep the fractions.

        No value is 0, because in a renewal that marks a partition that the worker cannot start.
        """
        messages = {}
        for holding in self._intake.holdings.values():
            if holding.load:
                self._totals[LoadBy.MESSAGES][holding.partition] += holding.load
                messages[holding.partition], holding.load = holding.load, 0
        if self._core.table.policy.load_by is LoadBy.MESSAGES:
            self._unsent.clear()
            return messages
        whole = {partition: int(each) for partition, each in self._unsent.items() if each >= 1}
        for partition, amount in whole.items():
            self._unsent[partition] -= amount
        return whole

    def tick(self, now_ms: int) -> None:
        samples = self._samples
        if samples and now_ms - samples[-1][0] < _SAMPLE_EVERY_MS:
            return
        totals = {
            LoadBy.MESSAGES: float(self._core.stats.admitted + self._messages),
            LoadBy.TIME: self._seconds,
            LoadBy.CHARGES: self._charges,
        }
        samples.append((now_ms, totals))
        while len(samples) > 2 and now_ms - samples[1][0] >= RATE_WINDOW_MS:
            samples.popleft()

    def per_second(self) -> float:
        """Return this member's load per second, averaged over the last RATE_WINDOW_MS."""
        if len(self._samples) < 2:
            return 0.0
        (begun_ms, before), (ended_ms, after) = self._samples[0], self._samples[-1]
        load_by = self._core.table.policy.load_by
        return 1_000 * (after[load_by] - before[load_by]) / (ended_ms - begun_ms)


def _check(report: WorkerLoad) -> None:
    count = len(report.partitions)
    for name, amounts in (("seconds", report.seconds), ("charges", report.charges)):
        if amounts and len(amounts) != count:
            raise MalformedFrameError(f"load.{name} has {len(amounts)} values, not {count}")
        for amount in amounts:
            if not 0 <= amount <= AMOUNT_MAX:
                raise MalformedFrameError(f"load.{name} has {amount}, must be 0..{AMOUNT_MAX:g}")
