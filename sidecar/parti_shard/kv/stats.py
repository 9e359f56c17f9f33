"""Counters of the store requests that this member accepted.

A batch is counted at once when its outcome is known, which keeps the cost per operation low. Only
the accepting member counts a request, so the sum over all members is the cluster's total.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from parti_kv.commands import Op
from parti_kv.values import Status
from parti_shard.errors import Executed, Failure, Reason


class Kind(IntEnum):
    """The kind of a request. Writes use the value of their `Op`."""

    PUT = Op.PUT
    DELETE = Op.DELETE
    TXN = Op.TXN
    ACQUIRE = Op.ACQUIRE
    RELEASE = Op.RELEASE
    OPEN_SESSION = 16
    CLOSE_SESSION = 17
    KEEP_ALIVE = 18
    READ = 19
    STALE_READ = 20


@dataclass(slots=True)
class KvStats:
    """Counters of this member's key-value requests since the process started."""

    repeated: int = 0  # batches proposed again because no answer came
    handed_over: int = 0  # batches forwarded to a remote leader
    # The number of answered operations, by operation kind and status.
    answered: Counter[tuple[int, int]] = field(default_factory=Counter)
    failed: Counter[tuple[int, Reason, Executed]] = field(default_factory=Counter)

    def answer(self, kinds: Sequence[int], statuses: Sequence[int]) -> None:
        """Count the operations of a batch by kind and status."""
        self.answered.update(zip(kinds, statuses, strict=True))

    def succeed(self, kind: Kind, count: int) -> None:
        """Count successful requests of one kind."""
        self.answered[kind, Status.OK] += count

    def fail(self, kinds: Sequence[int], failure: Failure) -> None:
        """Count all operations of a batch as failed."""
        for kind, count in Counter(kinds).items():
            self.failed[kind, failure.reason, failure.executed] += count

    def by_outcome(self) -> Counter[tuple[str, str]]:
        """Return counts by kind and outcome: the status name, `refused` or `unknown`."""
        counts: Counter[tuple[str, str]] = Counter()
        for (kind, status), count in self.answered.items():
            outcome = "refused" if Status(status).refused else Status(status).name.lower()
            counts[Kind(kind).name.lower(), outcome] += count
        for (kind, _, executed), count in self.failed.items():
            outcome = "refused" if executed is Executed.NO else "unknown"
            counts[Kind(kind).name.lower(), outcome] += count
        return counts

    def refused_by_reason(self) -> Counter[str]:
        """Return the counts of requests that certainly changed nothing, by reason."""
        counts: Counter[str] = Counter()
        for (_, status), count in self.answered.items():
            if Status(status).refused:
                counts[Status(status).name.lower()] += count
        for (_, reason, executed), count in self.failed.items():
            if executed is Executed.NO:
                counts[reason.name.lower()] += count
        return counts
