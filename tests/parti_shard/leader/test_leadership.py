"""The leader's duties: which frames it accepts, what it answers, and what it forgets."""

import pytest

from parti_raft.codec import decode_message, encode_message
from parti_raft.errors import DropReason, ProposalDropped
from parti_raft.types import Message, MessageType, Term
from parti_shard.errors import MalformedFrameError, Reason
from parti_shard.ids import NO_MEMBER, NO_SESSION, Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.leader.tags import BatchTag, RoundTag
from parti_shard.leases.lease import ROUNDS_IN_FLIGHT_MAX, STEPS_PER_TTL_MIN
from parti_shard.member.member import Member
from parti_shard.protocol.member_frames import (
    Frame,
    Propose,
    Proposed,
    Renew,
    RenewAck,
    RenewRefusal,
    RenewRefused,
    decode_frame,
    encode_frame,
)
from parti_shard.state_machine.command_codec import encode_batch
from parti_shard.state_machine.commands import (
    Cause,
    Command,
    ExpireSession,
    Grant,
    Intent,
    OpenSession,
    Outcome,
    Rejection,
    Release,
    Revoke,
    SetIntent,
)
from tests.parti_shard.member_harness import TICK_MS, TTL_MS, A, B, C, D, Harness

P0, SESSION = PartitionId(0), SessionId(1)


@pytest.fixture
def harness() -> Harness:
    found = Harness(A, B, C)
    found.wait(found.settled)
    return found


def batch(*commands: Command) -> bytes:
    return encode_batch(1, commands, 1)


def deliver(harness: Harness, to: MemberId, sender: MemberId, *frames: Frame) -> None:
    member = harness.up(to)
    member.receive(sender, [], [encode_frame(frame, 1) for frame in frames], harness.clock(to))


def renewal(harness: Harness, member: MemberId, seq: int = 1_000) -> Renew:
    return Renew(harness.session(member), member, seq, 0, LogIndex(0), True, False)


def answers(member: Member, to: MemberId, now_ms: int) -> list[Frame]:
    """Return the frames that the member's next `poll` sends to `to`."""
    frame = member.poll(now_ms).frames.get(to)
    return [] if frame is None else [decode_frame(data) for data in frame.session]


@pytest.mark.parametrize(
    "command",
    [
        ExpireSession(SESSION),
        Grant(P0, Epoch(1), B, SESSION, Cause.ORPHAN),
        Revoke(P0, Epoch(1), B, Cause.MANUAL),
        Release(P0, Epoch(1), SESSION),
    ],
)
def test_leader_only_commands_are_not_accepted_from_other_members(
    harness: Harness, command: Command
) -> None:
    before = harness.up(A).table.digest()
    handed_over = Propose(1, batch(SetIntent(B, Intent.CORDON), command))
    with pytest.raises(MalformedFrameError, match="only a leader"):
        deliver(harness, A, B, handed_over)
    harness.run(100)
    assert harness.up(A).table.digest() == before


def test_a_member_cannot_renew_for_another(harness: Harness) -> None:
    heard = harness.up(A).leadership.keeper.last_heard_ms(harness.session(C))
    with pytest.raises(MalformedFrameError, match="renews for"):
        deliver(harness, A, B, renewal(harness, C))
    assert harness.up(A).leadership.keeper.last_heard_ms(harness.session(C)) == heard


def test_a_frame_with_an_invalid_part_is_rejected_as_a_whole(harness: Harness) -> None:
    harness.run(50)
    keeper = harness.up(A).leadership.keeper
    heard = keeper.last_heard_ms(harness.session(B))
    with pytest.raises(MalformedFrameError):
        deliver(harness, A, B, renewal(harness, B), Propose(1, b"junk"))
    assert keeper.last_heard_ms(harness.session(B)) == heard
    assert answers(harness.up(A), B, harness.clock(A)) == []


def test_the_outcome_of_a_forwarded_command_is_returned_to_its_sender(harness: Harness) -> None:
    before = len(harness.sent_frames)
    deliver(harness, A, B, Propose(71, batch(SetIntent(C, Intent.CORDON))))
    deliver(harness, A, B, Propose(72, batch(SetIntent(D, Intent.CORDON))))
    harness.poll(harness.nodes[A])
    harness.run(20)
    replies = [
        f for _, _, to, f in harness.sent_frames[before:] if to == B and isinstance(f, Proposed)
    ]
    assert [(f.request_id, f.reason, f.rejection) for f in replies] == [
        (71, Reason.OK, Rejection.NONE),
        (72, Reason.OK, Rejection.UNKNOWN_MEMBER),
    ]
    assert harness.up(B).table.members[C].intent is Intent.CORDON


def test_a_follower_refuses_proposals_and_renewals_at_once(harness: Harness) -> None:
    deliver(harness, B, C, Propose(5, batch(SetIntent(C, Intent.CORDON))), renewal(harness, C))
    refused = answers(harness.up(B), C, harness.clock(B))
    assert refused == [
        Proposed(5, Reason.NO_LEADER),
        RenewRefused(1_000, harness.session(C), RenewRefusal.NOT_LEADER),
    ]


def test_a_proposal_from_an_unknown_member_is_refused(harness: Harness) -> None:
    index = harness.up(A).replica.raw.last_index
    command = OpenSession(D, NO_SESSION, 1, "d", "host-d")
    deliver(harness, A, D, Propose(5, batch(command)))
    known = harness.up(A).table.applied_index
    refused = Proposed(5, Reason.UNKNOWN_MEMBER, index=known)
    assert answers(harness.up(A), D, harness.clock(A)) == [refused]
    assert harness.up(A).replica.raw.last_index == index


def test_a_command_forwarded_to_a_deposed_leader_is_answered(harness: Harness) -> None:
    """The command is queued in the replica when the leader steps down."""
    deliver(harness, A, B, Propose(9, batch(SetIntent(C, Intent.CORDON))))
    harness.up(A).replica.raw._core.become_follower(harness.up(A).replica.raw.term, NO_MEMBER)
    assert answers(harness.up(A), B, harness.clock(A)) == [Proposed(9, Reason.NO_LEADER)]


@pytest.mark.slow
def test_concurrent_renewals_share_a_read_round(harness: Harness) -> None:
    harness.run(3_000)
    keeper = harness.up(A).leadership.keeper
    before, frames_before = keeper.stats.rounds, len(harness.sent_frames)
    deliver(harness, A, B, renewal(harness, B))
    deliver(harness, A, C, renewal(harness, C))
    harness.poll(harness.nodes[A])
    harness.run(10)
    assert keeper.stats.rounds == before + 1
    acks = [
        to for _, _, to, frame in harness.sent_frames[frames_before:] if isinstance(frame, RenewAck)
    ]
    assert sorted(acks) == [B, C]


def test_no_renewal_is_answered_without_a_majority(harness: Harness) -> None:
    harness.cut = {B, C}
    before = len(harness.sent_frames)
    deliver(harness, A, B, renewal(harness, B))
    harness.poll(harness.nodes[A])
    harness.run(900)
    assert not any(isinstance(frame, RenewAck) for _, _, _, frame in harness.sent_frames[before:])


@pytest.mark.slow
def test_a_round_that_the_replica_gives_up_makes_room_for_another(harness: Harness) -> None:
    member = harness.up(A)
    keeper = member.leadership.keeper
    harness.run(3_000)
    harness.lose = lambda _from, _to, frame: isinstance(frame, Renew)
    harness.run(1)
    keeper._rounds.clear()
    contexts = []
    for seq in range(ROUNDS_IN_FLIGHT_MAX):
        assert keeper.received(harness.session(B), B, seq, 0, harness.clock(A)) is None
        context = keeper.begin_round(harness.clock(A))
        assert context is not None
        contexts.append(context)
    keeper.received(harness.session(B), B, 9, 0, harness.clock(A))
    assert keeper.begin_round(harness.clock(A)) is None
    lost = keeper.stats.rounds_lost
    member.replica._out.reads_dropped.extend(RoundTag(context) for context in contexts)
    harness.poll(harness.nodes[A])
    assert keeper.stats.rounds_lost == lost + ROUNDS_IN_FLIGHT_MAX
    harness.run(TICK_MS)
    assert not keeper._waiting


def test_a_deposed_leader_forgets_all_that_only_a_leader_knows(harness: Harness) -> None:
    deposed = harness.up(A)
    assert deposed.coordinator.leading
    deposed.transfer_leader(B)
    harness.poll(harness.nodes[A])
    harness.wait(lambda: harness.leader == B)
    harness.run(50)
    assert not deposed.coordinator.leading
    assert deposed.last_report(B) is None
    assert deposed.leadership.keeper.last_heard_ms(harness.session(B)) is None
    assert harness.up(B).coordinator.leading


def test_a_leader_that_just_stepped_down_starts_no_read_round(
    harness: Harness,
) -> None:
    """The next leader would confirm a forwarded round, which the lease argument forbids."""
    member = harness.up(A)
    deliver(harness, A, B, renewal(harness, B, seq=77))
    heartbeat = Message(MessageType.HEARTBEAT, A, B, Term(member.replica.raw.term + 1))
    member.receive(B, [encode_message(heartbeat)], [], harness.clock(A))
    rounds = member.leadership.keeper.stats.rounds
    effects = member.poll(harness.clock(A))
    assert member.replica.leader == B
    assert member.leadership.keeper.stats.rounds == rounds
    asked = [decode_message(data).type for data in effects.frames[B].raft]
    assert MessageType.READ_INDEX not in asked


@pytest.mark.slow
def test_a_round_that_is_under_way_when_leadership_ends_gives_no_lease(harness: Harness) -> None:
    member = harness.up(A)
    harness.run(3_000)
    deliver(harness, A, B, renewal(harness, B, seq=77))
    harness.poll(harness.nodes[A])
    (context,) = member.leadership.keeper._rounds
    heartbeat = Message(MessageType.HEARTBEAT, A, C, Term(member.replica.raw.term + 1))
    member.receive(C, [encode_message(heartbeat)], [], harness.clock(A))
    member.poll(harness.clock(A))
    member.leadership.round_confirmed(RoundTag(context), LogIndex(1), harness.clock(A))
    assert answers(member, B, harness.clock(A)) == []


def test_a_leader_does_nothing_before_it_knows_all_that_was_committed(harness: Harness) -> None:
    harness.crash(A)
    successor = harness.up(C)
    harness.wait(lambda: successor.replica.is_leader)
    assert not successor.is_leader
    assert not successor.coordinator.leading
    deliver(harness, C, B, renewal(harness, B), Propose(4, batch(SetIntent(B, Intent.CORDON))))
    assert answers(successor, B, harness.clock(C))[-2:] == [
        RenewRefused(1_000, harness.session(B), RenewRefusal.NOT_LEADER),
        Proposed(4, Reason.NO_LEADER),
    ]
    assert not successor.coordinator.leading


@pytest.mark.slow
def test_a_batch_that_did_not_reach_the_log_is_decided_again(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness.run(15_000)
    harness.cut = {B}
    leader = harness.up(A)

    def refuse(_data: bytes) -> None:
        raise ProposalDropped(DropReason.TRANSFER_IN_PROGRESS)

    with monkeypatch.context() as patched:
        patched.setattr(leader.replica.raw, "propose", refuse)
        expired = leader.coordinator.stats.expired
        harness.wait(lambda: leader.coordinator.stats.expired > expired, 4_000)
    harness.wait(lambda: leader.table.members[B].session == NO_SESSION, 2 * TICK_MS)
    harness.wait(harness.all_served, 2 * TICK_MS)


def test_a_command_that_the_table_rejects_is_decided_again(harness: Harness) -> None:
    leader = harness.up(A)
    before = leader.coordinator.stats.rejected
    late = Grant(P0, Epoch(0), B, SESSION, Cause.ORPHAN)
    tag = BatchTag((late, ExpireSession(SESSION)))
    leader.leadership.applied(tag, [Outcome(Rejection.WRONG_EPOCH), Outcome()])
    assert leader.coordinator.stats.rejected == before + 1


def single_voter() -> Harness:
    """Return a cluster whose leader A still leads after any pause, with the learners B and C."""
    harness = Harness(A)
    harness.wait(harness.settled)
    for member in (B, C):
        harness.join(member, via=A)
    harness.wait(lambda: harness.settled() and set(harness.served_by()) == {A, B, C})
    return harness


def pause(harness: Harness, for_ms: int) -> None:
    """Freeze A. When it resumes, it runs a tick before it reads any renewal."""
    node = harness.nodes[A]
    node.frozen = True
    harness.run(for_ms)
    node.frozen = False
    node.up.tick(harness.clock(A))
    harness.poll(node)


@pytest.mark.parametrize("pause_ms", [TTL_MS - 200, TTL_MS + 100, 6 * TTL_MS])
def test_a_pause_of_the_leader_ends_no_session(pause_ms: int) -> None:
    harness = single_voter()
    sessions = dict(harness.up(A).table.sessions)
    pause(harness, pause_ms)
    harness.run(TTL_MS)
    assert (harness.up(A).table.sessions, harness.settled()) == (sessions, True)


def test_a_pause_of_the_leader_makes_no_move_overdue() -> None:
    harness = single_voter()
    table, session = harness.up(A).table, harness.session(B)
    partition = PartitionId(harness.served_by().index(B))
    harness.nodes[B].never_releases = True
    harness.propose(A, "move", Revoke(partition, table.epoch[partition], C, Cause.MANUAL))
    harness.run(TICK_MS)
    pause(harness, table.policy.move_deadline_ms)
    harness.run(2 * TTL_MS)
    assert (harness.session(B), harness.up(A).coordinator.stats.moves_overdue) == (session, 0)


def test_a_leader_that_keeps_pausing_still_expires_a_dead_member() -> None:
    harness = single_voter()
    harness.crash(C)
    for _ in range(STEPS_PER_TTL_MIN + 1):
        pause(harness, TTL_MS // 2)
        harness.run(TICK_MS)
    assert C not in harness.up(A).table.sessions.values()
