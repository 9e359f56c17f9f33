"""The replicated table: members, their sessions, and the owner of each partition.

Every member applies the same commands in the same order and so holds the same table. A command
whose expected epoch, phase or session does not match changes nothing and is counted. Invariants:

- A partition's epoch never falls. It rises by one with each grant (G2), and otherwise only when a
  forced quorum skips the epochs that it cannot know about.
- A child of a split begins above every epoch under which its parent held its keys.
- FREE has no owner, session or target. OWNED and REVOKING belong to the open session of exactly one
  member. An OWNED partition has a target only while its move is announced.
- A member has at most one open session, and session ids are never reused.
- The level never falls. Rules that were added with a level check the cluster's level, never the
  program's version, so that all members decide alike.

The table knows nothing of leases and releases. The proposing leader must ensure that a lease has
ended before its session expires, and that an owner has released a partition before it is granted
again.
"""

from collections.abc import Callable
from hashlib import blake2b
from typing import Any

from msgspec.structs import replace

from parti_shard.ids import (
    NO_EPOCH,
    NO_MEMBER,
    NO_SESSION,
    Epoch,
    LogIndex,
    MemberId,
    PartitionId,
    SessionId,
)
from parti_shard.levels import FORMER_OWNERS_LEVEL, NAMES_LEVEL
from parti_shard.limits import LeaseTimes
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    CloseSession,
    Command,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    MemberRecord,
    NewMember,
    OpenSession,
    Outcome,
    Pin,
    Raise,
    Rejection,
    Release,
    Require,
    Revoke,
    SetIntent,
    SetPolicy,
    Split,
)
from parti_shard.state_machine.history import CHANGES_KEPT, Change, PartitionChange
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.splits import split_problem
from parti_shard.state_machine.table_codec import decode_state, encode_state, refuse_rollback
from parti_shard.state_machine.table_state import Phase, TableState

_OK = Outcome()
ABSENT_OWNERS_MAX = 64  # the names in `owner_names` that no member has


class Table(TableState):
    """The table's state with the rules that change it. Only log entries and snapshots do so."""

    __slots__ = ("_at_unix_ms", "_changed", "rejections", "roster_revision")

    def __init__(
        self,
        cluster_id: str,
        partitions: int,
        policy: Policy,
        lease_ttl_ms: int = LeaseTimes().ttl_ms,
    ) -> None:
        super().__init__(cluster_id, partitions, policy, lease_ttl_ms)
        # Local state, not replicated: change tracking for readers, and counters.
        # incremented when members, sessions, intents, pins or policy change
        self.roster_revision = 0
        self.rejections: dict[Rejection, int] = dict.fromkeys(Rejection, 0)
        self._changed: set[PartitionId] = set()
        self._at_unix_ms = 0

    @classmethod
    def initial(
        cls,
        cluster_id: str,
        partitions: int,
        policy: Policy,
        first: NewMember,
        lease_ttl_ms: int = LeaseTimes().ttl_ms,
    ) -> Table:
        """Return the table of a cluster that is being founded by its first member."""
        assert cluster_id, "a cluster has an id"
        assert partitions > 0, "a cluster has partitions"
        table = cls(cluster_id, partitions, policy, lease_ttl_ms)
        table.member_added(LogIndex(0), first)
        return table

    @classmethod
    def empty(cls) -> Table:
        """Return the table of a member that has not received its cluster's snapshot yet."""
        return cls("", 0, Policy())

    def apply(self, index: LogIndex, at_unix_ms: int, command: Command) -> Outcome:
        """Apply one command of the entry at `index`. All commands of an entry share the index."""
        self.advance(index)
        self._at_unix_ms = at_unix_ms
        outcome = _HANDLERS[type(command)](self, command)
        if outcome.rejection:
            self.rejections[outcome.rejection] += 1
        return outcome

    def advance(self, index: LogIndex) -> None:
        """Note that the log is applied up to `index`, also where an entry holds no command."""
        assert index >= self.applied_index, f"applied {index} after {self.applied_index}"
        self.applied_index = index

    def member_added(self, index: LogIndex, new: NewMember) -> Outcome:
        """Record a member that a configuration change added. A known member keeps its session."""
        assert new.member != NO_MEMBER, "a member has an id"
        self.advance(index)
        known = self.members.get(new.member)
        if known is None:
            record = MemberRecord(new.name, new.address, new.zone, joined_index=index)
        else:
            record = replace(known, name=new.name, address=new.address, said_zone=new.zone)
        self._configure(new.member, record)
        self._bind_pins(new.name)
        return _OK

    def configured(self, index: LogIndex) -> None:
        """Note a Raft configuration change, which makes earlier `Require` indexes stale."""
        self.advance(index)
        self._config_changed()

    def member_removed(self, index: LogIndex, member: MemberId) -> Outcome:
        """Delete the record of a member that a configuration change removed.

        The proposer waits for the member's session to end. If one is open anyway, the record stays,
        so that the session expires by its lease like any other.
        """
        self.advance(index)
        record = self.members.get(member)
        if record is None:
            return self._refuse(Rejection.UNKNOWN_MEMBER)
        if record.session:
            return self._refuse(Rejection.SESSION_OPEN, record.session)
        del self.members[member]
        self.roster_revision += 1
        self._config_changed()
        if self.level >= NAMES_LEVEL:
            self._keep_name(member, record.name)
        self.pins = {p: pinned for p, pinned in self.pins.items() if pinned != member}
        self._bind_pins(record.name)
        self.former = {p: former for p, former in self.former.items() if former != member}
        for partition in range(self.partitions):
            if self.target[partition] == member:
                self._set_target(PartitionId(partition), NO_MEMBER)
                self._changed.add(PartitionId(partition))
        return _OK

    def skip_epochs(self, count: int) -> None:
        """Advance every epoch by `count`, past those that a lost quorum may have granted."""
        self.epoch[:] = [Epoch(epoch + count) for epoch in self.epoch]

    def take_changed(self) -> list[PartitionId]:
        """Return the partitions changed since the last call, ascending."""
        if not self._changed:
            return []
        changed, self._changed = self._changed, set()
        return sorted(changed)

    def snapshot(self) -> bytes:
        """Return all replicated state; equal tables give equal bytes."""
        return encode_state(self)

    def restore(self, data: bytes) -> None:
        """Replace the table in place with a snapshot, and mark every partition as changed.

        Raises, leaving the table unchanged, for damaged data, another cluster, an older table or a
        falling epoch (G2).
        """
        other = decode_state(data)
        refuse_rollback(self, other)
        self.cluster_id, self.partitions = other.cluster_id, other.partitions
        self.splits, self.announced, self.former = other.splits, other.announced, other.former
        self.lease_ttl_ms, self.level = other.lease_ttl_ms, other.level
        self.owner[:], self.session[:] = other.owner, other.session
        self.epoch[:], self.phase[:] = other.epoch, other.phase
        self.target[:], self.history[:] = other.target, other.history
        self.pins, self.members, self.sessions = other.pins, other.members, other.sessions
        self.waiting_pins, self.owner_names = other.waiting_pins, other.owner_names
        self.policy, self.next_session = other.policy, other.next_session
        self.applied_index, self.config_index = other.applied_index, other.config_index
        self.roster_revision += 1
        self._changed = set(map(PartitionId, range(self.partitions)))

    def digest(self) -> str:
        """Return a short fingerprint of all replicated state, to compare members with."""
        return blake2b(self.snapshot(), digest_size=8).hexdigest()

    def _refuse(self, rejection: Rejection, value: int = 0) -> Outcome:
        self.rejections[rejection] += 1
        return Outcome(rejection, value)

    def _set_member(self, member: MemberId, record: MemberRecord) -> None:
        self.members[member] = record
        self.roster_revision += 1

    def _configure(self, member: MemberId, record: MemberRecord) -> None:
        """Store a member's record, and advance `config_index` if the record changed."""
        if self.members.get(member) != record:
            self._config_changed()
            self._set_member(member, record)

    def _config_changed(self) -> None:
        self.config_index = max(self.config_index, self.applied_index)

    def _keep_name(self, removed: MemberId, name: str) -> None:
        """Keep a removed member's pins under its name, and bound the names of absent owners."""
        self.waiting_pins |= {p: name for p, pinned in self.pins.items() if pinned == removed}
        present = {record.name for record in self.members.values()}
        if len(self.owner_names - present) > ABSENT_OWNERS_MAX:
            self.owner_names &= {name, *present}

    def _bind_pins(self, name: str) -> None:
        """Give all pins of a name to the newest member that has this name."""
        if self.level < NAMES_LEVEL or not (self.pins or self.waiting_pins):
            return
        named = {
            m: record.joined_index for m, record in self.members.items() if record.name == name
        }
        if not named:
            return
        newest = max(named, key=lambda member: (named[member], member))
        partitions = [p for p, pinned in self.pins.items() if pinned in named]
        partitions += [p for p, waiting in self.waiting_pins.items() if waiting == name]
        for partition in partitions:
            self.pins[partition] = newest
            self.waiting_pins.pop(partition, None)

    def _set_target(self, partition: PartitionId, target: MemberId) -> None:
        """Set the partition's target, ending any announced move."""
        self.target[partition] = target
        self.announced.pop(partition, None)

    def _note(self, partition: PartitionId, change: Change, cause: Cause, ago_ms: int = 0) -> None:
        entry = PartitionChange(
            self.applied_index,
            max(0, self._at_unix_ms - ago_ms),
            change,
            self.owner[partition],
            self.epoch[partition],
            cause,
        )
        kept = self.history[partition][1 - CHANGES_KEPT :]
        self.history[partition] = (*kept, entry)
        self._changed.add(partition)

    def _free(self, partition: PartitionId, change: Change, cause: Cause) -> None:
        """Make a partition FREE. Its epoch stays, and the history records the last owner."""
        self._note(partition, change, cause)
        self.owner[partition] = NO_MEMBER
        self.session[partition] = NO_SESSION
        self.phase[partition] = Phase.FREE
        self._set_target(partition, NO_MEMBER)

    def _end_session(self, session: SessionId, change: Change, cause: Cause) -> Outcome:
        member = self.sessions.pop(session, NO_MEMBER)
        if member == NO_MEMBER:
            return Outcome(Rejection.UNKNOWN_SESSION)
        self._set_member(member, replace(self.members[member], session=NO_SESSION))
        for partition, holder in enumerate(self.session):
            if holder == session:
                self._free(PartitionId(partition), change, cause)
        return Outcome(value=session)

    def _open_session(self, command: OpenSession) -> Outcome:
        record = self.members.get(command.member)
        if record is None:
            return Outcome(Rejection.UNKNOWN_MEMBER)
        if record.last_session and record.nonce == command.nonce:
            if record.session:
                return Outcome(value=record.session)
            return Outcome(Rejection.SESSION_OVER, record.last_session)
        if command.previous_session != record.last_session:
            return Outcome(Rejection.WRONG_SESSION, record.last_session)
        if record.intent is Intent.REMOVE:
            return Outcome(Rejection.MEMBER_LEAVING)
        if command.capacity < 1:
            return Outcome(Rejection.BAD_CAPACITY)
        if self.level >= 2 and command.level < self.level:
            # The member would exit at the first entry that it cannot read, stalling its partitions.
            return Outcome(Rejection.WRONG_LEVEL, self.level)
        if record.session:
            self._end_session(record.session, Change.CLOSED, Cause.CLOSED)
        session = self.next_session
        self.next_session = SessionId(session + 1)
        self.sessions[session] = command.member
        opened = replace(
            record,
            name=command.name,
            address=command.address,
            said_zone=command.zone,
            said_capacity=command.capacity,
            router_only=command.router_only,
            version=command.version,
            session=session,
            last_session=session,
            nonce=command.nonce,
        )
        self._set_member(command.member, opened)
        if command.name != record.name:
            self._bind_pins(command.name)
        return Outcome(value=session)

    def _close_session(self, command: CloseSession) -> Outcome:
        if command.session in self.sessions and command.session in self.session:
            return Outcome(Rejection.OWNS_PARTITIONS)
        return self._end_session(command.session, Change.CLOSED, Cause.CLOSED)

    def _expire_session(self, command: ExpireSession) -> Outcome:
        return self._end_session(command.session, Change.EXPIRED, Cause.EXPIRED)

    def _grant(self, command: Grant) -> Outcome:
        partition = command.partition
        if partition >= self.partitions or partition in self.splits.unborn:
            return Outcome(Rejection.BAD_PARTITION)
        if self.epoch[partition] != command.expect_epoch:
            return Outcome(Rejection.WRONG_EPOCH, self.epoch[partition])
        if self.sessions.get(command.session) != command.member:
            return Outcome(Rejection.UNKNOWN_SESSION)
        if partition in self.announced:
            # The owner revoked the epoch itself; record that like any other revoke.
            self._note(partition, Change.REVOKED, self.announced[partition], command.paused_ms)
        if self.level >= FORMER_OWNERS_LEVEL:
            self._remember_owner(command)
        if self.level >= NAMES_LEVEL:
            self.owner_names.add(self.members[command.member].name)
        self._give(partition, command, command.cause)
        if partition in self.splits.pending:
            self._divide(partition, command)
        return _OK

    def _remember_owner(self, grant: Grant) -> None:
        """Record the first member that a partition is taken from, until it returns there.

        Rebalancing records none, so that no return undoes it.
        """
        partition, last = grant.partition, self.last_owner(grant.partition)
        if grant.cause is not Cause.REBALANCE and last in self.members:
            self.former.setdefault(partition, last)
        if grant.cause is Cause.MANUAL or self.former.get(partition) == grant.member:
            self.former.pop(partition, None)

    def _give(self, partition: PartitionId, command: Grant, cause: Cause) -> None:
        self.epoch[partition] = Epoch(command.expect_epoch + 1)
        self.owner[partition] = command.member
        self.session[partition] = command.session
        self.phase[partition] = Phase.OWNED
        self._set_target(partition, NO_MEMBER)
        self._note(partition, Change.GRANTED, cause)

    def _divide(self, parent: PartitionId, command: Grant) -> None:
        """Grant the parent's children to the same session; they inherit the parent's pin."""
        for child in self.splits.divide(parent, self.epoch[parent]):
            self._give(child, command, Cause.SPLIT)
            has_own_pin = child in self.pins or child in self.waiting_pins
            if parent in self.pins and not has_own_pin:
                self.pins[child] = self.pins[parent]
            if parent in self.waiting_pins and not has_own_pin:
                self.waiting_pins[child] = self.waiting_pins[parent]
            if parent in self.former:
                self.former[child] = self.former[parent]

    def _split(self, command: Split) -> Outcome:
        before, more = self.partitions, command.partitions - self.partitions
        if not more:
            return _OK
        if split_problem(before, command.partitions):
            return Outcome(Rejection.NOT_A_MULTIPLE, before)
        if self.splits.pending:
            return Outcome(Rejection.SPLIT_UNDER_WAY, before)
        self.splits.begin(command.partitions)
        self.partitions = command.partitions
        self.owner += [NO_MEMBER] * more
        self.session += [NO_SESSION] * more
        self.epoch += [NO_EPOCH] * more
        self.phase += [Phase.FREE] * more
        self.target += [NO_MEMBER] * more
        self.history += [()] * more
        self._changed.update(map(PartitionId, range(before, self.partitions)))
        self.roster_revision += 1
        self._config_changed()
        return _OK

    def _check_move(self, command: Revoke | Announce) -> Outcome:
        partition = command.partition
        if partition >= self.partitions:
            return Outcome(Rejection.BAD_PARTITION)
        if self.epoch[partition] != command.expect_epoch:
            return Outcome(Rejection.WRONG_EPOCH, self.epoch[partition])
        if self.phase[partition] != Phase.OWNED:
            return Outcome(Rejection.WRONG_PHASE)
        if command.target and command.target not in self.members:
            return Outcome(Rejection.UNKNOWN_MEMBER)
        return _OK

    def _revoke(self, command: Revoke) -> Outcome:
        outcome = self._check_move(command)
        if outcome.ok:
            self.phase[command.partition] = Phase.REVOKING
            self._set_target(command.partition, command.target)
            self._note(command.partition, Change.REVOKED, command.cause)
        return outcome

    def _announce(self, command: Announce) -> Outcome:
        outcome = self._check_move(command)
        if outcome.ok:
            self._set_target(command.partition, command.target)
            if command.target:
                self.announced[command.partition] = command.cause
            self._changed.add(command.partition)
        return outcome

    def _release(self, command: Release) -> Outcome:
        partition = command.partition
        if partition >= self.partitions:
            return Outcome(Rejection.BAD_PARTITION)
        if self.epoch[partition] != command.epoch:
            return Outcome(Rejection.WRONG_EPOCH, self.epoch[partition])
        if self.phase[partition] == Phase.FREE:
            return Outcome(Rejection.WRONG_PHASE)
        if self.session[partition] != command.session:
            return Outcome(Rejection.WRONG_SESSION, self.session[partition])
        cause = self.announced.get(partition, self.history[partition][-1].cause)
        self._free(partition, Change.RELEASED, cause)
        return _OK

    def _set_intent(self, command: SetIntent) -> Outcome:
        record = self.members.get(command.member)
        if record is None:
            return Outcome(Rejection.UNKNOWN_MEMBER)
        self._configure(command.member, replace(record, intent=command.intent))
        return _OK

    def _describe_member(self, command: DescribeMember) -> Outcome:
        record = self.members.get(command.member)
        if record is None:
            return Outcome(Rejection.UNKNOWN_MEMBER)
        described = replace(
            record, set_zone=command.zone, set_capacity=command.capacity, node=command.node
        )
        self._configure(command.member, described)
        return _OK

    def _require(self, command: Require) -> Outcome:
        if self.config_index > command.config_index:
            return Outcome(Rejection.CONFIG_CHANGED, self.config_index)
        return _OK

    def _pin(self, command: Pin) -> Outcome:
        if command.partition >= self.partitions:
            return Outcome(Rejection.BAD_PARTITION)
        if command.member == NO_MEMBER:
            self.pins.pop(command.partition, None)
        elif command.member in self.members:
            self.pins[command.partition] = command.member
        else:
            return Outcome(Rejection.UNKNOWN_MEMBER)
        self.waiting_pins.pop(command.partition, None)
        self.roster_revision += 1
        self._config_changed()
        return _OK

    def _set_policy(self, command: SetPolicy) -> Outcome:
        if command.policy.validate():
            return Outcome(Rejection.BAD_POLICY)
        self.policy = command.policy
        self.roster_revision += 1
        self._config_changed()
        return _OK

    def _raise(self, command: Raise) -> Outcome:
        if command.level != self.level + 1:
            return Outcome(Rejection.WRONG_LEVEL, self.level)
        self.level = command.level
        if self.level == NAMES_LEVEL:
            self.owner_names = {self.members[owner].name for owner in set(self.owner) if owner}
        self.roster_revision += 1
        return _OK


__all__ = ["Phase", "Table"]

_HANDLERS: dict[type[Command], Callable[[Table, Any], Outcome]] = {
    OpenSession: Table._open_session,  # noqa: SLF001 - the dispatch table of this class
    CloseSession: Table._close_session,  # noqa: SLF001
    ExpireSession: Table._expire_session,  # noqa: SLF001
    Grant: Table._grant,  # noqa: SLF001
    Revoke: Table._revoke,  # noqa: SLF001
    Announce: Table._announce,  # noqa: SLF001
    Release: Table._release,  # noqa: SLF001
    SetIntent: Table._set_intent,  # noqa: SLF001
    DescribeMember: Table._describe_member,  # noqa: SLF001
    Pin: Table._pin,  # noqa: SLF001
    SetPolicy: Table._set_policy,  # noqa: SLF001
    Require: Table._require,  # noqa: SLF001
    Raise: Table._raise,  # noqa: SLF001
    Split: Table._split,  # noqa: SLF001
}
