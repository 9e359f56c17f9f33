"""When a follower gives its leader up before its election timeout has passed.

Whoever sends to a process that died is told at once: its connections are closed. A leader that
cannot be reached and leaves out a heartbeat, too, is most likely gone, and a follower that waited
for its election timeout would only lengthen the pause. If it is wrong, little happens: the others,
who hear of their leader, refuse the pre-vote (Raft thesis, section 9.6).
"""

from __future__ import annotations

from parti_raft.raw_node import RawNode
from parti_raft.types import NO_MEMBER, MemberId


class LeaderWatch:
    """The doubts of one member about its leader."""

    def __init__(self, raw: RawNode, heartbeat_ticks: int) -> None:
        self._raw = raw
        self._silent_ticks = heartbeat_ticks + 1  # so one heartbeat at least is missing
        self._ticks = 0
        self._unreached_at = -1  # the tick when a message to the leader was last known to be lost

    def unreachable(self, member: MemberId) -> None:
        """Messages to this member may be lost."""
        if member == self._raw.leader:
            self._unreached_at = self._ticks

    def tick(self) -> None:
        """One tick of time has passed, of which Raft knows already."""
        raw = self._raw
        self._ticks += 1
        if raw.leader in (NO_MEMBER, raw.id):
            return
        heard_at = self._ticks - raw.silent_ticks
        lost = raw.silent_ticks >= self._silent_ticks and self._unreached_at >= heard_at
        if lost or raw.follows_in_vain:
            raw.forget_leader()
        if lost:
            raw.campaign()
