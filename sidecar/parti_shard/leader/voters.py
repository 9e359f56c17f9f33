"""Carry out the decisions of `voter_rules` on the leader, one change at a time.

Raft marks a member as recently active when it responds, and clears the mark once per election
timeout. So a member counts as live for a while after the mark was seen. Raft also marks members
that it has just added, so a member counts only once its log has matched in this term: one that
never responded must not become a voter that the quorum needs.

A follower whose disk hangs still responds, and such a leader still leads. Neither counts as active
while its log is stalled behind the commit index.

Shared storage often stalls for all members, one after the other. An election would then never end,
whereas the old leader can renew leases without any disk. So a stalled leader first appends an empty
entry, and hands over only when the others have committed it.
"""

from collections.abc import Callable
from contextlib import suppress

import msgspec

from parti_raft.confchange import ChangeType, ConfChangeV2, SingleChange
from parti_raft.errors import ProposalDropped
from parti_raft.replica.replica import Replica
from parti_raft.status import ProgressStatus
from parti_raft.types import NO_MEMBER, LogIndex, MemberId
from parti_shard.leader.voter_rules import (
    Action,
    Candidate,
    Demote,
    Membership,
    Promote,
    Remove,
    Replace,
    TransferLeader,
    next_action,
)
from parti_shard.placement.eligibility import Report
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import MemberRecord
from parti_shard.state_machine.table import Table

CHECK_EVERY_MS = 200
# For this many ticks after Raft has cleared its marks, the cleared ones still count. Otherwise,
# with an election timeout as long as the check interval, every check could find them just cleared.
CLEARED_MARK_TICKS = 3
LIVE_FOR_MS = 1_500  # A member counts as live for this long after it was last seen active.
CHANGE_DEADLINE_MS = 10_000  # a change that is neither applied nor dropped by then is forgotten


class VotersTag(msgspec.Struct, frozen=True):
    """Tags a membership change that this controller proposed."""

    action: Action


class Voters:
    """Tracks which members are live and proposes voter changes. Idle on followers."""

    def __init__(
        self, table: Table, replica: Replica, report_of: Callable[[MemberId], Report | None]
    ) -> None:
        self._report_of = report_of
        self._table = table
        self._replica = replica
        self._active_at_ms: dict[MemberId, int] = {}
        # Each member's replicated log index at the previous check; `_committed` is the commit index
        # at that check.
        self._matched: dict[MemberId, int] = {}
        self._committed = 0
        # For each member, the first snapshot sent to it since its log last advanced.
        self._snapshots: dict[MemberId, int] = {}
        self._checked_at_ms = 0
        self._changing_until_ms = 0
        self._probe_index = 0  # the empty entry of this leader's current stall; 0 if none
        self.actions = 0

    def became_leader(self, now_ms: int) -> None:
        """Reset the state and treat every member as just heard from."""
        self._active_at_ms = dict.fromkeys(self._table.members, now_ms)
        self._matched = {}
        self._committed = 0
        self._snapshots = {}
        self._checked_at_ms = now_ms
        self._changing_until_ms = 0
        self._probe_index = 0

    def act(self, now_ms: int) -> None:
        """Carry out the next membership action, if any, once per CHECK_EVERY_MS.

        It also acts right after a removal, because a scale-down may remove hundreds of members.
        """
        has_removed = len(self._table.members) < len(self._active_at_ms)
        if now_ms - self._checked_at_ms < CHECK_EVERY_MS and not has_removed:
            return
        self._checked_at_ms = now_ms
        action = next_action(self._membership(now_ms))
        if self._await_other_disks(now_ms) and isinstance(action, TransferLeader):
            return
        if action is not None:
            self.actions += 1
            self._carry_out(action, now_ms)

    def settled(self) -> None:
        """Note that the pending change was applied or dropped."""
        self._changing_until_ms = 0

    def transfer(self, to: MemberId) -> None:
        """Transfer leadership to `to`, or for NO_MEMBER to the active voter with the longest
        log, preferably one that is not shutting down.
        """
        target = to if to != NO_MEMBER else self._best_successor()
        if target != NO_MEMBER:
            self._replica.transfer_leader(target)

    def _await_other_disks(self, now_ms: int) -> bool:
        """Return whether this leader is stalled, and must wait for the commit of its empty entry.

        The entry is appended one check before the transfer is due, so healthy disks cause no delay.
        """
        raw = self._replica.raw
        stalled_ms = now_ms - self._active_at_ms.get(raw.id, now_ms)
        if stalled_ms < self._live_for_ms(raw.id) - CHECK_EVERY_MS:
            self._probe_index = 0
            return False
        if not self._probe_index:
            with suppress(ProposalDropped):  # it is tried again at the next check
                raw.propose(b"")
                self._probe_index = raw.last_index
        return not 0 < self._probe_index <= raw.commit_index

    def _live_for_ms(self, member: MemberId) -> int:
        """Return for how long a member counts as live after it was last seen active.

        A moving partition can pause from the start of the leader's stall until a whole lease after
        the transfer. So during a move, the leader deducts the two checks that detect a stall (G9).
        """
        if member == self._replica.member and any(self._table.target):
            return LIVE_FOR_MS - 2 * CHECK_EVERY_MS
        return LIVE_FOR_MS

    def _membership(self, now_ms: int) -> Membership:
        status = self._replica.raw.status()
        is_just_cleared = self._replica.raw.silent_ticks < CLEARED_MARK_TICKS
        for member, progress in status.progress.items():
            responds = progress.recent_active or (is_just_cleared and progress.was_active)
            active = responds or member == self._replica.member
            if active and not self._is_stalled(member, progress):
                self._active_at_ms[member] = now_ms
            self._matched[member] = progress.match_index
        self._committed = self._replica.raw.commit_index
        owners = frozenset(self._table.owner)
        members = {
            member: self._candidate(
                member, record, status.progress.get(member), now_ms, owns=member in owners
            )
            for member, record in self._table.members.items()
        }
        self._active_at_ms = {m: at for m, at in self._active_at_ms.items() if m in members}
        return Membership(
            leader=self._replica.member,
            conf=self._replica.conf_state,
            commit=self._replica.raw.commit_index,
            members=members,
            policy=self._table.policy,
            changing=now_ms < self._changing_until_ms,
            transferring=self._replica.raw.transferee != NO_MEMBER,
        )

    def _is_stalled(self, member: MemberId, progress: ProgressStatus) -> bool:
        """Return whether the member's log is behind and has not advanced since the last check.

        One snapshot may take any time; a second one shows that the first was not written.
        """
        match, pending = progress.match_index, progress.pending_snapshot
        if match >= self._committed or match > self._matched.get(member, 0):
            self._snapshots.pop(member, None)
            return False
        return not pending or self._snapshots.setdefault(member, pending) != pending

    def _candidate(
        self,
        member: MemberId,
        record: MemberRecord,
        progress: ProgressStatus | None,
        now_ms: int,
        *,
        owns: bool,
    ) -> Candidate:
        active_at_ms = self._active_at_ms.setdefault(member, now_ms)
        report = self._report_of(member)
        return Candidate(
            zone=record.zone,
            intent=record.intent,
            match=LogIndex(progress.match_index if progress is not None else 0),
            heard_ms_ago=now_ms - active_at_ms,
            live=_proven(progress) and now_ms - active_at_ms < self._live_for_ms(member),
            session_open=record.session != 0,
            owns_partitions=owns,
            sender=is_sender(record.name),
            node=record.node,
            stopping=self._is_stopping(member),
            reported=report is not None and report.session == record.session,
            session=record.session,
        )

    def _is_stopping(self, member: MemberId) -> bool:
        report = self._report_of(member)
        return report is not None and report.draining

    def _carry_out(self, action: Action, now_ms: int) -> None:
        if isinstance(action, TransferLeader):
            self._replica.transfer_leader(action.to)
            return
        self._changing_until_ms = now_ms + CHANGE_DEADLINE_MS
        change = ConfChangeV2(changes=_changes(action))
        self._replica.propose_conf_change(VotersTag(action), change)

    def _best_successor(self) -> MemberId:
        successors = [
            (self._stays(member), progress.recent_active, progress.match_index, member)
            for member, progress in self._replica.raw.status().progress.items()
            if not progress.is_learner and member != self._replica.member
        ]
        return max(successors)[-1] if successors else NO_MEMBER

    def _stays(self, member: MemberId) -> bool:
        """Return whether the member was live at the last check, and is not shutting down."""
        silent_ms = self._checked_at_ms - self._active_at_ms.get(member, 0)
        return silent_ms < LIVE_FOR_MS and not self._is_stopping(member)


def _proven(progress: ProgressStatus | None) -> bool:
    """Return whether the member's log has matched the leader's in this term."""
    return progress is not None and progress.match_index > 0


def _changes(action: Promote | Demote | Replace | Remove) -> tuple[SingleChange, ...]:
    """Translate an action into Raft changes. Two changes use a joint configuration."""
    match action:
        case Promote(members):
            return tuple(SingleChange(ChangeType.ADD_VOTER, member) for member in members)
        case Demote(members):
            return tuple(SingleChange(ChangeType.ADD_LEARNER, member) for member in members)
        case Replace(voter, learner):
            return (
                SingleChange(ChangeType.ADD_VOTER, learner),
                SingleChange(ChangeType.ADD_LEARNER, voter),
            )
        case Remove(member):
            return (SingleChange(ChangeType.REMOVE, member),)
