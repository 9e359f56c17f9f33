"""Helpers for writing the rows of the metrics catalog."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from parti_shard.errors import Reason
from parti_sidecar.metrics.exposition import (
    MemberReading,
    MetricDefinition,
    MetricKind,
    Readings,
    Sample,
    Sources,
    Value,
)

Read = Callable[[Readings], Iterable[Sample]]

FAILURES = tuple(reason for reason in Reason if reason is not Reason.OK)

REASONS = tuple(reason.name.lower() for reason in FAILURES)


def of_member(read: Callable[[MemberReading], Value]) -> Read:
    """Return a reader of one sample from the member; it yields none before there is a member."""
    return lambda readings: [] if readings.member is None else [((), read(readings.member))]


def of_member_by(read: Callable[[MemberReading], Iterable[Sample]]) -> Read:
    return lambda readings: [] if readings.member is None else read(readings.member)


def of_process(read: Callable[[Sources], Value]) -> Read:
    return lambda readings: [((), read(readings.sources))]


def of_process_by(read: Callable[[Sources], Iterable[Sample]]) -> Read:
    return lambda readings: read(readings.sources)


def by_reason(counts: Mapping[Reason, int]) -> list[Sample]:
    return from_zero(REASONS, {reason.name.lower(): n for reason, n in counts.items()})


def from_zero(known: Iterable[str], counts: Mapping[str, int]) -> list[Sample]:
    return by_name({**dict.fromkeys(known, 0), **counts})


def by_name(counts: Mapping[str, int]) -> list[Sample]:
    return [((name,), count) for name, count in counts.items()]


def by_pair(counts: Mapping[tuple[str, str], int]) -> list[Sample]:
    return [(pair, count) for pair, count in counts.items()]


def counter(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.COUNTER, help_text, read, labels)


def gauge(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.GAUGE, help_text, read, labels)


def histogram(name: str, help_text: str, read: Read, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, MetricKind.HISTOGRAM, help_text, read, labels)
