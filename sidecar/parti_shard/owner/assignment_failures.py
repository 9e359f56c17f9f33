"""Track the partitions that the attached worker failed to start, and its errors.

A partition that fails repeatedly is reported in every renewal, so that the leader moves it. Only
this member remembers that, so the report continues until the worker starts a reported partition,
another process attaches, or `failure_retention_ms` passes.

An application may also crash while loading a partition. If it always restarts within the grace
period, the member never lacks a worker, so these failures are counted across processes. That
includes a process that exits before reaching the failure threshold: when an HTTP worker dies, its
request fails first.
"""

from collections.abc import Iterable

import msgspec

from parti_shard.ids import PartitionId
from parti_shard.limits import RouterLimits

REPORTED_MAX = 4_096  # The most failed partitions that one lease renewal reports to the leader.
ERROR_CHARACTERS_MAX = 1_000
LOST_WHILE_LOADING = "the worker exited or froze while it loaded the partition"


class AssignmentFailure(msgspec.Struct, frozen=True):
    """A partition's count of consecutive failures to start, and the last error."""

    failures: int
    error: str
    until_ms: int  # when the record is dropped


class AssignmentFailures:
    """Counts failed starts per partition, including workers that crash while loading it."""

    def __init__(self, limits: RouterLimits) -> None:
        self._limits = limits
        self._known: dict[
            PartitionId, AssignmentFailure
        ] = {}  # ordered by the time of the last failure
        # For each partition, how many workers in a row were lost while loading it.
        self._deaths: dict[PartitionId, int] = {}
        # For each partition, how often in a row the newest worker failed to start it.
        self._failures: dict[PartitionId, int] = {}

    def not_taken(self, partition: PartitionId, error: str, now_ms: int) -> None:
        """Record that the worker released the partition without starting it."""
        self._failures[partition] = self._failures.get(partition, 0) + 1
        before = self._known.pop(partition, None)
        failures = 1 if before is None else before.failures + 1
        until_ms = now_ms + self._limits.failure_retention_ms
        self._known[partition] = AssignmentFailure(failures, error[:ERROR_CHARACTERS_MAX], until_ms)

    def taken(self, partition: PartitionId) -> None:
        """Clear the partition's failures: the worker has started it.

        If the partition was reported, clear the worker's other refusals too. Their cause, such as
        a database that was down, has probably ended, and those that moved away get no new attempt.
        """
        failure = self._known.pop(partition, None)
        if failure is not None and failure.failures >= self._limits.failures_before_moving:
            known = self._known.items()
            self._known = {each: kept for each, kept in known if kept.error == LOST_WHILE_LOADING}
        self._deaths.pop(partition, None)
        self._failures.pop(partition, None)

    def worker_lost(self, loading: Iterable[PartitionId]) -> None:
        """Count a crash for each partition that was loading or just failed; reset the others."""
        enough = self._limits.failures_before_moving
        lost = [*loading, *(each for each, count in self._failures.items() if count < enough)]
        self._deaths = {partition: self._deaths.get(partition, 0) + 1 for partition in lost}

    def worker_attached(self, now_ms: int, *, restarted: bool) -> None:
        """Reset the failures for a new worker, except for partitions that cause a crash loop."""
        if not restarted:
            self._deaths.clear()
        self._failures.clear()
        until_ms = now_ms + self._limits.failure_retention_ms
        self._known = {
            partition: AssignmentFailure(deaths, LOST_WHILE_LOADING, until_ms)
            for partition, deaths in self._deaths.items()
            if deaths >= self._limits.failures_before_moving
        }

    def forget(self, now_ms: int) -> None:
        """Drop expired records, so that those partitions may be tried here again."""
        while self._known:
            partition, failure = next(iter(self._known.items()))
            if now_ms < failure.until_ms:
                return
            del self._known[partition]

    def error_of(self, partition: PartitionId) -> str:
        """Return why the worker last failed to start the partition, or "" if it did not."""
        failure = self._known.get(partition)
        return "" if failure is None else failure.error or "see its log"

    def lasting(self) -> dict[PartitionId, AssignmentFailure]:
        """Return the partitions that reached the failure threshold, newest first."""
        enough = self._limits.failures_before_moving
        found: dict[PartitionId, AssignmentFailure] = {}
        for partition, failure in reversed(self._known.items()):
            if failure.failures >= enough:
                found[partition] = failure
                if len(found) == REPORTED_MAX:
                    break
        return found
