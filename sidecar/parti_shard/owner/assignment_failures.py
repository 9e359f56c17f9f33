"""Partitions that the attached application could not take, and what it said.

One that fails again and again is told to the leader, with every renewal, so that another member
gets it. It stays told until the application takes it, another process attaches, or much time has
passed: nobody else remembers it.

An application may also die of loading a partition. If it is restarted within its grace each time,
the member never lacks a worker. So these failures are counted across processes. That includes a
process that ends before it has failed often enough: an HTTP server's death fails its request first.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from parti_shard.ids import PartitionId
from parti_shard.limits import RouterLimits

TOLD_MAX = 4_096  # of one member, in each of its renewals
ERROR_CHARACTERS_MAX = 1_000
LOST_WHILE_LOADING = "the worker ended or froze while it loaded the partition"


class AssignmentFailure(msgspec.Struct, frozen=True):
    """How often in a row a partition was not taken, and why the last time."""

    failures: int
    error: str
    until_ms: int  # then it is forgotten


class AssignmentFailures:
    """See the module's docstring."""

    def __init__(self, limits: RouterLimits) -> None:
        self._limits = limits
        self._known: dict[
            PartitionId, AssignmentFailure
        ] = {}  # the one that failed last comes last
        self._deaths: dict[PartitionId, int] = {}  # workers in a row that were lost loading it
        self._failures: dict[PartitionId, int] = {}  # in a row, of the newest worker alone

    def not_taken(self, partition: PartitionId, error: str, now_ms: int) -> None:
        """The application gave it back without starting it."""
        self._failures[partition] = self._failures.get(partition, 0) + 1
        before = self._known.pop(partition, None)
        failures = 1 if before is None else before.failures + 1
        until_ms = now_ms + self._limits.failure_retention_ms
        self._known[partition] = AssignmentFailure(failures, error[:ERROR_CHARACTERS_MAX], until_ms)

    def taken(self, partition: PartitionId) -> None:
        """It serves this partition."""
        self._known.pop(partition, None)
        self._deaths.pop(partition, None)
        self._failures.pop(partition, None)

    def worker_lost(self, loading: Iterable[PartitionId]) -> None:
        """The application is gone, and had not started these. All other counts end."""
        enough = self._limits.failures_before_moving
        lost = [*loading, *(each for each, count in self._failures.items() if count < enough)]
        self._deaths = {partition: self._deaths.get(partition, 0) + 1 for partition in lost}

    def worker_attached(self, now_ms: int, *, restarted: bool) -> None:
        """Another process may be able to take all, unless it is one more of a crash loop."""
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
        """Let go of what is long ago: it may be tried here again."""
        while self._known:
            partition, trouble = next(iter(self._known.items()))
            if now_ms < trouble.until_ms:
                return
            del self._known[partition]

    def lasting(self) -> dict[PartitionId, AssignmentFailure]:
        """What the leader has to know, the newest first."""
        enough = self._limits.failures_before_moving
        found: dict[PartitionId, AssignmentFailure] = {}
        for partition, trouble in reversed(self._known.items()):
            if trouble.failures >= enough:
                found[partition] = trouble
                if len(found) == TOLD_MAX:
                    break
        return found
