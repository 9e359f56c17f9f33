"""Many real members in one process, in steps of one virtual millisecond.

A frame or a disk write takes one step. Workers start and release partitions immediately. Nothing is
checked or recorded, so a step's CPU time is the product's alone.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field

from parti_raft.replica.values import PersistJob, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.ids import MemberId, WorkerId
from parti_shard.leases.own_session import Profile
from parti_shard.limits import LeaseTimes
from parti_shard.member.effects import PeerFrame
from parti_shard.member.member import Member
from parti_shard.member.settings import MemberSettings
from parti_shard.messages.batches import WorkerInput
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table

TICK_MS = 50
LEASE_MS = 2_000
VOTERS = 3
WAIT_MS_MAX = 120_000
_WORKER = WorkerId(1)


@dataclass
class Node:
    """A member and the input that is pending for its next step."""

    member: Member
    frames: list[tuple[MemberId, PeerFrame]] = field(default_factory=list)
    jobs: list[PersistJob] = field(default_factory=list)
    due: bool = True


class Cluster:
    """A simulated cluster led by member 1. Callers reset `leader_steps_s` and `sent_bytes`."""

    def __init__(self, members: int, partitions: int) -> None:
        ids = [MemberId(number) for number in range(1, members + 1)]
        self.nodes = {me: Node(new_member(me, ids, partitions)) for me in ids}
        self.leader = self.nodes[ids[0]].member
        self.now_ms = 1
        self.leader_steps_s: list[float] = []
        self.sent_bytes = 0

    def attach_worker(self, member: int) -> None:
        node = self.nodes[MemberId(member)]
        node.member.router.attach_worker(_WORKER, "worker", 100, 10, self.now_ms)
        node.due = True

    def spread_renewals(self) -> None:
        """Stagger the lease renewals: real members rarely renew together and share a read round."""
        for node in self.nodes.values():
            node.member.session.leader_changed()  # it renews at once
            node.due = True
            self.run(max(1, LeaseTimes(LEASE_MS).renew_every_ms // len(self.nodes)))

    def run(self, for_ms: int) -> None:
        for _ in range(for_ms):
            self.now_ms += 1
            sent = [(me, self._timed_step(node)) for me, node in self.nodes.items()]
            for sender, frames in sent:
                for to, frame in frames.items():
                    self.sent_bytes += sum(map(len, (*frame.raft, *frame.session)))
                    if to in self.nodes:
                        self.nodes[to].frames.append((sender, frame))

    def wait(self, condition: Callable[[], bool]) -> int:
        """Advance time until the condition holds; return the virtual milliseconds that passed."""
        begun_ms = self.now_ms
        while not condition():
            assert self.now_ms - begun_ms < WAIT_MS_MAX, self.leader.coordinator.event_log()
            self.run(10)
        return self.now_ms - begun_ms

    def _timed_step(self, node: Node) -> dict[MemberId, PeerFrame]:
        ticks = (self.now_ms + 7 * node.member.me) % TICK_MS == 0  # staggered per member
        if not (ticks or node.due or node.frames or node.jobs):
            return {}
        begun_s = time.thread_time()
        frames = self._step(node, ticks=ticks)
        if node.member is self.leader:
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
        effects = member.turn(now_ms)
        assert not effects.snapshots, "no member lags here"
        while (orders := member.router.take_worker(_WORKER, now_ms)) is not None:
            released = [(partition, epoch) for partition, epoch, _ in orders.revoke]
            answer = WorkerInput(started=orders.assign, released=released)
            member.router.worker_input(_WORKER, answer, now_ms)
        node.frames, node.jobs, node.due = [], effects.jobs, member.collect_router_reports(now_ms)
        return effects.frames


def new_member(me: MemberId, ids: list[MemberId], partitions: int) -> Member:
    """Return a member of a cluster that all members have just joined."""
    first, *others = (NewMember(each, f"m{each}", f"host-{each}") for each in ids)
    table = Table.initial("growth", partitions, Policy(voters_max=VOTERS), first, LEASE_MS)
    for new in others:
        table.member_added(LogIndex(0), new)
    table.advance(LogIndex(1))
    roles = ConfState(voters=tuple(ids[:VOTERS]), learners=tuple(ids[VOTERS:]))
    return Member(
        me,
        MemberSettings(Profile(f"m{me}", f"host-{me}")),
        RestoredState(
            hard_state=HardState(Term(1), commit=LogIndex(1)),
            snapshot=Snapshot(LogIndex(1), Term(1), roles, table.snapshot()),
            floor_index=LogIndex(1),
            floor_term=Term(1),
        ),
        random_timeout=min if me == ids[0] else max,
        nonce=1_000 * me,
        wall_unix_ms=lambda: 1_700_000_000_000,
    )
