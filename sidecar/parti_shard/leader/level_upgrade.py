"""Decide when to raise the cluster's level, and report the members that block it.

Members announce the newest level that they support when they connect. The leader raises the level
by one when every member has an open session and supports the next level, and no older member has
been present for `level_after_ms`. Until then, users can roll back to the previous version. A level
that the previous version supports too needs no wait.

A leader change must not restart that wait, and at level 1 the log cannot hold new data. So the
leader's frames carry the elapsed time, and the next leader continues from it. The wait restarts
only if all members stop at once.
"""

import msgspec

from parti_shard.ids import MemberId
from parti_shard.levels import FIRST_LEVEL, program_for
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import Command, Raise
from parti_shard.state_machine.table import Table

CHECK_EVERY_MS = 200
# A level upgrade that is not applied within this time is proposed again.
PROPOSAL_DEADLINE_MS = 5_000
ANNOUNCEMENTS_MAX = (
    4_096  # bounds the announcements kept from members that are not in the table yet
)


class Blocker(msgspec.Struct, frozen=True):
    """A member that prevents the level from rising, and the reason."""

    member: MemberId
    why: str


class LevelUpgrade:
    """Tracks the wait for the next level on every member, and proposes the raise on the leader."""

    def __init__(
        self,
        me: MemberId,
        table: Table,
        newest_level: int,
        after_ms: int,
        oldest_level: int = FIRST_LEVEL,
    ) -> None:
        self.newest_level = newest_level  # The newest format level that this version supports.
        self._table = table
        self._after_ms = after_ms
        self._oldest_level = oldest_level
        self._supported = {me: newest_level}
        self._able_since_ms: int | None = None  # since when all members support the next level
        self._counts_for = 0  # the level that `_able_since_ms` refers to
        self._checked_at_ms = 0
        self._proposed_until_ms = 0
        self._blocked_until_ms = 0  # the members are not checked again before this time

    @property
    def next_level(self) -> int:
        """The cluster's level plus one, whether or not this version supports it."""
        return self._table.level + 1

    def record_level(self, member: MemberId, level: int) -> None:
        """Record the newest level that a member supports."""
        if member in self._table.members or len(self._supported) < ANNOUNCEMENTS_MAX:
            self._supported[member] = level

    def forget(self, member: MemberId) -> None:
        """Forget the level of a removed member."""
        self._supported.pop(member, None)

    def sync_from_leader(self, able_for_ms: int, now_ms: int) -> None:
        """Adopt the leader's count of how long all members have supported the next level."""
        self._counts_for = self.next_level
        self._able_since_ms = now_ms - able_for_ms

    def able_for_ms(self, now_ms: int) -> int:
        """Return how long all members have supported the next level, as known to this member."""
        since_ms = self._able_since_ms
        return 0 if since_ms is None else max(0, now_ms - since_ms)

    def remaining_wait_ms(self, now_ms: int) -> int:
        """Return the time until the level rises, provided that no older member appears."""
        if self.next_level <= self._oldest_level:
            return 0
        return max(0, self._after_ms - self.able_for_ms(now_ms))

    def blockers(self) -> list[Blocker]:
        """Return the members that prevent the level from rising, sorted by name."""
        members = sorted(self._table.members.items(), key=lambda each: each[1].name)
        found = ((member, self._why_not(member)) for member, _ in members)
        return [Blocker(member, why) for member, why in found if why]

    def poll(self, now_ms: int) -> list[list[Command]]:
        """Return the batch that raises the level if it is due, else nothing. Call it every tick."""
        self._update_wait(now_ms)
        if self.newest_level < self.next_level or now_ms < self._proposed_until_ms:
            return []
        if self.remaining_wait_ms(now_ms) or now_ms < self._blocked_until_ms:
            return []
        if self.blockers():
            self._blocked_until_ms = now_ms + CHECK_EVERY_MS
            return []
        self._proposed_until_ms = now_ms + PROPOSAL_DEADLINE_MS
        return [[Raise(self.next_level)]]

    def _update_wait(self, now_ms: int) -> None:
        """Restart the wait while any member does not support the next level."""
        following = self.next_level
        if now_ms - self._checked_at_ms < CHECK_EVERY_MS and self._counts_for == following:
            return
        self._checked_at_ms = now_ms
        begun = self._able_since_ms is not None and self._counts_for == following
        if not begun or any(map(self.is_old, self._table.members)):
            self._able_since_ms = now_ms
        self._counts_for = following

    def is_old(self, member: MemberId) -> bool:
        """Return whether the member has announced a level below the next one."""
        return self._supported.get(member, self.next_level) < self.next_level

    def _why_not(self, member: MemberId) -> str:
        if self.is_old(member):
            return f"runs an older program: run {program_for(self.next_level)} there"
        if not self._table.members[member].session:
            if is_sender(self._table.members[member].name):
                # Send-only members never block an upgrade: they are short-lived and hold no data.
                return ""
            return "is away: start it, or remove it from the cluster"
        return "" if member in self._supported else "has not announced its level yet"
