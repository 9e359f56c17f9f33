"""Whole members that leave: told to stop, to be removed, or taken out without hearing of it."""

from __future__ import annotations

from collections import Counter

import pytest

from parti_raft.types import LogIndex
from parti_shard.errors import Reason
from parti_shard.ids import NO_MEMBER, NO_SESSION, MemberId, PartitionId, SessionId
from parti_shard.leases.own_session import REQUEST_AGAIN_MS
from parti_shard.protocol.member_frames import (
    Proposed,
    Renew,
    RenewRefusal,
    RenewRefused,
    encode_frame,
)
from parti_shard.state_machine.commands import (
    Cause,
    Grant,
    Intent,
    Rejection,
    SetIntent,
)
from parti_shard.state_machine.history import Change
from parti_shard.state_machine.policy import Policy
from tests.parti_shard.member.test_member import owned, settled
from tests.parti_shard.member_world import PARTITIONS, TICK_MS, A, B, C, D, World


def test_a_drained_member_hands_everything_over_without_a_gap_and_closes() -> None:
    world = settled()
    mine, session = owned(world, C), world.session(C)
    world.up(C).session.draining = True
    world.turn(world.nodes[C])
    world.wait(lambda: not world.up(C).owns_anything, 1_000)
    assert world.live(C)
    world.up(C).close_session(world.clock(C))
    world.turn(world.nodes[C])
    assert not world.up(C).router.worker_ready  # no gate opens again, whoever attaches
    assert not world.up(C).router.worker_attached
    world.wait(lambda: world.up(C).session.is_closed, 10)
    assert session not in world.up(A).table.sessions
    assert C not in world.served_by()
    assert world.all_served()
    causes = Counter(world.up(A).table.history[p][-1].cause.label for p in mine)
    assert causes == {"drain": len(mine)}
    world.run(3_000)
    assert world.session(C) == NO_SESSION


def test_a_grant_that_crosses_a_close_is_handed_over_first() -> None:
    """Whoever has applied it may have sent a message to the new owner: that must be answered."""
    world = settled(A, B)
    for member in (A, B):
        world.detach(member)
    world.wait(lambda: not any(world.up(A).table.owner), 10_000)
    late = Grant(PartitionId(0), world.up(A).table.epoch[0], B, world.session(B), Cause.ORPHAN)
    world.propose(A, "late", late)
    world.up(B).close_session(world.clock(B))
    world.turn(world.nodes[B])
    took_ms = world.wait(lambda: world.up(B).session.is_closed, 1_000)
    assert took_ms < REQUEST_AGAIN_MS  # the refusal is heard, not waited out
    table = world.up(A).table
    assert table.rejections[Rejection.OWNS_PARTITIONS] == 1
    changes = [entry.change for entry in table.history[0][-3:]]
    assert changes == [Change.GRANTED, Change.REVOKED, Change.RELEASED]


def test_without_heirs_a_drained_member_lets_go_all_the_same() -> None:
    world = settled(A)
    world.up(A).session.draining = True
    world.turn(world.nodes[A])
    world.wait(lambda: not world.up(A).owns_anything, 1_000)
    assert world.served_by() == [NO_MEMBER] * PARTITIONS
    assert world.up(A).draining


def test_the_leader_closes_its_own_session_and_leads_on() -> None:
    world = settled()
    world.up(A).close_session(world.clock(A))
    world.turn(world.nodes[A])
    world.wait(lambda: world.up(A).session.is_closed, 100)
    world.wait(lambda: A not in world.served_by() and world.all_served(), 1_000)
    assert world.leader == A


@pytest.mark.parametrize("closing", [False, True])
def test_whoever_was_taken_out_unheard_is_told_when_it_speaks_again(closing: bool) -> None:  # noqa: FBT001
    world = settled(A, policy=Policy(voters_max=1))
    world.join(B, via=A)
    world.wait(world.settled)
    world.cut = {B}
    world.propose(A, "remove", SetIntent(B, Intent.REMOVE))
    world.wait(lambda: B not in world.up(A).table.members, 5_000)
    if closing:  # as by a drain
        world.up(B).close_session(world.clock(B))
        world.turn(world.nodes[B])
    world.run(REQUEST_AGAIN_MS)
    assert world.session(B) != NO_SESSION or closing
    assert not world.nodes[B].effects.removed
    world.cut.clear()
    world.wait(lambda: world.nodes[B].effects.removed, REQUEST_AGAIN_MS + 2 * TICK_MS)
    assert B in world.up(B).table.members  # nobody has sent it the entry


@pytest.mark.parametrize("change", ["none", "transfer", "crash"])
@pytest.mark.parametrize("gone", [C, D])
def test_whoever_was_taken_out_unheard_asks_others_than_its_leader_of_then(
    gone: MemberId, change: str
) -> None:
    """A voter knows that its leader is silent, since it campaigns; a learner does not."""
    world = settled(A, B, C, policy=Policy(voters_max=3))
    world.join(D, via=A)
    world.wait(world.settled)
    world.cut = {gone}
    world.propose(A, "remove", SetIntent(gone, Intent.REMOVE))
    world.wait(lambda: gone not in world.up(A).table.members, 10_000)
    if change == "crash":
        world.crash(A)
    elif change == "transfer":
        world.up(A).transfer_leader(B)
        world.turn(world.nodes[A])
    world.wait(lambda: world.leader != A if change != "none" else world.leader == A, 10_000)
    world.cut.clear()
    world.wait(lambda: world.nodes[gone].effects.removed, 10_000)


def test_whoever_comes_back_without_a_leader_asks_all_others() -> None:
    """Meanwhile one that had no vote may lead, and look for it at its former address."""
    world = settled(A, B, C, policy=Policy(voters_max=3))
    world.join(D, via=A)
    world.wait(world.settled)
    world.cut = {C}
    world.restart(C)
    back_ms = world.now_ms
    world.run(3 * REQUEST_AGAIN_MS)
    asked = {to for at_ms, sender, to, _ in world.said if sender == C and at_ms >= back_ms}
    assert asked == {A, B, D}


@pytest.mark.parametrize("ahead", [0, 1])
def test_only_a_leader_that_knows_all_can_say_who_is_no_member(ahead: int) -> None:
    """One of the past, that slept, answers before it hears of the next and of whom that let in."""
    world = settled()
    leader = world.up(A)
    index = LogIndex(leader.table.applied_index + ahead)
    stranger = Renew(SessionId(0), D, 0, 0, index, worker_ready=False, draining=False)
    leader.receive(D, [], [encode_frame(stranger, 1)], world.clock(A))
    world.turn(world.nodes[A])
    [refused] = [f for _, _, to, f in world.said if to == D and isinstance(f, RenewRefused)]
    assert (refused.reason is RenewRefusal.UNKNOWN_MEMBER) == (not ahead)

    member = world.up(B)
    known = LogIndex(member.table.applied_index - ahead)
    answer = Proposed(1, Reason.UNKNOWN_MEMBER, index=known)
    member.receive(A, [], [encode_frame(answer, 1)], world.clock(B))
    world.turn(world.nodes[B])
    assert world.nodes[B].effects.removed == (not ahead)


def test_a_run_that_begins_outside_of_its_table_knows_that_it_was_removed() -> None:
    world = settled()
    table = world.up(A).table.snapshot()
    world.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    world.wait(lambda: world.nodes[C].effects.removed, 5_000)
    assert world.up(C).table.snapshot() != table
    world.nodes[C].effects.removed = False
    world.up(C)._members_seen = frozenset()  # as at the beginning of a run
    world.up(C)._roster_seen = -1
    world.up(C)._followed_index = -1
    world.turn(world.nodes[C])
    assert world.nodes[C].effects.removed


def test_a_member_whose_table_has_not_come_yet_is_not_removed() -> None:
    world = World(A)
    world.add(B)
    world.run(500)
    assert not world.nodes[B].effects.removed
    assert not world.up(B).table.partitions
