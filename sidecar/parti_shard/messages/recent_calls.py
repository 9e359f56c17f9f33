"""Counts the calls that this member's application has answered lately, and those that failed.

The operator compares the counts of new and old pods to hold a bad release. A release that is held
may be rolled back, so a failure counts only if the handler itself has caused it. In particular,
calls between pods are refused or time out while a release raises the version of an entity. Such
calls count as inconclusive, because they must not end a hold either.

The window ends at the last answer and not at the present, so that a pod with little traffic does
not look healthy between two failures. Only hashes of keys are kept.
"""

import re
from collections import deque
from collections.abc import Iterable
from typing import Final

from xxhash import xxh3_64_intdigest

from parti_shard.errors import Failure, Reason
from parti_shard.messages.arrival import Arrival

WINDOW_S: Final = 30
FAILING_KEYS_MAX: Final = 1_024

# How errors appear in the text of a failure that lacks `indirect`, as from a hand-written worker
# or an HTTP worker. The text of Go's standard library marks a timeout.
_INDIRECT: Final = re.compile(
    r"\(executed: \w+\)|\bPartiError: |\bTimeoutError: |context deadline exceeded| has timed out$"
)


class _Second:
    """The counts of one second."""

    def __init__(self, at_s: int) -> None:
        self.at_s = at_s
        self.calls = 0
        self.failed = 0
        self.inconclusive = 0


class RecentCalls:
    """A sliding window of counts. Successful calls are added by the batch."""

    def __init__(self) -> None:
        self._newest = _Second(0)
        self._seconds: deque[_Second] = deque([self._newest], maxlen=WINDOW_S)
        self._failed_at_s: dict[int, int] = {}  # each key's last failure, by hash, oldest first

    def add_answers(self, count: int, now_ms: int) -> None:
        """Count answered calls, whether they have failed or not."""
        if count and now_ms // 1000 > self._newest.at_s:
            self._newest = _Second(now_ms // 1000)
            self._seconds.append(self._newest)
        self._newest.calls += count

    def add_failures(self, count: int, key_hashes: Iterable[int]) -> None:
        """Count failures among the answers that were added last."""
        self._newest.failed += count
        failed_at_s = self._failed_at_s
        for key_hash in key_hashes:
            failed_at_s.pop(key_hash, None)
            failed_at_s[key_hash] = self._newest.at_s
            if len(failed_at_s) > FAILING_KEYS_MAX:
                del failed_at_s[next(iter(failed_at_s))]

    def add_inconclusive(self, count: int) -> None:
        """Count answers among the last ones that show neither a working nor a failing handler."""
        self._newest.inconclusive += count

    def add_failed_message(self, item: Arrival, failure: Failure, now_ms: int) -> None:
        """Count a message's failure if its handler caused it. A partition stands in for no key."""
        # An HTTP worker in Go closes the connection when its handler panics.
        has_run = failure.reason is Reason.HANDLER_FAILED or failure.worker_died
        is_cancelled = item.stream is None or (item.flow is not None and item.flow.cancelled)
        is_awaited = not is_cancelled and item.deadline_ms > now_ms
        if has_run and is_awaited and not (failure.indirect or _INDIRECT.search(failure.message)):
            self.add_failures(1, [xxh3_64_intdigest(item.key) if item.key else item.partition])
        elif failure.reason is not Reason.CANCELLED:  # readers end healthy streams that way
            self.add_inconclusive(1)

    def mostly_succeeded(self, since_ms: int) -> bool:
        """Return whether most calls that were answered in or after that second have succeeded."""
        seconds = [each for each in self._seconds if each.at_s >= since_ms // 1000]
        others = sum(each.failed + each.inconclusive for each in seconds)
        return sum(each.calls for each in seconds) > 2 * others

    def in_last(self, seconds: int, now_ms: int) -> tuple[int, int, int]:
        """Return the calls of the last whole seconds: all, the failed and the inconclusive ones."""
        now_s = now_ms // 1000
        found = [each for each in self._seconds if now_s - seconds <= each.at_s < now_s]
        failed = sum(each.failed for each in found)
        return sum(each.calls for each in found), failed, sum(each.inconclusive for each in found)

    def inconclusive(self) -> int:
        """Return the number of inconclusive calls in the window."""
        after_s = self._newest.at_s - WINDOW_S
        return sum(each.inconclusive for each in self._seconds if each.at_s > after_s)

    def totals(self) -> tuple[int, int, int]:
        """Return the numbers of calls, of failed calls and of failing keys in the window."""
        after_s = self._newest.at_s - WINDOW_S
        seconds = [each for each in self._seconds if each.at_s > after_s]
        keys = sum(1 for at_s in self._failed_at_s.values() if at_s > after_s)
        return sum(each.calls for each in seconds), sum(each.failed for each in seconds), keys
