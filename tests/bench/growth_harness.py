"""Many members in one process, in steps of one virtual millisecond.

A frame or a disk write takes one step. Workers start and release partitions immediately. Nothing is
checked or recorded, so a step's CPU time is the product's alone. Only members with a tick or
input take a step. The first FULL_MEMBERS and the last are whole members, the others `LightMember`s.
"""

import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from parti_raft.replica.values import PersistJob, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.ids import MemberId, WorkerId
from parti_shard.leases.own_session import Profile
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.limits import LeaseTimes
from parti_shard.member.effects import Effects, PeerFrame
from parti_shard.member.member import Member
from parti_shard.member.settings import MemberSettings
from parti_shard.messages.batches import WorkerInput
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from tests.bench.growth_learner import LightMember, Rows

TICK_MS = 50
LEASE_MS = 2_000
VOTERS = 3
FULL_MEMBERS = 10
WAIT_MS_MAX = 120_000
_WORKER = WorkerId(1)


@dataclass
class Node:
    """A member and the input that is pending for its next step."""

    member: Member | LightMember
    frames: list[tuple[MemberId, PeerFrame]] = field(default_factory=list)
    jobs: list[PersistJob] = field(default_factory=list)


class Cluster:
    """A simulated cluster led by member 1. Callers reset `leader_steps_s` and `sent_bytes`."""

    def __init__(self, members: int, partitions: int) -> None:
        ids = [MemberId(number) for number in range(1, members + 1)]
        snapshot = first_snapshot(ids, partitions)
        full = {me: new_member(me, snapshot) for me in {*ids[:FULL_MEMBERS], ids[-1]}}
        self.leader = full[ids[0]]
        self._rows = Rows(full[ids[1]].table)
        voters = snapshot.conf_state.voters
        self.nodes = {me: Node(full.get(me) or LightMember(me, voters, self._rows)) for me in ids}
        self._due = set(ids)  # the members that have input for the next step
        self._ticking: dict[int, set[MemberId]] = defaultdict(set)
        for me in ids:
            self._ticking[-7 * me % TICK_MS].add(me)  # staggered per member
        self.now_ms = 1
        self.leader_steps_s: list[float] = []
        self.sent_bytes = 0

    def attach_worker(self, member: int) -> None:
        found = self.nodes[MemberId(member)].member
        if isinstance(found, LightMember):
            found.worker_ready = True
        else:
            found.router.attach_worker(_WORKER, "worker", 100, 10, self.now_ms)
        self._due.add(found.me)

    def spread_renewals(self) -> None:
        """Stagger the lease renewals: real members rarely renew together and share a read round."""
        begun_ms, every_ms = self.now_ms, LeaseTimes(LEASE_MS).renew_every_ms
        for count, (me, node) in enumerate(self.nodes.items(), 1):
            node.member.session.leader_changed()  # it renews at once
            self._due.add(me)
            self.run(begun_ms + count * every_ms // len(self.nodes) - self.now_ms)

    def run(self, for_ms: int) -> None:
        for _ in range(for_ms):
            self.now_ms += 1
            ticking = self._ticking[self.now_ms % TICK_MS]
            due, self._due = sorted(self._due | ticking), set()
            sent = [(me, self._timed_step(me, ticks=me in ticking)) for me in due]
            for sender, frames in sent:
                for to, frame in frames.items():
                    self.sent_bytes += sum(map(len, (*frame.raft, *frame.session)))
                    if to in self.nodes:
                        self.nodes[to].frames.append((sender, frame))
                        self._due.add(to)

    def wait(self, condition: Callable[[], bool]) -> int:
        """Advance time until the condition holds; return the virtual milliseconds that passed."""
        begun_ms = self.now_ms
        while not condition():
            assert self.now_ms - begun_ms < WAIT_MS_MAX, self.leader.coordinator.event_log()
            self.run(10)
        return self.now_ms - begun_ms

    def _timed_step(self, me: MemberId, *, ticks: bool) -> dict[MemberId, PeerFrame]:
        node = self.nodes.get(me)
        if node is None:
            return {}
        if node.member is not self.leader:
            return self._step(node, ticks=ticks)
        begun_s = time.thread_time()
        frames = self._step(node, ticks=ticks)
        self.leader_steps_s.append(time.thread_time() - begun_s)
        return frames

    def _step(self, node: Node, *, ticks: bool) -> dict[MemberId, PeerFrame]:
        member, now_ms = node.member, self.now_ms
        for job in node.jobs:
            member.persisted(job)
        for sender, frame in node.frames:
            member.receive(sender, frame.raft, frame.session, now_ms)
        if ticks:
            member.tick(now_ms)
        effects = member.poll(now_ms)
        assert not effects.snapshots, "no member lags here"
        node.frames, node.jobs = [], effects.jobs
        renews = isinstance(member, Member) and self._serve_worker(member, effects)
        if renews or node.jobs:
            self._due.add(member.me)
        return effects.frames

    def _serve_worker(self, member: Member, effects: Effects) -> bool:
        """Let the member's worker obey its orders; return whether a renewal is due."""
        now_ms = self.now_ms
        if member.table is self._rows.table:
            self._rows.changed(effects.changed)
        while (orders := member.router.take_worker(_WORKER, now_ms)) is not None:
            released = [(partition, epoch) for partition, epoch, _ in orders.revoke]
            answer = WorkerInput(started=orders.assign, released=released)
            member.router.worker_input(_WORKER, answer, now_ms)
        return member.collect_router_reports(now_ms)


def first_snapshot(ids: list[MemberId], partitions: int) -> Snapshot:
    """Return the snapshot of a cluster that all members have just joined."""
    first, *others = (NewMember(each, f"m{each}", f"host-{each}") for each in ids)
    table = Table.initial("growth", partitions, Policy(voters_max=VOTERS), first, LEASE_MS)
    for new in others:
        table.member_added(LogIndex(0), new)
    table.level = NEWEST_LEVEL
    table.advance(LogIndex(1))
    roles = ConfState(voters=tuple(ids[:VOTERS]), learners=tuple(ids[VOTERS:]))
    return Snapshot(LogIndex(1), Term(1), roles, table.snapshot())


def new_member(me: MemberId, snapshot: Snapshot) -> Member:
    """Return a whole member that starts from `snapshot`. Member 1 campaigns first."""
    return Member(
        me,
        MemberSettings(Profile(f"m{me}", f"host-{me}")),
        RestoredState(
            hard_state=HardState(Term(1), commit=LogIndex(1)),
            snapshot=snapshot,
            floor_index=LogIndex(1),
            floor_term=Term(1),
        ),
        random_timeout=min if me == 1 else max,
        nonce=1_000 * me,
        wall_unix_ms=lambda: 1_700_000_000_000,
    )
