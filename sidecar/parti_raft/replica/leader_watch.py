"""Detect a dead leader before the election timeout has passed.

The connections of a process that died are closed, so senders notice at once. A leader that is
unreachable and also misses a heartbeat is most likely gone, and waiting for the election timeout
would only lengthen the outage. A false alarm is harmless: members that still hear the leader reject
the pre-vote (Raft thesis, section 9.6).
"""

from parti_raft.raw_node import RawNode
from parti_raft.types import NO_MEMBER, MemberId


class LeaderWatch:
    """Makes a follower campaign early when its leader is both unreachable and silent."""

    def __init__(self, raw: RawNode, heartbeat_ticks: int) -> None:
        self._raw = raw
        self._heartbeat_ticks = heartbeat_ticks
        self._ticks = 0
        self._unreached_at = -1  # the tick when a message to the leader was last known to be lost

    @property
    def _silent_ticks(self) -> int:
        """The ticks after which the leader counts as silent: at least one heartbeat was missed."""
        return self._raw.quiet_ticks + self._heartbeat_ticks + 1

    def unreachable(self, member: MemberId) -> None:
        """Record that messages to this member may have been lost."""
        if member == self._raw.leader:
            self._unreached_at = self._ticks

    def tick(self) -> None:
        """Forget the leader if it seems dead, and campaign. Call it after Raft's own tick."""
        raw = self._raw
        self._ticks += 1
        if raw.leader in (NO_MEMBER, raw.id):
            return
        heard_at = self._ticks - raw.silent_ticks
        lost = raw.silent_ticks >= self._silent_ticks and self._unreached_at >= heard_at
        if lost or raw.has_stale_leader:
            raw.forget_leader()
        if lost:
            raw.campaign()
