"""Metrics of feeds. All are gauges, because a partition's counts move with it to other members."""

from __future__ import annotations

from collections.abc import Callable

from parti_common.formats.checkpoints import Checkpoint
from parti_sidecar.metrics.catalog.rows import gauge, of_member_by
from parti_sidecar.metrics.exposition import MemberReading, MetricDefinition, Sample


def _summed(name: str, text: str, read: Callable[[Checkpoint], int | None]) -> MetricDefinition:
    def samples(member: MemberReading) -> list[Sample]:
        return [
            ((feed,), sum(known))
            for feed, checkpoints in member.feeds.items()
            if (known := [n for n in map(read, checkpoints) if n is not None])
        ]

    return gauge(name, text, of_member_by(samples), "feed")


FEEDS = (
    _summed(
        "parti_feed_lag_records",
        "Records that wait for this member's partitions, as far as known; sum over members.",
        lambda checkpoint: checkpoint.lag,
    ),
    _summed(
        "parti_feed_stalled_partitions",
        "Partitions of this member in which reading or a record fails; see `parti feeds list`.",
        lambda checkpoint: bool(checkpoint.error),
    ),
    _summed(
        "parti_feed_dead_letters",
        "Dead letters ever stored by the partitions that this member now owns; sum over members.",
        lambda checkpoint: checkpoint.dead_letters,
    ),
    _summed(
        "parti_feed_gaps",
        "How often the broker had deleted records ahead of this member's partitions; sum over "
        "members.",
        lambda checkpoint: checkpoint.gaps,
    ),
)
