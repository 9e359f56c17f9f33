"""Keep partitions from a member that loses its lease again and again.

Each loss stalls the member's partitions for a whole lease, so a member that comes and goes does
more harm than one that stays away. One loss costs nothing, because a crash is an ordinary restart,
and a graceful stop loses no lease. Each leader counts the losses that it has seen itself.
"""

from dataclasses import dataclass

from parti_shard.ids import MemberId, SessionId
from parti_shard.placement.eligibility import Standing
from parti_shard.placement.failing_workers import Judged

FIRST_WAIT_MS = 10_000  # after the second loss; it doubles with each further one
WAIT_MS_MAX = 300_000
FORGET_AFTER_MS = 600_000  # without a loss


@dataclass(slots=True)
class _Losses:
    """One member's recent losses of its lease."""

    count: int
    session: SessionId  # the latest that expired
    at_ms: int
    wait_ms: int  # 0 if the member does not wait
    back_at_ms: int | None = None


class Flapping:
    """Counts expired sessions, and cordons their members for a growing time."""

    def __init__(self) -> None:
        self._losses: dict[MemberId, _Losses] = {}

    def expired(self, member: MemberId, session: SessionId, now_ms: int) -> None:
        """Count a session once, however often its expiry is proposed."""
        before = self._losses.get(member)
        if before is None:
            self._losses[member] = _Losses(1, session, now_ms, wait_ms=0)
        elif before.session != session:
            wait_ms = min(WAIT_MS_MAX, FIRST_WAIT_MS << (before.count - 1))
            self._losses[member] = _Losses(before.count + 1, session, now_ms, wait_ms)

    def renewed(self, member: MemberId, now_ms: int) -> None:
        """Start the member's wait with its first renewal after a loss."""
        losses = self._losses.get(member)
        if losses is not None and losses.back_at_ms is None:
            losses.back_at_ms = now_ms

    def end_waits(self, now_ms: int) -> bool:
        """End the waits that are over, and forget old losses; return whether a wait ended."""
        ended = False
        for member, losses in list(self._losses.items()):
            if now_ms - losses.at_ms >= FORGET_AFTER_MS:
                del self._losses[member]
            elif losses.back_at_ms is None or now_ms - losses.back_at_ms < losses.wait_ms:
                continue
            ended |= losses.wait_ms > 0
            losses.wait_ms = 0
        return ended

    def reasons(self, judged: Judged) -> dict[MemberId, str]:
        """Return the members that must wait, with the reasons.

        None does if they are most of the receivers. The cause is then hardly theirs, and the rest
        could not carry all partitions.
        """
        able = [member for member, (standing, _) in judged.items() if standing is Standing.RECEIVES]
        found = {
            member: f"has lost its lease {losses.count} times, and gets no partitions"
            f" until it has kept one for {losses.wait_ms // 1000} s"
            for member in able
            if (losses := self._losses.get(member)) and losses.wait_ms
        }
        return found if len(found) * 2 <= len(able) else {}
