"""Members that leave: by shutdown, by removal, or removed without learning of it."""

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
from tests.parti_shard.member.settled_members import owned, settled
from tests.parti_shard.member_harness import PARTITIONS, TICK_MS, A, B, C, D, Harness


@pytest.mark.slow
def test_a_drained_member_hands_everything_over_without_a_gap_and_closes() -> None:
    harness = settled()
    mine, session = owned(harness, C), harness.session(C)
    harness.up(C).session.draining = True
    harness.poll(harness.nodes[C])
    harness.wait(lambda: not harness.up(C).owns_anything, 1_000)
    assert harness.live(C)
    harness.up(C).close_session(harness.clock(C))
    harness.poll(harness.nodes[C])
    assert not harness.up(C).router.worker_ready  # the gate stays closed for any worker
    assert not harness.up(C).router.worker_attached
    harness.wait(lambda: harness.up(C).session.is_closed, 10)
    assert session not in harness.up(A).table.sessions
    assert C not in harness.served_by()
    assert harness.all_served()
    causes = Counter(harness.up(A).table.history[p][-1].cause.label for p in mine)
    assert causes == {"drain": len(mine)}
    harness.run(3_000)
    assert harness.session(C) == NO_SESSION


@pytest.mark.slow
def test_a_grant_that_crosses_a_close_is_handed_over_first() -> None:
    """An origin that applied the grant may have sent a message, which must be answered."""
    harness = settled(A, B)
    for member in (A, B):
        harness.detach(member)
    harness.wait(lambda: not any(harness.up(A).table.owner), 10_000)
    late = Grant(PartitionId(0), harness.up(A).table.epoch[0], B, harness.session(B), Cause.ORPHAN)
    harness.propose(A, "late", late)
    harness.up(B).close_session(harness.clock(B))
    harness.poll(harness.nodes[B])
    took_ms = harness.wait(lambda: harness.up(B).session.is_closed, 1_000)
    assert took_ms < REQUEST_AGAIN_MS  # it reacts to the refusal instead of timing out
    table = harness.up(A).table
    assert table.rejections[Rejection.OWNS_PARTITIONS] == 1
    changes = [entry.change for entry in table.history[0][-3:]]
    assert changes == [Change.GRANTED, Change.REVOKED, Change.RELEASED]


def test_a_drained_member_releases_even_without_a_successor() -> None:
    harness = settled(A)
    harness.up(A).session.draining = True
    harness.poll(harness.nodes[A])
    harness.wait(lambda: not harness.up(A).owns_anything, 1_000)
    assert harness.served_by() == [NO_MEMBER] * PARTITIONS
    assert harness.up(A).draining


@pytest.mark.slow
def test_the_leader_closes_its_own_session_and_keeps_leading() -> None:
    harness = settled()
    harness.up(A).close_session(harness.clock(A))
    harness.poll(harness.nodes[A])
    harness.wait(lambda: harness.up(A).session.is_closed, 100)
    harness.wait(lambda: A not in harness.served_by() and harness.all_served(), 1_000)
    assert harness.leader == A


@pytest.mark.parametrize("closing", [False, True])
def test_a_member_removed_while_cut_off_learns_of_it_when_it_reconnects(closing: bool) -> None:  # noqa: FBT001
    harness = settled(A, policy=Policy(voters_max=1))
    harness.join(B, via=A)
    harness.wait(harness.settled)
    harness.cut = {B}
    harness.propose(A, "remove", SetIntent(B, Intent.REMOVE))
    harness.wait(lambda: B not in harness.up(A).table.members, 5_000)
    if closing:  # as by a drain
        harness.up(B).close_session(harness.clock(B))
        harness.poll(harness.nodes[B])
    harness.run(REQUEST_AGAIN_MS)
    assert harness.session(B) != NO_SESSION or closing
    assert not harness.nodes[B].effects.removed
    harness.cut.clear()
    harness.wait(lambda: harness.nodes[B].effects.removed, REQUEST_AGAIN_MS + 2 * TICK_MS)
    assert B in harness.up(B).table.members  # it never received the entry


@pytest.mark.slow_cases
@pytest.mark.parametrize("change", ["none", "transfer", "crash"])
@pytest.mark.parametrize("gone", [C, D])
def test_a_member_removed_while_cut_off_asks_others_than_its_former_leader(
    gone: MemberId, change: str
) -> None:
    """A voter knows that its leader is silent, since it campaigns; a learner does not."""
    harness = settled(A, B, C, policy=Policy(voters_max=3))
    harness.join(D, via=A)
    harness.wait(harness.settled)
    harness.cut = {gone}
    harness.propose(A, "remove", SetIntent(gone, Intent.REMOVE))
    harness.wait(lambda: gone not in harness.up(A).table.members, 10_000)
    if change == "crash":
        harness.crash(A)
    elif change == "transfer":
        harness.up(A).transfer_leader(B)
        harness.poll(harness.nodes[A])
    harness.wait(lambda: harness.leader != A if change != "none" else harness.leader == A, 10_000)
    harness.cut.clear()
    harness.wait(lambda: harness.nodes[gone].effects.removed, 10_000)


@pytest.mark.slow
def test_a_restarted_member_without_a_leader_asks_all_others() -> None:
    """A former learner may lead by now, and know only this member's old address."""
    harness = settled(A, B, C, policy=Policy(voters_max=3))
    harness.join(D, via=A)
    harness.wait(harness.settled)
    harness.cut = {C}
    harness.restart(C)
    back_ms = harness.now_ms
    harness.run(3 * REQUEST_AGAIN_MS)
    asked = {to for at_ms, sender, to, _ in harness.sent_frames if sender == C and at_ms >= back_ms}
    assert asked == {A, B, D}


@pytest.mark.parametrize("ahead", [0, 1])
def test_only_an_up_to_date_leader_can_report_a_removal(ahead: int) -> None:
    """A deposed leader that was paused may answer before it learns of newly admitted members."""
    harness = settled()
    leader = harness.up(A)
    index = LogIndex(leader.table.applied_index + ahead)
    unknown = Renew(SessionId(0), D, 0, 0, index, worker_ready=False, draining=False)
    leader.receive(D, [], [encode_frame(unknown, 1)], harness.clock(A))
    harness.poll(harness.nodes[A])
    [refused] = [
        f for _, _, to, f in harness.sent_frames if to == D and isinstance(f, RenewRefused)
    ]
    assert (refused.reason is RenewRefusal.UNKNOWN_MEMBER) == (not ahead)

    member = harness.up(B)
    known = LogIndex(member.table.applied_index - ahead)
    answer = Proposed(1, Reason.UNKNOWN_MEMBER, index=known)
    member.receive(A, [], [encode_frame(answer, 1)], harness.clock(B))
    harness.poll(harness.nodes[B])
    assert harness.nodes[B].effects.removed == (not ahead)


@pytest.mark.slow
def test_a_run_that_begins_outside_of_its_table_knows_that_it_was_removed() -> None:
    harness = settled()
    table = harness.up(A).table.snapshot()
    harness.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    harness.wait(lambda: harness.nodes[C].effects.removed, 5_000)
    assert harness.up(C).table.snapshot() != table
    harness.nodes[C].effects.removed = False
    harness.up(C)._members_seen = frozenset()  # as at the beginning of a run
    harness.up(C)._roster_seen = -1
    harness.up(C)._followed_index = -1
    harness.poll(harness.nodes[C])
    assert harness.nodes[C].effects.removed


def test_a_member_whose_table_has_not_come_yet_is_not_removed() -> None:
    harness = Harness(A)
    harness.add(B)
    harness.run(500)
    assert not harness.nodes[B].effects.removed
    assert not harness.up(B).table.partitions
