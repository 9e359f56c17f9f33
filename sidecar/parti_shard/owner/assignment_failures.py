"""Track the partitions that the attached worker failed to start, and its errors.

A partition that fails repeatedly is reported in every renewal, so that the leader moves it. Only
this member remembers that, so the report continues until the worker starts a reported partition,
another process attaches, or `failure_retention_ms` passes.
"""

import msgspec

from parti_shard.ids import PartitionId
from parti_shard.limits import RouterLimits

REPORTED_MAX = 4_096  # The most failed partitions that one lease renewal reports to the leader.
ERROR_CHARACTERS_MAX = 1_000


class AssignmentFailure(msgspec.Struct, frozen=True):
    """A partition's count of consecutive failures to start, and the last error."""

    failures: int
    error: str
    until_ms: int  # when the record is dropped


class AssignmentFailures:
    """Counts the attached worker's failed starts per partition."""

    def __init__(self, limits: RouterLimits) -> None:
        self._limits = limits
        # Ordered by the time of the last failure.
        self._known: dict[PartitionId, AssignmentFailure] = {}

    def not_taken(self, partition: PartitionId, error: str, now_ms: int) -> bool:
        """Record that the worker released a partition unstarted; return if that is reported."""
        before = self._known.pop(partition, None)
        failures = 1 if before is None else before.failures + 1
        until_ms = now_ms + self._limits.failure_retention_ms
        self._known[partition] = AssignmentFailure(failures, error[:ERROR_CHARACTERS_MAX], until_ms)
        return failures >= self._limits.failures_before_moving

    def taken(self, partition: PartitionId) -> None:
        """Clear the partition's failures: the worker has started it.

        If the partition was reported, clear the worker's other refusals too. Their cause, such as
        a database that was down, has probably ended, and those that moved away get no new attempt.
        """
        failure = self._known.pop(partition, None)
        if failure is not None and failure.failures >= self._limits.failures_before_moving:
            self.clear()

    def clear(self) -> None:
        """Forget all failures, as for a new worker."""
        self._known.clear()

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
