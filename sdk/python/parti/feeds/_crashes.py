"""Detect a record that kills the process of its handler, such as by a segfault or an OOM kill.

No code runs after such a failure, so attempts are counted beforehand. When the previous owner made
no final commit, the new owner runs its first records one at a time and commits each record's
position as the `suspect` before it starts. The count of a record that keeps crashing workers
therefore grows, and the feed backs off or stores the record as a dead letter.
"""

from msgspec.structs import replace

from parti.feeds import _limits as limits
from parti_common.formats.checkpoints import Checkpoint


class WorkerCrashedError(Exception):
    """The error of a dead letter whose handler never returned, because the process exited."""


class CrashGuard:
    """The crash counters of one partition of a feed. It does no I/O."""

    def __init__(self, first: Checkpoint) -> None:
        self._crashes = first.crashes
        self._suspect = first.suspect
        self._suspect_runs = first.suspect_runs
        # Whether the suspected record's run count includes a run that this owner started.
        self._running = False
        self._active = True
        self._healthy_polls = 0
        self._isolated_left = 0
        if first.crashes:
            # A single crash is usually a lost node, so only a few records run one at a time. After
            # repeated crashes, many more do.
            repeated = first.crashes > 1
            self._isolated_left = limits.ISOLATED_MAX if repeated else limits.ISOLATED_AT_FIRST

    @property
    def isolating(self) -> bool:
        """Whether the next record must run alone, after its run was counted."""
        return self._isolated_left > 0

    def crashes_of(self, position: str) -> int:
        """Return how many earlier owners exited while they ran the record at `position`."""
        return self._suspect_runs if position == self._suspect else 0

    def starting(self, position: str) -> None:
        """Count a run of the record at `position`. Commit the count before the record starts."""
        self._suspect, self._suspect_runs = position, self.crashes_of(position) + 1
        self._running = True
        self._isolated_left -= 1

    def finished(self, position: str) -> None:
        """Clear the count of a record that is done or is stored as a dead letter."""
        if position == self._suspect:
            self._suspect, self._suspect_runs, self._running = "", 0, False

    def stop_isolating(self) -> None:
        """Let records run concurrently again."""
        self._isolated_left = 0

    def polled(self, *, failing: bool, advancing: bool) -> None:
        """End the isolation after a few polls without an error, and later reset the counters.

        Isolated records may run more slowly than new ones arrive, so isolation needs a time limit.
        """
        self._healthy_polls = 0 if failing else self._healthy_polls + 1
        if self._healthy_polls >= limits.ISOLATED_POLLS_MAX:
            self.stop_isolating()
        if self._healthy_polls > limits.ISOLATED_POLLS_MAX and advancing and not self._running:
            self._crashes = 0
            self.finished(self._suspect)

    def closed(self) -> None:
        """Record that this owner stopped in an orderly way, so its run was not a crash."""
        self._active = False
        self._suspect_runs -= self._running
        self._running = False

    def added_to(self, checkpoint: Checkpoint) -> Checkpoint:
        """Return `checkpoint` with the current counters."""
        return replace(
            checkpoint,
            active=self._active,
            crashes=self._crashes,
            suspect=self._suspect,
            suspect_runs=self._suspect_runs,
        )


def inherited(stored: Checkpoint, epoch: int) -> Checkpoint:
    """Return `stored` with the crash counters that the owner of `epoch` starts with."""
    if stored.wanted:
        return replace(stored, crashes=0, suspect="", suspect_runs=0)
    return replace(stored, crashes=stored.crashes + (stored.active and stored.epoch < epoch))


def backoff_s(crashes: int) -> float:
    """Return the delay before running a record that has crashed `crashes` workers."""
    return limits.CRASH_BACKOFF.step_ms(crashes - 1) / 1000
