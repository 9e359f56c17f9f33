"""When the cluster's level rises, and who keeps it from that.

Members say with each stream to another one which level their program can. The leader raises the
level by one when every member of the table has an open session and can the next one, and for
`level_after_ms` nobody was there who cannot: until then people can go back to the version before.

A change of leader must not begin that time anew, and at level 1 nothing new may stand in the log.
So a leader tells with its frames for how long everybody has been able, and the next one goes on
counting from there. Only when all members end at once does the time begin again.
"""

from __future__ import annotations

import msgspec

from parti_shard.ids import MemberId
from parti_shard.levels import program_for
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import Command, Raise
from parti_shard.state_machine.table import Table

LOOK_EVERY_MS = 200
PROPOSAL_DEADLINE_MS = 5_000  # after it, a raise that was not applied is proposed again
SAID_MAX = 4_096  # of members that the table does not know yet


class Blocker(msgspec.Struct, frozen=True):
    """A member without which the level cannot rise, and why."""

    member: MemberId
    why: str


class LevelUpgrade:
    """One per member; counts at every one, proposes at the leader."""

    def __init__(self, me: MemberId, table: Table, newest_level: int, after_ms: int) -> None:
        self.newest_level = newest_level  # that this program can
        self._table = table
        self._after_ms = after_ms
        self._said = {me: newest_level}
        self._able_since_ms: int | None = None  # since when nobody was there who cannot the next
        self._counts_for = 0  # the level that this is about
        self._looked_at_ms = 0
        self._proposed_until_ms = 0

    @property
    def next_level(self) -> int:
        """The level that comes next, whether or not this program can it."""
        return self._table.level + 1

    def record_level(self, member: MemberId, level: int) -> None:
        """A member has said which level it can."""
        if member in self._table.members or len(self._said) < SAID_MAX:
            self._said[member] = level

    def forget(self, member: MemberId) -> None:
        """It was taken out."""
        self._said.pop(member, None)

    def sync_from_leader(self, able_for_ms: int, now_ms: int) -> None:
        """The leader says for how long everybody has been able."""
        self._counts_for = self.next_level
        self._able_since_ms = now_ms - able_for_ms

    def able_for_ms(self, now_ms: int) -> int:
        """For how long nobody was there who cannot the next level, as far as is known here."""
        since_ms = self._able_since_ms
        return 0 if since_ms is None else max(0, now_ms - since_ms)

    def remaining_wait_ms(self, now_ms: int) -> int:
        """How long the level still waits if everybody stays able."""
        return max(0, self._after_ms - self.able_for_ms(now_ms))

    def blockers(self) -> list[Blocker]:
        """Who has to change before the level can rise, by name."""
        members = sorted(self._table.members.items(), key=lambda each: each[1].name)
        found = ((member, self._why_not(member)) for member, _ in members)
        return [Blocker(member, why) for member, why in found if why]

    def turn(self, now_ms: int) -> list[list[Command]]:
        """What the leader has to propose now, if anything; call it with every tick."""
        self._look(now_ms)
        if self.newest_level < self.next_level or now_ms < self._proposed_until_ms:
            return []
        if self.remaining_wait_ms(now_ms) or self.blockers():
            return []
        self._proposed_until_ms = now_ms + PROPOSAL_DEADLINE_MS
        return [[Raise(self.next_level)]]

    def _look(self, now_ms: int) -> None:
        """Begin to count anew as long as somebody is there who cannot the next level."""
        following = self.next_level
        if now_ms - self._looked_at_ms < LOOK_EVERY_MS and self._counts_for == following:
            return
        self._looked_at_ms = now_ms
        begun = self._able_since_ms is not None and self._counts_for == following
        if not begun or any(map(self.is_old, self._table.members)):
            self._able_since_ms = now_ms
        self._counts_for = following

    def is_old(self, member: MemberId) -> bool:
        """Whether a member has said that it cannot the next level."""
        return self._said.get(member, self.next_level) < self.next_level

    def _why_not(self, member: MemberId) -> str:
        if self.is_old(member):
            return f"runs an older program: run {program_for(self.next_level)} there"
        if not self._table.members[member].session:
            if is_sender(self._table.members[member].name):
                return ""  # they come and go all the time, and nothing is lost with one
            return "is away: start it, or remove it from the cluster"
        return "" if member in self._said else "has not said yet which level it can"
