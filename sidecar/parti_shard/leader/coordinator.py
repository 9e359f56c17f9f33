"""The leader's ownership decisions: which sessions to expire, which partitions to grant or revoke.

The coordinator runs only on a leader that has applied an entry of its own term. It only proposes;
the table validates each command when it is applied. `poll` returns batches, one log entry each, in
this order: expiries with the grants that follow from them; grants of unowned and released
partitions; announcements and revokes.

Failover never waits. Drains and manual moves wait only for the limit on moves in flight.
Rebalancing also waits for coalescing and cooldowns, and until no partition is unowned. A move that
waits for a slow handler does not count against the limit: it would delay all other moves, and a
draining member has little time.

The batches must enter the log in this leader's term or never (see `commands.FORWARDABLE`). A
release is accepted only from the session that owns the partition under exactly that epoch. The
member repeats it in its renewals until its table shows that the epoch has ended.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import chain, takewhile

from parti_kv.store import KvStore
from parti_shard.ids import NO_MEMBER, Epoch, MemberId, PartitionId, SessionId
from parti_shard.leader.announcements import Announcements
from parti_shard.leader.debounce import Coalescing
from parti_shard.leader.load_meter import LoadMeter
from parti_shard.leader.proposals import GRANTS_AT_ONCE, Proposals, cost, entries, moves_at_once
from parti_shard.leader.standings import Standings
from parti_shard.leases.lease import LeaseKeeper
from parti_shard.placement.eligibility import Report, Standing, may_be_urgent
from parti_shard.placement.failing_workers import Judged
from parti_shard.placement.item_weights import ItemWeights
from parti_shard.placement.planning import Plan, PlanInputs, PlannedMove, make_plan, may_split
from parti_shard.protocol.member_frames import Renew, RenewRefusal
from parti_shard.state_machine.commands import Cause, Command, ExpireSession, Grant, Release
from parti_shard.state_machine.table import Phase, Table

EVENT_LOG_LINES_MAX = 256
QUICK_MOVE_MS = 250
_PAUSED_MS_MAX = (1 << 32) - 1  # the largest value that a grant can hold


@dataclass(slots=True)
class CoordinatorStats:
    """Counters of the leader's ownership decisions since the process started."""

    expired: int = 0
    orphans_placed: int = 0
    releases_answered: int = 0
    revokes: int = 0  # moves begun, by a revoke or an announcement
    moves_overdue: int = 0
    rejected: int = 0
    plans: int = 0


class Coordinator:
    """Decides the ownership commands to propose. One per process, idle on followers."""

    def __init__(self, table: Table, keeper: LeaseKeeper, store: KvStore | None = None) -> None:
        self._table = table
        self._keeper = keeper
        self._leading = False
        self._members = Standings(table, keeper)
        self._roster_revision = -1
        # When a report changed that the standings do not reflect yet. All members report at once to
        # a new leader, which judges them once instead of once for each report.
        self._reported_at_ms: int | None = None
        self._free: set[PartitionId] = set()
        self._planned_owners: dict[PartitionId, MemberId] = {}  # planned owners of queued orphans
        self._revoking: dict[PartitionId, int] = {}  # partition -> when this leader saw the revoke
        self._released: dict[PartitionId, tuple[SessionId, Epoch]] = {}
        self._paused_ms: dict[PartitionId, int] = {}  # as reported with each release
        # partition -> start of its cooldown; oldest first
        self._cooling: dict[PartitionId, int] = {}
        self._urgent: deque[PlannedMove] = deque()
        self._urgent_stale = False
        self._improving: deque[PlannedMove] = deque()
        self._window = Coalescing()
        self._proposals = Proposals()
        self.announcements = Announcements(table, self._proposals)
        self._load = LoadMeter()
        self._load_by = table.policy.load_by
        self._items = ItemWeights(KvStore() if store is None else store)
        self.failing_everywhere = self._members.failing_everywhere
        self._event_log: deque[str] = deque(maxlen=EVENT_LOG_LINES_MAX)
        self.stats = CoordinatorStats()

    # -- inputs

    def became_leader(self, now_ms: int) -> None:
        """Start coordinating. Call it once an entry of this leader's term is applied."""
        self.lost_leadership()
        self._leading = True
        self._keeper.became_leader(now_ms, self._table.sessions)
        self._load.begin(self._table.partitions, now_ms)
        self._log_event(now_ms, "leads")
        for partition in map(PartitionId, range(self._table.partitions)):
            self._follow(partition, now_ms)
        self._standings_changed(now_ms)

    def lost_leadership(self) -> None:
        """Clear all state: it may be stale by the time this member leads again."""
        self._leading = False
        self._keeper.lost_leadership()
        self._proposals.clear()
        self._window.clear()
        self._urgent_stale = False
        self._members.clear()
        self._reported_at_ms = None
        self.announcements.clear()
        self._items.clear()
        for kept in (
            self._free,
            self._planned_owners,
            self._revoking,
            self._released,
            self._paused_ms,
            self._cooling,
            self._urgent,
            self._improving,
        ):
            kept.clear()

    def renewal(self, renew: Renew, now_ms: int) -> RenewRefusal | None:
        """Record a renewal and its report. Return a refusal, or None if a read round will
        answer.
        """
        refusal = self._keeper.received(
            renew.session, renew.member, renew.seq, renew.acknowledged_seq, now_ms
        )
        if refusal is not None:
            return refusal
        if self._members.record(renew, now_ms):
            self._reported_at_ms = now_ms
        paused = dict(renew.paused)
        for partition, epoch in renew.released:
            if partition < self._table.partitions:
                self._released[partition] = (renew.session, epoch)
                self._paused_ms[partition] = min(paused.get(partition, 0), _PAUSED_MS_MAX)
        self._load.add(renew.load)
        return None

    def table_changed(self, partitions: Iterable[PartitionId], now_ms: int) -> None:
        """Update the coordinator's state from the table. Call it after entries are applied."""
        if not self._leading:
            return
        if self._table.roster_revision == self._roster_revision:  # otherwise they are judged below
            self._judge_reports()
        load_by, self._load_by = self._load_by, self._table.policy.load_by
        if len(self._load.loads) != self._table.partitions or load_by is not self._load_by:
            self._load.begin(self._table.partitions, now_ms)
        for partition in partitions:
            self._proposals.settle(partition)
            self._follow(partition, now_ms)
        if self._table.roster_revision != self._roster_revision:
            self._keeper.sessions_changed(now_ms, self._table.sessions)
            self._standings_changed(now_ms)

    def discount_pause(self, now_ms: int) -> None:
        """Keep a pause of this leader from ending sessions. Call it before each `poll`."""
        if paused_ms := self._keeper.discount_pause(now_ms):
            for partition, since_ms in self._revoking.items():
                self._revoking[partition] = min(now_ms, since_ms + paused_ms)

    def rejected(self, command: Command) -> None:
        """Note that the table rejected a command, so that the decision is made again."""
        self.stats.rejected += 1
        self._proposals.failed(command)

    def dropped(self, batch: Sequence[Command]) -> None:
        """Note that a batch did not reach the log."""
        for command in batch:
            self._proposals.failed(command)
        self._urgent_stale = True

    # -- outputs

    def poll(self, now_ms: int) -> list[list[Command]]:
        """Return the batches to be proposed now, in this order, one entry each."""
        if not self._leading:
            return []
        self._judge_reports()
        self._proposals.expire(now_ms)
        self._cool_down(now_ms)
        if self._members.flapping.end_waits(now_ms):
            self._standings_changed(now_ms)
        if self._load.close_window(now_ms) and self._table.policy.load_aware:
            self._window.note(now_ms)
        if self._items.step(self._table.partitions):
            self._window.note(now_ms)
        self._stop_overdue(now_ms)
        batches: list[list[Command]] = []
        for commands in (self._expire(now_ms), self._place(now_ms), self._move(now_ms)):
            if commands:
                self._proposals.add(commands, now_ms)
                batches.extend(entries(commands))
        if self.announcements.since_ms:
            commands = self.announcements.due(self._members.of, now_ms)
            self._proposals.add(commands, now_ms)
            batches.extend(entries(commands))
        return batches

    def plan(self) -> list[PlannedMove]:
        """Return the moves that placement would make without cooldowns and limits (a dry run)."""
        plan = self._make_plan(respect_cooldown=False)
        moves = plan.orphans + plan.urgent
        return moves + plan.improving if self._table.policy.rebalance else moves

    def waiting(self) -> list[PlannedMove]:
        """Return the rebalancing moves that are not made because the policy disables
        rebalancing.
        """
        if self._table.policy.rebalance:
            return []
        return self._make_plan(respect_cooldown=False).improving

    def judge_now(self) -> Judged:
        """Return each member's standing with its reason, including the changes since the tick."""
        return self._members.judge_all()

    def standing(self, member: MemberId) -> tuple[Standing, str] | None:
        """Return a member's placement standing and the reason; None on a follower."""
        self._judge_reports()
        if member not in self._members.of:
            return None
        return self._members.of[member], self._members.reasons[member]

    def flapping(self) -> dict[MemberId, str]:
        """Return the members that wait because they lost their leases, with the reasons."""
        self._judge_reports()
        return self._members.waiting

    def report(self, member: MemberId) -> Report | None:
        return self._members.reports.get(member)

    def not_taken_by(self, partition: PartitionId) -> list[MemberId]:
        """Return the members whose workers repeatedly failed to start this partition."""
        return [
            m
            for m, report in sorted(self._members.reports.items())
            if partition in report.not_taken
        ]

    def under_way(self, partition: PartitionId) -> Command | None:
        return self._proposals.of(partition)

    def event_log(self) -> list[str]:
        return list(self._event_log)

    @property
    def leading(self) -> bool:
        return self._leading

    def _quick_moves(self, now_ms: int) -> int:
        """Count the moves in flight, except those that have taken longer than QUICK_MOVE_MS."""
        targets, begun_ms = self._table.target, now_ms - QUICK_MOVE_MS
        begun = chain(self._revoking.items(), self.announcements.since_ms.items())
        quick = sum(1 for p, since_ms in begun if targets[p] and since_ms > begun_ms)
        return quick + self._proposals.moving

    def check_invariants(self) -> None:
        self._proposals.check_invariants()
        self._keeper.check_invariants()
        if not self._leading:
            kept = (self._free, self._revoking, self._released, self._urgent)
            assert not any(kept), kept
            return
        phases = self._table.phase
        free = {p for p, phase in enumerate(phases) if phase == Phase.FREE}
        assert self._free == free - self._table.splits.unborn.keys()
        revoking = {p for p, phase in enumerate(phases) if phase == Phase.REVOKING}
        assert self._revoking.keys() == revoking, (self._revoking, revoking)
        assert self.announcements.since_ms.keys() == self._table.announced.keys()
        assert self.announcements.obsolete <= self.announcements.since_ms.keys()
        if self._reported_at_ms is None and self._roster_revision == self._table.roster_revision:
            self._members.check_invariants()

    # -- following the table

    def _follow(self, partition: PartitionId, now_ms: int) -> None:
        table = self._table
        if partition in table.splits.unborn:
            return
        phase = table.phase[partition]
        self._free.discard(partition)
        self._revoking.pop(partition, None)
        self._follow_announcement(partition, now_ms)
        if phase == Phase.FREE:
            self._free.add(partition)
            self._window.note(now_ms)
        elif phase == Phase.REVOKING:
            self._revoking[partition] = now_ms
        elif partition not in table.announced:
            self._follow_owned(partition, now_ms)

    def _follow_announcement(self, partition: PartitionId, now_ms: int) -> None:
        members, target = self._members, self._table.target[partition]
        # A partition whose preparation has killed its target's worker must not try the next one.
        takers = {target} if members.keeps_suspect(target, partition) else members.receivers
        self.announcements.follow(partition, members.of, takers, now_ms)
        self._urgent_stale |= partition in self.announcements.obsolete

    def _follow_owned(self, partition: PartitionId, now_ms: int) -> None:
        table, owner = self._table, self._table.owner[partition]
        if table.history[partition][-1].cause is Cause.REBALANCE and table.policy.rebalance:
            self._cooling.pop(partition, None)
            self._cooling[partition] = now_ms
        else:
            self._window.note(now_ms)  # replan: a move planned for it may be obsolete
        pinned = table.pins.get(partition, owner)
        if pinned != owner or owner not in self._members.receivers:
            self._urgent_stale = True

    def _judge_reports(self) -> None:
        if self._reported_at_ms is not None:
            self._standings_changed(self._reported_at_ms)

    def _standings_changed(self, now_ms: int) -> None:
        """Reevaluate every member and replan: urgent moves at once, rebalancing after a delay."""
        self._reported_at_ms = None
        self._roster_revision = self._table.roster_revision
        for member, reason in self._members.reevaluate(now_ms).items():
            self._log_event(now_ms, f"member {member:#x} {reason}")
        for partition in list(self.announcements.since_ms):
            self._follow_announcement(partition, now_ms)
        self._urgent_stale = True
        self._improving.clear()
        self._planned_owners.clear()
        self._window.note(now_ms)

    def _make_plan(
        self,
        ended: AbstractSet[SessionId] = frozenset(),
        released: AbstractSet[PartitionId] = frozenset(),
        *,
        respect_cooldown: bool = True,
    ) -> Plan:
        self._judge_reports()
        self.stats.plans += 1
        given = PlanInputs(
            standings=self._members.of,
            ended=ended,
            released=released,
            cooling=frozenset(self._cooling) if respect_cooldown else frozenset(),
            announced=self._table.announced.keys() - self.announcements.obsolete,
            load=self._load.loads if self._table.policy.load_aware else None,
            weights=self._items.sums,
            failed=self._members.failed,
            crashed=self._members.crashed,
        )
        return make_plan(self._table, given)

    def _cool_down(self, now_ms: int) -> None:
        if not self._cooling:
            return
        cooldown_ms = self._table.policy.partition_cooldown_ms
        over = takewhile(lambda each: now_ms - each[1] >= cooldown_ms, self._cooling.items())
        for partition, _ in list(over):
            del self._cooling[partition]
            self._window.note(now_ms)

    # -- sessions

    def _stop_overdue(self, now_ms: int) -> None:
        """Stop renewing sessions that missed a move's deadline, so that their partitions move.

        An owner that cuts its worker off in time may still have to wait for that worker's lease.
        """
        allowed_ms = self._table.policy.move_deadline_ms + self._table.lease_ttl_ms
        for partition, since_ms in self._revoking.items():
            if now_ms - since_ms < allowed_ms:
                return
            session = self._table.session[partition]
            if partition in self._released or self._keeper.is_stopped(session):
                continue
            self._keeper.stop(session)
            self.stats.moves_overdue += 1
            self._log_event(now_ms, f"partition {partition} overdue, session {session} is stopped")
            self._standings_changed(now_ms)

    def _expire(self, now_ms: int) -> list[Command]:
        over = [s for s in self._keeper.expirable(now_ms) if not self._proposals.has_session(s)]
        if not over:
            return []
        for session in over:
            self._members.flapping.expired(self._table.sessions[session], session, now_ms)
        self._standings_changed(now_ms)
        ended = frozenset(over)
        plan = self._make_plan(ended)
        commands: list[Command] = [ExpireSession(session) for session in over]
        room = GRANTS_AT_ONCE - len(commands)
        for move in plan.orphans:
            if self._table.session[move.partition] in ended and move.target:
                if isinstance(self._proposals.of(move.partition), Grant):
                    continue
                commands.append(self._grant(move.partition, move.target, Cause.EXPIRED))
                room -= cost(self._table, (move.partition,))
                if room <= 0:
                    break  # the expiry frees the other partitions, which are granted later
        self.stats.expired += len(over)
        self._log_event(now_ms, f"expires sessions {over} with {len(commands) - len(over)} grants")
        return commands

    # -- released and unowned partitions

    def _place(self, now_ms: int) -> list[Command]:
        """Return the commands that grant released and unowned partitions."""
        if not (self._released or self._free):
            self._planned_owners.clear()
            return []
        answers = {
            partition: self._answer_release(partition, now_ms)
            for partition in self._proposals.releases(self._table, self._released)
        }
        commands: list[Command] = [a for a in answers.values() if isinstance(a, Grant)]
        unplaced = {p: cause for p, cause in answers.items() if isinstance(cause, Cause)}
        if unplaced or not self._free:
            self._planned_owners.clear()
        if self._members.receivers and self._free:
            free = self._proposals.portion(self._table, self._free)
            unplaced.update(dict.fromkeys(free, Cause.ORPHAN))
        if unplaced:
            commands.extend(self._grant_planned(unplaced))
            self.stats.orphans_placed += len(unplaced)
            self._log_event(now_ms, f"places {len(unplaced)} partitions")
            self._window.note(now_ms)
        return commands

    def _answer_release(self, partition: PartitionId, now_ms: int) -> Grant | Cause | None:
        """Answer a release: a grant, the cause with which to place it again, or None to wait."""
        table = self._table
        session, epoch = self._released[partition]
        if epoch > table.epoch[partition]:
            return None  # the reporting member's table is ahead of this one
        if epoch < table.epoch[partition] or session != table.session[partition]:
            del self._released[partition]
            return None
        if self._proposals.of(partition) is not None:
            return None  # wait for the pending command; the owner may already have applied it
        self.stats.releases_answered += 1
        revoking = table.phase[partition] == Phase.REVOKING or partition in table.announced
        successor = table.target[partition] if revoking else table.owner[partition]
        cause = table.history[partition][-1].cause if revoking else Cause.WORKER_REPLACED
        cause = table.announced.get(partition, cause)
        if cause is Cause.SPLIT and may_split(self._members.of.get(successor)):
            return self._grant(partition, successor, cause)
        if self._members.keeps_suspect(successor, partition):
            return self._grant(partition, successor, cause)
        if successor in self._members.receivers:
            next_successor = self.failing_everywhere.successor(
                partition, successor, self._members.receivers, now_ms
            )
            if revoking or next_successor == successor:
                return self._grant(partition, successor, cause)
            return self._grant(partition, next_successor, Cause.NO_WORKER)
        return cause if revoking else Cause.NO_WORKER

    def _grant_planned(self, unplaced: Mapping[PartitionId, Cause]) -> list[Command]:
        """Grant the partitions to their planned owners; release those that no member can own."""
        table, targets = self._table, self._planned_owners
        if not unplaced.keys() <= targets.keys():
            targets = self._make_plan(released=unplaced.keys()).targets
            self._planned_owners = targets if cost(table, self._free) > GRANTS_AT_ONCE else {}
        commands: list[Command] = []
        for partition, cause in unplaced.items():
            target = targets.get(partition, NO_MEMBER)
            if target in self._members.receivers:
                commands.append(self._grant(partition, target, cause))
            elif table.phase[partition] != Phase.FREE:
                epoch, session = table.epoch[partition], table.session[partition]
                commands.append(Release(partition, epoch, session))
        return commands

    def _grant(self, partition: PartitionId, member: MemberId, cause: Cause) -> Grant:
        session = self._table.members[member].session
        paused_ms = self._paused_ms.get(partition, 0) if partition in self._table.announced else 0
        return Grant(partition, self._table.epoch[partition], member, session, cause, paused_ms)

    # -- moves

    def _move(self, now_ms: int) -> list[Command]:
        if self._urgent_stale:
            self._urgent_stale = False
            needed = may_be_urgent(self._table, self._members.of)
            self._urgent = deque(self._make_plan().urgent if needed else ())
        self._plan_improvements(now_ms)
        if not (self._urgent or self._improving):
            return []
        budget = moves_at_once(self._table) - self._quick_moves(now_ms)
        commands: list[Command] = []
        for moves in (self._urgent, self._improving):
            while moves and (budget > 0 or moves[0].target == NO_MEMBER):
                move = moves.popleft()
                if self._is_still_valid(move):
                    commands.append(self.announcements.begin(move))
                    budget -= move.target != NO_MEMBER
        self.stats.revokes += len(commands)
        return commands

    def _improvement_due_ms(self) -> int | None:
        """Return when to rebalance; None while rebalancing is disabled or blocked."""
        policy = self._table.policy
        if not policy.rebalance or self._free or self._urgent or not self._items.complete:
            return None
        if policy.load_aware and not self._load.measured:
            return None
        return self._window.due_ms(policy.coalesce_quiet_ms, policy.coalesce_max_ms)

    def _plan_improvements(self, now_ms: int) -> None:
        due_ms = self._improvement_due_ms()
        if due_ms is None or now_ms < due_ms:
            return
        if any(self._keeper.is_stopped(session) for session in self._table.sessions):
            return
        self._window.clear()
        plan = self._make_plan()
        # A return can become possible after the urgent moves were planned, as by a late grant.
        returns = [move for move in plan.urgent if move.cause is Cause.REBALANCE]
        self._improving = deque(returns + plan.improving)
        if self._improving:
            self._log_event(now_ms, f"rebalances {len(self._improving)} partitions")

    def _is_still_valid(self, move: PlannedMove) -> bool:
        """Return whether a queued move is still valid for the current table."""
        table, partition = self._table, move.partition
        if table.phase[partition] != Phase.OWNED or table.owner[partition] != move.source:
            return False
        if partition in self._released or self._proposals.of(partition) is not None:
            return False
        if partition in table.announced and partition not in self.announcements.obsolete:
            return False
        if move.cause is Cause.SPLIT:
            return partition in table.splits.pending
        return not move.target or move.target in self._members.receivers

    def _log_event(self, now_ms: int, line: str) -> None:
        self._event_log.append(f"{now_ms} ms: {line}")
