"""Decides when a member with an unhealthy worker gives up its partitions, and when it returns.

A move helps only if the fault is local. Silence proves nothing, because members notice a common
outage at different times. So most other members must have passed their own checks from before this
member's failure until now. A member that has given up never counts as healthy, which keeps about
half of the members in service whatever their checks say.

None of this affects G1: an owner may release its epochs at any time.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from parti_shard.ids import MemberId, WorkerId
from parti_shard.messages.recent_calls import RecentCalls
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.table_state import TableState

CHECK_EVERY_MS: Final = 1_000
# Within two intervals of a common outage, every worker has reported it.
FAILOVER_MS_MIN: Final = 3 * CHECK_EVERY_MS
REPORT_AGE_MS_MAX: Final = 2_500  # an older pass says nothing about the present
QUICK_MS: Final = 500  # a member with slower checks may be about to fail them too
STRAGGLER_MS: Final = 60_000  # after a common outage, a member gets this long to recover too
BUSY_MS: Final = 12_000  # for a late health function; workers cancel it after 10 s
ASKED_MAX: Final = 16
ASK_PAUSE_MS_MAX: Final = 10_000
FIRST_WAIT_MS: Final = 10_000  # of passed checks before a return; it doubles with each failover
WAIT_MS_MAX: Final = 300_000
FORGET_AFTER_MS: Final = 600_000  # in service, after which the wait is the first one again
UNOWNED_MS: Final = 1_000  # a leader that has any member to choose is quicker than this
HANDOVER_MS: Final = 500  # running calls probably wait for what has failed


class Failure(msgspec.Struct, frozen=True):
    """A failed check: its name, such as "database", and its error."""

    check: str
    problem: str


NOT_CHECKED: Final = Failure("first check", "no result yet")


class PeerHealth(msgspec.Struct, frozen=True):
    """Another member's answer. Both times are 0 unless that member can take partitions."""

    passing_ms: int = 0  # for how long all its checks have passed
    quick_ms: int = 0  # for how long they have also been quick
    unhealthy: bool = False
    check: str = ""  # the one that makes it unhealthy


def members_to_ask(table: TableState, me: MemberId) -> list[MemberId]:
    """Return the members that could take this member's partitions, up to a limit.

    A large cluster yields the same ones each time. Random samples would sooner or later find a
    healthy majority among members that mostly fail.
    """
    others = (
        member
        for member, record in table.members.items()
        if member != me and record.session and not record.router_only
        if record.intent < Intent.DRAIN
    )
    return sorted(others, key=lambda member: (member < me, member))[:ASKED_MAX]


class HealthFailover:
    """Follows the checks of one member's worker. With a `failover_ms` of 0, it ignores them."""

    def __init__(self, failover_ms: int, calls: RecentCalls | None = None) -> None:
        self.failover_ms = failover_ms
        self.has_checks = False  # whether the attached worker reports checks
        self.failure: Failure | None = None  # of the latest check
        self.given_up_for: Failure | None = None  # set while the member takes no partitions
        self.failovers = 0
        self._calls = calls or RecentCalls()
        self._took_ms = 0  # of the latest check
        self._is_untried = False  # no check has passed since the member's start
        self._worker: WorkerId | None = None  # a replaced worker's stream may still be open
        self._since_ms = 0  # when the checks began to pass, or to fail
        self._quick_since_ms = 0
        self._reported_ms = 0
        self._wait_ms = 0
        self._returned_ms = 0
        self._ask_at_ms = 0
        self._unowned_since_ms: int | None = None

    # -- inputs

    def worker_attached(self, worker: WorkerId, now_ms: int, *, has_checks: bool) -> None:
        """Start over with a new worker, which counts as failing until a check has passed.

        A member that has just started owns nothing, so it loses nothing by waiting for that pass.
        """
        self.has_checks = has_checks and self.failover_ms > 0
        self._is_untried = self.has_checks and (self._is_untried or self._worker is None)
        self.failure = NOT_CHECKED if self.has_checks else None
        self._worker, self._since_ms = worker, now_ms
        if not self.has_checks and self.given_up_for is not None:
            self._return(now_ms)

    def worker_left(self, worker: WorkerId) -> None:
        if worker == self._worker:
            self.has_checks, self.failure = False, None

    def reported(
        self, worker: WorkerId, failure: Failure | None, took_ms: int, now_ms: int
    ) -> None:
        """Record a check that has passed, has failed, or is still running after `took_ms`."""
        if worker != self._worker or not self.has_checks:
            return
        if failure is not None:
            if self.failure is None:
                # The limit keeps one report after a pause of the worker from being enough.
                self._since_ms = now_ms - min(took_ms, CHECK_EVERY_MS)
            if self.given_up_for is not None:
                self.given_up_for = failure
        elif not self._is_passing(now_ms):
            self._since_ms = self._quick_since_ms = now_ms
        elif took_ms > QUICK_MS:
            self._quick_since_ms = now_ms
        self.failure, self._took_ms, self._reported_ms = failure, took_ms, now_ms
        self._is_untried = self._is_untried and failure is not None

    def tick(self, now_ms: int, *, unowned: bool) -> None:
        """Return to service if it is time. `unowned` is whether any partition has no owner."""
        if not unowned or self.takes_partitions:
            self._unowned_since_ms = None
        elif self._unowned_since_ms is None:
            self._unowned_since_ms = now_ms
        if self.given_up_for is not None and self.passing_ms(now_ms) >= self._wait_ms:
            self._return(now_ms)
        elif self._unowned_since_ms is not None and now_ms - self._unowned_since_ms >= UNOWNED_MS:
            self._return_early(now_ms)

    def answered(self, answers: Sequence[PeerHealth | None], now_ms: int) -> None:
        """Decide by the answers of `members_to_ask`; None stands for a member without one."""
        if not self.should_ask(now_ms):  # the checks have changed meanwhile
            return
        pause_ms = min(max((now_ms - self._since_ms) // 8, CHECK_EVERY_MS), ASK_PAUSE_MS_MAX)
        self._ask_at_ms = now_ms + pause_ms
        if self.given_up_for is None:
            if 2 * sum(self._is_healthy(each, now_ms) for each in answers) > len(answers):
                self._give_up(now_ms)
            elif self._is_untried and self._is_common(answers, now_ms):
                self._return(now_ms)  # or restarts would leave all partitions on the last member
        elif answers and all(each is not None and each.unhealthy for each in answers):
            self._return_early(now_ms)

    # -- outputs

    @property
    def takes_partitions(self) -> bool:
        return self.given_up_for is None and not self._is_untried

    @property
    def fails_since_start(self) -> bool:
        """Whether a check has failed, and none has passed since the member's start."""
        return self._is_untried and self.failure not in (None, NOT_CHECKED)

    def should_ask(self, now_ms: int) -> bool:
        """Return whether the health of the other members could now change this member's state."""
        if now_ms < self._ask_at_ms:
            return False
        if self.given_up_for is None:
            return self._has_lasted(now_ms)
        return self.passing_ms(now_ms) >= self.failover_ms

    def failing_ms(self, now_ms: int) -> int:
        return 0 if self.failure is None else now_ms - self._since_ms

    def passing_ms(self, now_ms: int) -> int:
        return now_ms - self._since_ms if self._is_passing(now_ms) else 0

    def unhealthy_check(self, now_ms: int) -> str:
        """Return the check that made the member give up or has failed for long enough, or ""."""
        lasting = self.failure if self._has_lasted(now_ms) else None
        failure = self.given_up_for or lasting
        return "" if failure is None else failure.check

    def returns_in_ms(self, now_ms: int) -> int:
        """Return for how much longer the checks of a member that has given up must pass."""
        return 0 if self.given_up_for is None else max(0, self._wait_ms - self.passing_ms(now_ms))

    def own_answer(self, now_ms: int, *, can_own: bool) -> PeerHealth:
        """Return the answer for other members. `can_own` covers all but the worker's health."""
        if can_own and self.given_up_for is None and self._is_passing(now_ms):
            return PeerHealth(now_ms - self._since_ms, now_ms - self._quick_since_ms)
        check = self.unhealthy_check(now_ms)
        return PeerHealth(unhealthy=bool(check), check=check)

    # -- steps

    def _is_passing(self, now_ms: int) -> bool:
        is_fresh = now_ms - self._reported_ms <= REPORT_AGE_MS_MAX
        return self.has_checks and self.failure is None and is_fresh

    def _has_lasted(self, now_ms: int) -> bool:
        """Return whether the checks have failed for long enough to make the member unhealthy.

        A late health function may be waiting behind a hot key, which a move would take along. So
        it gets more time while calls succeed. The checks of the database and of feeds do not,
        because calls that are answered from memory say nothing about those.
        """
        if self.failure is None or self.failing_ms(now_ms) < self.failover_ms:
            return False
        # The next check may be waiting for the worker's event loop, so a report expires.
        known_ms = self._reported_ms + REPORT_AGE_MS_MAX - self._since_ms
        if self.failure != NOT_CHECKED and known_ms < self.failover_ms:
            return False
        is_busy = (
            self.failure.check == "health check"
            and self._took_ms > QUICK_MS
            and self._calls.mostly_succeeded(self._since_ms + CHECK_EVERY_MS)
        )
        return not is_busy or self.failing_ms(now_ms) >= BUSY_MS

    def _is_common(self, answers: Sequence[PeerHealth | None], now_ms: int) -> bool:
        """Return whether most other members are unhealthy because of the same check."""
        checks = [each.check for each in answers if each is not None and each.unhealthy]
        return 2 * checks.count(self.unhealthy_check(now_ms)) > len(answers)

    def _is_healthy(self, other: PeerHealth | None, now_ms: int) -> bool:
        needed_ms = min(self.failing_ms(now_ms), STRAGGLER_MS) + FAILOVER_MS_MIN
        return (
            other is not None
            and other.passing_ms >= needed_ms
            and other.quick_ms >= FAILOVER_MS_MIN
        )

    def _give_up(self, now_ms: int) -> None:
        if now_ms - self._returned_ms >= FORGET_AFTER_MS:
            self._wait_ms = 0
        self._wait_ms = min(max(2 * self._wait_ms, FIRST_WAIT_MS), WAIT_MS_MAX)
        self.given_up_for = self.failure
        self.failovers += 1

    def _return(self, now_ms: int) -> None:
        self.given_up_for, self._is_untried, self._returned_ms = None, False, now_ms

    def _return_early(self, now_ms: int) -> None:
        """Return because no other member serves, and stay, so that failovers remain as rare."""
        self._return(now_ms)
        self._ask_at_ms = now_ms + self._wait_ms
