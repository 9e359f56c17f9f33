"""A tick-based model of a parti cluster: members, votes, leases and partition moves.

The leader's real voter controller (`parti_shard.leader.voter_rules`) assigns the votes; consensus,
leases and moves are simplified. As in a real cluster, a drain without a target frees partitions.
"""

from dataclasses import dataclass, field

from parti_operator.actions import DescribeMember, SetIntent, SetPolicy, TransferLeader
from parti_operator.observed import (
    ClusterView,
    Intent,
    MemberSeen,
    PartitionCounts,
    Role,
)
from parti_operator.spec.values import Policy
from parti_raft.types import ConfState, LogIndex, MemberId
from parti_shard.leader import voter_rules
from parti_shard.state_machine.commands import Intent as TableIntent
from parti_shard.state_machine.policy import Policy as TablePolicy
from parti_shard.state_machine.policy import Strategy

TICK_MS = 500
LEASE_MS = 2_000
REMOVAL_GRACE_MS = 60_000
ELECTION_TICKS = 2

LeaderCall = SetIntent | DescribeMember | SetPolicy | TransferLeader

_TABLE_INTENTS = {
    Intent.NONE: TableIntent.NONE,
    Intent.CORDON: TableIntent.CORDON,
    Intent.DRAIN: TableIntent.DRAIN,
    Intent.REMOVE: TableIntent.REMOVE,
}


@dataclass(slots=True)
class Disk:
    """The identity stored in a sidecar's data directory."""

    member_id: int = 0
    cluster_id: str = ""
    incarnation: int = 0
    copied: bool = False  # it was restored into another namespace, so its sidecar stays idle


@dataclass(slots=True)
class Process:
    """A running sidecar that the others can reach."""

    name: str
    disk: Disk
    worker: bool = True
    draining: bool = False


@dataclass(slots=True)
class Member:
    """A row of the member table, with the member's Raft role."""

    member_id: int
    name: str
    role: Role | None = Role.LEARNER  # None: no longer in the Raft configuration
    session: int = 0
    silent_ms: int = 0
    intent: Intent = Intent.NONE
    zone: str = ""
    node: str | None = None  # None: below level 5
    capacity: int = 100
    worker: bool = False
    draining: bool = False
    removed_ms: int = 0  # time for which only its session has delayed its removal
    fresh_ticks: int = 2  # ticks until its log has caught up


class RefusedError(Exception):
    """The model rejected an action, as the real API server or cluster would."""


@dataclass(slots=True)
class ClusterModel:
    """The cluster's replicated state, as a majority of the voters stores it."""

    cluster_id: str
    policy: Policy
    owners: list[int]
    members: dict[int, Member] = field(default_factory=dict)
    leader: int = 0
    term: int = 1
    config_index: int = 1
    incarnation: int = 0
    leaderless_ticks: int = 0
    next_session: int = 1
    next_member: int = 1
    alive: set[int] = field(default_factory=set)
    tick_ms: int = TICK_MS
    moves_per_tick: int = 3
    changes_per_tick: int = 1  # of the Raft configuration

    # --- queries

    def owned(self, member_id: int) -> int:
        return self.owners.count(member_id)

    def voters(self) -> list[Member]:
        return [m for m in self.members.values() if m.role is Role.VOTER]

    def has_majority(self, *, without: int = 0) -> bool:
        voters = self.voters()
        alive = sum(1 for m in voters if m.member_id in self.alive and m.member_id != without)
        return alive * 2 > len(voters)

    def view(self) -> ClusterView | None:
        if not self.leader:
            return None
        free = self.owners.count(0)
        return ClusterView(
            cluster_id=self.cluster_id,
            incarnation=self.incarnation,
            term=self.term,
            leader=self.leader,
            config_index=self.config_index,
            policy=self.policy,
            members=tuple(map(self._seen, self.members.values())),
            partitions=PartitionCounts(len(self.owners), len(self.owners) - free, 0, free),
        )

    def _seen(self, member: Member) -> MemberSeen:
        return MemberSeen(
            member_id=member.member_id,
            name=member.name,
            role=member.role or Role.LEARNER,
            leader=member.member_id == self.leader,
            session=member.session,
            intent=member.intent,
            ready=member.worker,
            draining=member.draining,
            caught_up=not member.fresh_ticks,
            partitions_owned=self.owned(member.member_id),
            capacity=member.capacity,
            zone=member.zone,
            node=member.node,
            last_heard_ms=member.silent_ms if member.session else -1,
            version="1.0.0",
            address="",
            lag=member.fresh_ticks,
        )

    # --- admin calls

    def changed(self) -> None:
        self.config_index += 1

    def call(self, action: LeaderCall) -> None:
        """Run a call of the leader's admin API. Raises RefusedError with the reason."""
        match action:
            case SetIntent(member_id, intent, expected):
                self.set_intent(member_id, intent, expected)
            case DescribeMember(member_id, zone, capacity, node):
                if (member := self.members.get(member_id)) is None:
                    raise RefusedError("UNKNOWN_MEMBER")
                member.zone, member.capacity, member.node = zone, capacity, node
                self.changed()
            case SetPolicy(policy):
                self.policy = policy
                self.changed()
            case TransferLeader(to):
                self.transfer(to)

    def set_intent(self, member_id: int, intent: Intent, expected: int) -> None:
        if expected not in (0, self.config_index):
            raise RefusedError("CONFLICT")
        if member_id not in self.members:
            raise RefusedError("UNKNOWN_MEMBER")
        self.members[member_id].intent = intent
        self.changed()

    def transfer(self, to: int) -> None:
        transferee = self.members.get(to)
        if transferee is None or transferee.role is not Role.VOTER or to not in self.alive:
            raise RefusedError("INVALID_ARGUMENT")
        self.leader, self.term = to, self.term + 1

    def force(self, survivor: int) -> None:
        self.incarnation += 1
        for member in self.members.values():
            member.role = Role.VOTER if member.member_id == survivor else None
        self.changed()

    # --- time

    def tick(self, processes: list[Process]) -> None:
        """Advance by one tick, in which `processes` are running and can reach each other."""
        own = [p for p in processes if p.disk.cluster_id == self.cluster_id]
        running = {p.disk.member_id: p for p in own if p.disk.incarnation == self.incarnation}
        self.alive = {m for m in running if m in self.members}
        self._elect()
        if not self.leader:
            return
        self._sessions(running)
        self._join([p for p in processes if not p.disk.cluster_id])
        for _ in range(self.changes_per_tick):
            if not self._vote():
                break
        self._move()

    def _elect(self) -> None:
        led = self.leader in self.alive and self.members[self.leader].role is Role.VOTER
        if led and self.has_majority():
            return
        self.leader = 0
        if not self.has_majority():
            self.leaderless_ticks = 0
            return
        self.leaderless_ticks += 1
        if self.leaderless_ticks < ELECTION_TICKS:
            return
        fit = [m.member_id for m in self.voters() if m.member_id in self.alive]
        self.leader, self.term, self.leaderless_ticks = min(fit), self.term + 1, 0
        for member in self.members.values():
            member.silent_ms = 0  # a new leader restarts every member's lease

    def _sessions(self, running: dict[int, Process]) -> None:
        for member in self.members.values():
            process = running.get(member.member_id)
            if process is None:
                member.silent_ms += self.tick_ms
                member.worker = member.draining = False
                if member.silent_ms > LEASE_MS:
                    self.end_session(member)
                continue
            member.silent_ms = 0
            member.worker, member.draining = process.worker, process.draining
            member.fresh_ticks = max(0, member.fresh_ticks - 1)
            if member.intent is Intent.REMOVE and not self.owned(member.member_id):
                member.removed_ms += self.tick_ms
                if member.removed_ms > REMOVAL_GRACE_MS:
                    self.end_session(member)
            elif not member.session and member.intent is not Intent.REMOVE:
                member.session = self.next_session
                self.next_session += 1

    def end_session(self, member: Member) -> None:
        member.session = 0
        self.owners = [0 if owner == member.member_id else owner for owner in self.owners]

    def _join(self, blank: list[Process]) -> None:
        for process in blank:
            former = [
                m
                for m in self.members.values()
                if m.name == process.name and m.intent is not Intent.REMOVE
            ]
            if any(m.session for m in former):
                continue
            for member in former:
                member.intent = Intent.REMOVE
            self.admit(process)

    def admit(self, process: Process, role: Role = Role.LEARNER) -> Member:
        """Add a sidecar with a blank disk as a new member."""
        member = Member(self.next_member, process.name, role)
        self.next_member += 1
        process.disk.member_id = member.member_id
        process.disk.cluster_id = self.cluster_id
        process.disk.incarnation = self.incarnation
        self.members[member.member_id] = member
        self.alive.add(member.member_id)
        self.changed()
        return member

    # --- the leader's voter controller

    def _vote(self) -> bool:
        """Take the controller's next step, and return whether it changed the configuration."""
        action = voter_rules.next_action(self._membership())
        match action:
            case voter_rules.Promote(members):
                for member in members:
                    self.members[member].role = Role.VOTER
            case voter_rules.Demote(members):
                for member in members:
                    self.members[member].role = Role.LEARNER
            case voter_rules.Replace(voter, learner):
                self.members[voter].role = Role.LEARNER
                self.members[learner].role = Role.VOTER
            case voter_rules.Remove(member):
                self.end_session(self.members[member])
                del self.members[member]
            case voter_rules.TransferLeader(to):
                self.leader, self.term = to, self.term + 1
                return False
            case None:
                return False
        self.changed()
        return True

    def _membership(self) -> voter_rules.Membership:
        def ids(role: Role) -> tuple[MemberId, ...]:
            return tuple(MemberId(m.member_id) for m in self.members.values() if m.role is role)

        return voter_rules.Membership(
            leader=MemberId(self.leader),
            conf=ConfState(voters=ids(Role.VOTER), learners=ids(Role.LEARNER)),
            commit=LogIndex(1_000),
            members={MemberId(m.member_id): self._candidate(m) for m in self.members.values()},
            policy=_table_policy(self.policy),
            changing=False,
        )

    def _candidate(self, member: Member) -> voter_rules.Candidate:
        return voter_rules.Candidate(
            zone=member.zone,
            node=member.node or "",
            stopping=member.draining,
            intent=_TABLE_INTENTS[member.intent],
            match=LogIndex(1 if member.fresh_ticks else 1_000),
            heard_ms_ago=member.silent_ms,
            live=member.member_id in self.alive,
            session_open=bool(member.session),
            owns_partitions=bool(self.owned(member.member_id)),
            session=member.session,
        )

    # --- partitions

    def _move(self) -> None:
        for _ in range(self.moves_per_tick):
            partition = self._next_partition()
            if partition is None:
                return
            self.owners[partition] = self._least_loaded()

    def _next_partition(self) -> int | None:
        """Return the next partition to move: unowned ones first, then drains, then balancing."""
        receivers = self._receivers()
        if receivers and 0 in self.owners:
            return self.owners.index(0)
        for partition, owner in enumerate(self.owners):
            if owner and self._sheds(self.members[owner]):
                return partition
        if not receivers:
            return None
        loads = {m.member_id: self.owned(m.member_id) for m in receivers}
        heaviest = max(loads, key=lambda m: loads[m])
        if loads[heaviest] - min(loads.values()) <= 1:
            return None
        return self.owners.index(heaviest)

    def _receivers(self) -> list[Member]:
        return [
            m
            for m in self.members.values()
            if m.session and m.intent is Intent.NONE and m.worker and not m.draining
        ]

    def _sheds(self, member: Member) -> bool:
        leaving = member.intent in (Intent.DRAIN, Intent.REMOVE)
        return bool(member.session) and (leaving or member.draining or not member.worker)

    def _least_loaded(self) -> int:
        receivers = self._receivers()
        if not receivers:
            return 0
        return min(receivers, key=lambda m: (self.owned(m.member_id), m.member_id)).member_id


def _table_policy(policy: Policy) -> TablePolicy:
    return TablePolicy(
        strategy=Strategy(policy.strategy.value),
        voters_max=policy.voters_max,
        voter_replace_after_ms=policy.voter_replace_after_ms,
    )
