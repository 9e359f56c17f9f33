"""Measure how long this member's disk has been stalled, and how long the cluster needs to commit.

The storage reports the duration of a sync only when it ends, so it cannot report one that hangs.
"""

from parti_shard.member.effects import Event

REPORTED_FROM_MS = 2_000  # a stall of this length is logged, and listed as a problem
# A longer time between two ticks means that the process was paused, which is not the disk's fault.
TICK_GAP_MS_MAX = 500


class DiskWatch:
    """Counts the time for which the disk has finished no write, although one is pending."""

    def __init__(self) -> None:
        self.stalled_ms = 0
        self._counted_until_ms: int | None = None

    @property
    def is_stalled(self) -> bool:
        """Whether the stall has lasted long enough to be reported."""
        return self.stalled_ms >= REPORTED_FROM_MS

    def tick(self, now_ms: int, *, is_writing: bool) -> list[Event]:
        """Let time pass, and return a warning once for each stall."""
        if not is_writing:
            return []
        was_stalled = self.is_stalled
        if self._counted_until_ms is not None:
            self.stalled_ms += min(now_ms - self._counted_until_ms, TICK_GAP_MS_MAX)
        self._counted_until_ms = now_ms
        if was_stalled or not self.is_stalled:
            return []
        return [Event("disk is stalled", {"stalled_ms": self.stalled_ms}, is_warning=True)]

    def written(self) -> list[Event]:
        """Note that a write has finished, and return an event if that ends a reported stall."""
        was_stalled, stalled_ms = self.is_stalled, self.stalled_ms
        self.stalled_ms, self._counted_until_ms = 0, None
        return [Event("disk writes again", {"stalled_ms": stalled_ms})] if was_stalled else []


class CommitTimer:
    """Times one entry at a time from its arrival to its commit, which needs most disks."""

    def __init__(self) -> None:
        self.latest_ms = 0
        self._last_index = 0  # at the previous tick
        self._index = 0
        self._arrived_ms: int | None = None  # None once the entry at `_index` is committed

    def tick(self, now_ms: int, last_index: int, commit_index: int) -> None:
        """Begin or end a measurement."""
        if self._arrived_ms is None and last_index > self._last_index:
            self._index, self._arrived_ms = last_index, now_ms
        self._last_index = last_index
        if self._arrived_ms is not None and commit_index >= self._index:
            self.latest_ms, self._arrived_ms = now_ms - self._arrived_ms, None
