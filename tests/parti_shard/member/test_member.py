"""Whole members together: sessions, leases and ownership through crashes, cuts and restarts."""

import pytest

from parti_raft.codec import decode_message, encode_message
from parti_raft.replica.values import ReplicaLimits
from parti_raft.types import LogIndex, Message, MessageType, Term
from parti_shard.errors import Executed, MalformedFrameError, Reason
from parti_shard.ids import NO_MEMBER, NO_SESSION, MemberId
from parti_shard.leases.lease import holder_term_ms, keeper_term_ms
from parti_shard.leases.own_session import REFUSED_AGAIN_MS, REQUEST_AGAIN_MS
from parti_shard.messages.batches import WorkerInput
from parti_shard.protocol.member_frames import (
    Frame,
    Propose,
    Proposed,
    Renew,
    RenewAck,
    RenewRefusal,
    RenewRefused,
    encode_frame,
)
from parti_shard.state_machine.commands import (
    Intent,
    NewMember,
    Outcome,
    Rejection,
    SetIntent,
)
from parti_shard.state_machine.policy import Policy
from tests.parti_shard.member.settled_members import owned, settled
from tests.parti_shard.member_harness import (
    HOP_MS,
    PARTITIONS,
    TICK_MS,
    TTL_MS,
    A,
    B,
    C,
    D,
    Harness,
)

ELECTION_MS_MAX = 1_000
RENEW_EVERY_MS = TTL_MS // 5


# --- sessions and leases


def test_sessions_open_as_soon_as_there_is_a_leader() -> None:
    harness = Harness(A, B, C)
    harness.wait(lambda: harness.leader is not None, 2 * ELECTION_MS_MAX)
    assert harness.wait(lambda: harness.session(A)) <= 3 * HOP_MS
    # The others asked before the leader was ready, and retry at their next tick.
    assert harness.wait(lambda: all(map(harness.session, (B, C)))) <= 2 * TICK_MS
    assert harness.wait(harness.settled) <= 6 * HOP_MS
    assert {harness.session(member) for member in (A, B, C)} == {1, 2, 3}


def test_a_frame_between_two_ticks_notices_the_time_of_a_renewal() -> None:
    harness = settled(A)
    member, now_ms = harness.up(A), harness.clock(A)
    times_ms = range(now_ms, now_ms + 2 * RENEW_EVERY_MS)
    due = [member.session.renewal_due(each, worker_ready=True) for each in times_ms]
    assert set(due) == {False, True}
    assert [member.collect_router_reports(each) for each in times_ms] == due
    assert [not member.router.is_quiet(each) for each in times_ms] == due


@pytest.mark.parametrize("report", ["closing", "release", "refusal"])
def test_a_frame_between_two_ticks_notices_an_early_renewal(report: str) -> None:
    harness = settled(A)
    member, now_ms = harness.up(A), harness.clock(A)
    member.session.leader_changed()
    member.poll(now_ms)  # it renews, so the next regular renewal is far away
    assert not member.collect_router_reports(now_ms + REFUSED_AGAIN_MS)
    if report == "closing":
        member.router.worker_input(harness.nodes[A].worker, WorkerInput(closing=True), now_ms)
    elif report == "release":
        member.router._owner.released.append((0, member.table.epoch[0]))
    else:
        member.session.answered(
            RenewRefused(1, harness.session(A), RenewRefusal.NOT_LEADER), now_ms
        )
        member.poll(now_ms)
    assert member.collect_router_reports(now_ms + REFUSED_AGAIN_MS)


def test_a_single_member_serves_everything() -> None:
    harness = settled(A)
    assert harness.served_by() == [A] * PARTITIONS
    assert harness.send(A, 0) == "OK"
    assert harness.up(A).lease_remaining_ms(harness.clock(A)) > 0


@pytest.mark.slow
def test_renewals_keep_leases_live_and_write_nothing() -> None:
    harness = settled()
    writes = {member: node.writes for member, node in harness.nodes.items()}
    sessions = list(map(harness.session, (A, B, C)))
    for _ in range(200):
        harness.run(TICK_MS)
        assert harness.settled()
    assert {member: node.writes for member, node in harness.nodes.items()} == writes
    assert list(map(harness.session, (A, B, C))) == sessions


@pytest.mark.slow
def test_without_a_majority_all_leases_end() -> None:
    harness = settled()
    harness.cut = {B, C}
    harness.run(holder_term_ms(TTL_MS))
    assert harness.served_by() == [NO_MEMBER] * PARTITIONS
    assert not any(map(harness.live, (A, B, C)))
    assert harness.send(A, owned_by_table(harness, A)) == ""  # it waits
    harness.cut.clear()
    harness.wait(harness.settled, 3_000)


def owned_by_table(harness: Harness, member: MemberId) -> int:
    return harness.up(member).table.owner.index(member)


@pytest.mark.slow
def test_a_lease_is_counted_from_before_it_was_asked_for() -> None:
    harness = settled()
    acks: list[Frame] = []
    harness.lose = lambda _from, to, frame: to == B and isinstance(frame, RenewAck) and bool(acks)
    harness.wait(lambda: newest_renewal(harness, B) >= harness.now_ms - HOP_MS)
    sent_ms = newest_renewal(harness, B)
    harness.run(10)
    acks.append(Proposed(0, Reason.OK))  # from here on every answer is lost
    end_ms = sent_ms + holder_term_ms(TTL_MS)
    harness.run(end_ms - harness.now_ms - 1)
    assert harness.live(B)
    harness.run(1)
    assert not harness.live(B)


def newest_renewal(harness: Harness, member: MemberId) -> int:
    sent = (
        at for at, me, _, frame in harness.sent_frames if me == member and isinstance(frame, Renew)
    )
    return max(sent, default=0)


@pytest.mark.slow
def test_a_dead_member_is_expired_after_its_lease_and_not_before() -> None:
    harness = settled()
    (partition, *_) = owned(harness, C)
    harness.wait(lambda: newest_renewal(harness, C) == harness.now_ms)
    harness.run(2 * HOP_MS)  # it arrives
    last_receipt_ms = newest_renewal(harness, C) + HOP_MS
    session = harness.session(C)
    harness.crash(C)
    harness.wait(lambda: session not in harness.up(A).table.sessions, 4_000)
    waited_ms = harness.now_ms - last_receipt_ms
    assert keeper_term_ms(TTL_MS) <= waited_ms <= keeper_term_ms(TTL_MS) + TICK_MS + 5 * HOP_MS
    assert harness.wait(harness.all_served) <= 5 * HOP_MS
    assert harness.send(harness.served_by()[partition], partition) == "OK"


@pytest.mark.slow
def test_a_dead_leader_disturbs_only_what_it_owned() -> None:
    """Sessions and grants outlive a leader change; the remaining members keep their leases."""
    harness = settled()
    kept = {
        p: (m, harness.up(m).table.epoch[p]) for p, m in enumerate(harness.served_by()) if m != A
    }
    sessions = {member: harness.session(member) for member in (B, C)}
    harness.crash(A)
    while not harness.all_served():
        harness.run(1)
        assert harness.live(B)
        assert harness.live(C)
    now = {p: (m, harness.up(B).table.epoch[p]) for p, m in enumerate(harness.served_by())}
    assert {p: now[p] for p in kept} == kept
    assert {member: harness.session(member) for member in (B, C)} == sessions


@pytest.mark.slow
def test_members_renew_at_a_new_leader_at_once() -> None:
    harness = settled()
    harness.run(RENEW_EVERY_MS)
    harness.crash(A)
    harness.wait(lambda: harness.up(B).replica.leader == C, 2 * ELECTION_MS_MAX)
    assert newest_renewal(harness, B) == harness.now_ms
    acked = harness.up(B).session.holder.acknowledged_seq
    harness.wait(lambda: harness.up(B).session.holder.acknowledged_seq > acked, 2 * TICK_MS + 5)


@pytest.mark.slow
def test_a_leader_that_is_cut_off_admits_nothing_when_others_take_its_partitions() -> None:
    harness = settled()
    harness.cut = {A}
    harness.wait(lambda: not harness.admitting(owned_by_table(harness, A)), TTL_MS)
    harness.wait(
        lambda: NO_MEMBER not in harness.served_by(), 3 * TTL_MS
    )  # G1 is checked each step
    assert A not in harness.served_by()
    harness.cut.clear()
    harness.wait(harness.settled)


@pytest.mark.slow
def test_a_member_that_is_not_heard_loses_its_session_and_opens_another() -> None:
    harness = settled()
    session, partition = harness.session(B), owned(harness, B)[0]
    epoch = harness.up(B).table.epoch[partition]
    harness.lose = lambda me, _to, frame: me == B and isinstance(frame, Renew)
    harness.wait(lambda: harness.session(B) not in (session, NO_SESSION), 3 * TTL_MS)
    assert harness.up(A).table.epoch[partition] > epoch
    assert "session is over" in harness.events(B)
    harness.lose = lambda _from, _to, _frame: False
    harness.wait(harness.settled)


@pytest.mark.slow
def test_a_restart_opens_a_session_as_soon_as_the_old_lease_has_ended() -> None:
    harness = settled()
    session, mine = harness.session(C), owned(harness, C)
    epochs = [harness.up(C).table.epoch[p] for p in mine]
    lease_ms = harness.up(C).lease_remaining_ms(harness.clock(C))
    harness.restart(C)
    took_ms = harness.wait(lambda: harness.session(C) != NO_SESSION)
    assert lease_ms <= took_ms <= keeper_term_ms(harness.up(C).table.lease_ttl_ms) + 2 * TICK_MS
    assert harness.session(C) > session
    harness.wait(harness.settled)
    assert all(harness.up(C).table.epoch[p] > old for p, old in zip(mine, epochs, strict=True))


@pytest.mark.slow
def test_epochs_keep_rising_after_a_full_restart() -> None:
    harness = settled()
    epochs = list(harness.up(A).table.epoch)
    for member in (A, B, C):
        harness.crash(member)
    for member in (A, B, C):
        harness.start(member)
    harness.wait(harness.settled)
    assert all(new > old for new, old in zip(harness.up(A).table.epoch, epochs, strict=True))


@pytest.mark.slow
def test_a_request_based_on_an_outdated_table_is_retried_soon() -> None:
    """Its request named the session before the last one."""
    harness = settled()
    asked: list[int] = []

    def lose(me: MemberId, _to: MemberId, frame: Frame) -> bool:
        if me != C or not isinstance(frame, Propose):
            return False
        if harness.up(C).replica.leader == A:
            asked.append(harness.now_ms)
        return len(asked) < 2

    harness.lose = lose
    harness.restart(C)
    harness.wait(lambda: asked)
    answer = Proposed(1, Reason.OK, Rejection.WRONG_SESSION, 1)
    harness.up(C).receive(A, [], [encode_frame(answer, 1)], harness.clock(C))
    harness.wait(lambda: harness.session(C), 4 * TICK_MS)
    assert len(asked) == 2


@pytest.mark.parametrize("lost", [Propose, Proposed])
def test_a_lost_session_request_or_reply_is_repeated(lost: type[Frame]) -> None:
    harness = Harness(A, B, C)
    dropped: list[Frame] = []

    def lose(me: MemberId, to: MemberId, frame: Frame) -> bool:
        if B not in (me, to) or not isinstance(frame, lost) or dropped:
            return False
        dropped.append(frame)
        return True

    harness.lose = lose
    harness.wait(lambda: harness.leader is not None)
    assert harness.wait(harness.settled) <= REQUEST_AGAIN_MS + 2 * TICK_MS
    assert dropped
    assert harness.up(A).table.next_session == 4  # one each, however often it was asked for


# --- what peers send


def heartbeat(sender: MemberId, to: MemberId) -> bytes:
    return encode_message(Message(MessageType.HEARTBEAT, to, sender, Term(1_000)))


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("raft", "session"),
    [
        ([b"junk"], []),
        ([heartbeat(B, A)[:-1]], []),
        ([heartbeat(C, A)], []),  # in another's name
        ([heartbeat(B, C)], []),  # for another
        ([heartbeat(B, A), encode_message(Message(MessageType.PROP, A, B))], []),  # unchecked
        ([heartbeat(B, A)], [b"junk"]),
        ([heartbeat(B, A)], [encode_frame(Propose(1, b"junk"), 1)]),
        ([heartbeat(B, A), b""], [encode_frame(Proposed(1, Reason.OK), 1)]),
    ],
)
def test_a_frame_with_any_invalid_part_has_no_effect(
    raft: list[bytes], session: list[bytes]
) -> None:
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    term = harness.up(A).replica.raw.term
    with pytest.raises(MalformedFrameError):
        harness.up(A).receive(B, raft, session, harness.clock(A))
    assert (harness.up(A).replica.raw.term, harness.up(A).is_leader) == (term, True)
    assert not harness.up(A).poll(harness.clock(A)).frames


def test_a_storage_message_from_the_network_is_refused() -> None:
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    refused = harness.up(A).replica.messages_refused
    local = Message(MessageType.STORAGE_APPEND_RESP, A, B, index=LogIndex(99))
    harness.up(A).receive(B, [encode_message(local)], [], harness.clock(A))
    assert harness.up(A).replica.messages_refused == refused + 1


def test_a_read_of_another_member_is_not_forwarded_in_its_name() -> None:
    """The receiver would reject the whole frame as forged."""
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    leader = harness.leader
    assert leader is not None
    follower, asking = (member for member in (A, B, C) if member != leader)
    read = Message(MessageType.READ_INDEX, follower, asking, context=b"r")
    harness.up(follower).receive(asking, [encode_message(read)], [], harness.clock(follower))
    frames = harness.up(follower).poll(harness.clock(follower)).frames
    messages = [decode_message(data) for frame in frames.values() for data in frame.raft]
    assert {message.sender for message in messages} <= {follower}


# --- proposals and reads


@pytest.mark.slow
def test_the_outcome_of_a_proposal_reaches_its_proposer() -> None:
    harness = settled()
    harness.propose(A, "done", SetIntent(B, Intent.CORDON))
    harness.propose(B, "refused", SetIntent(C, Intent.CORDON))
    harness.up(A).propose("large", bytes(ReplicaLimits().command_bytes_max + 1))
    harness.run(20)
    assert harness.outcomes(A)["done"] == [Outcome()]
    assert harness.outcomes(B)["refused"] == (Reason.NO_LEADER, Executed.NO)
    assert harness.outcomes(A)["large"] == (Reason.INVALID_ARGUMENT, Executed.NO)


@pytest.mark.slow
def test_a_proposal_that_another_leader_replaced_was_not_executed() -> None:
    harness = settled()
    harness.cut = {A}
    harness.propose(A, "lost", SetIntent(B, Intent.CORDON))
    harness.wait(lambda: harness.leader == C, 2 * ELECTION_MS_MAX)
    harness.cut.clear()
    harness.wait(lambda: "lost" in harness.outcomes(A))
    assert harness.outcomes(A)["lost"] == (Reason.PROPOSAL_DROPPED, Executed.NO)
    assert harness.up(A).table.members[B].intent is Intent.NONE


def test_a_proposal_that_vanished_behind_a_snapshot_is_unknown() -> None:
    harness = Harness(A, B, C, limits=ReplicaLimits(snapshot_every_entries=4, keep_entries=0))
    harness.wait(harness.settled)
    harness.cut = {A}
    harness.propose(A, "lost", SetIntent(B, Intent.CORDON))
    harness.wait(lambda: harness.leader == C, 2 * ELECTION_MS_MAX)
    for number in range(20):
        harness.propose(C, f"more {number}", SetIntent(C, Intent.NONE))
        harness.run(5)
    harness.cut.clear()
    harness.wait(lambda: "lost" in harness.outcomes(A))
    assert harness.outcomes(A)["lost"] == (Reason.CONNECTION_LOST, Executed.UNKNOWN)
    harness.wait(harness.settled)
    assert harness.up(A).table.digest() == harness.up(B).table.digest()


@pytest.mark.slow
def test_admission_is_refused_while_another_change_is_under_way() -> None:
    harness = settled()
    harness.cut = {B, C}
    for tag in ("first", "second"):
        harness.up(A).admit(tag, NewMember(D, "m4", "host-4"))
    harness.poll(harness.nodes[A])
    assert harness.outcomes(A)["second"] == (Reason.PROPOSAL_DROPPED, Executed.NO)
    assert "first" not in harness.outcomes(A)


# --- mode Available


@pytest.mark.slow
def test_available_mode_admits_for_exactly_its_overtime_and_counts_it() -> None:
    harness = settled(available_for_ms=5_000)
    mine = owned(harness, A)[0]
    harness.cut = {B, C}
    harness.run(RENEW_EVERY_MS)
    end_ms = harness.up(A).session.holder.live_until_ms - harness.clock(A)
    harness.run(end_ms - 1)
    assert harness.send(A, mine) == "OK"
    assert harness.up(A).router.stats.admitted_overtime == 0
    harness.run(1)
    assert not harness.live(A)
    assert harness.send(A, mine) == "OK"
    assert harness.up(A).router.stats.admitted_overtime == 1
    harness.run(4_999)
    assert harness.send(A, mine) == "OK"
    harness.run(1)
    assert harness.send(A, mine) == ""
    assert harness.up(A).router.stats.admitted_overtime == 2
    assert harness.up(A).available_mode


@pytest.mark.slow
def test_policies_and_sessions_of_a_quiet_cluster_do_not_move() -> None:
    harness = settled(policy=Policy(voters_max=3))
    digest = harness.up(A).table.digest()
    harness.run(12_000)
    assert harness.up(A).table.digest() == digest


@pytest.mark.slow
def test_a_member_that_no_answer_reaches_is_given_nothing_until_one_does() -> None:
    harness = settled()
    harness.lose = lambda _from, to, frame: to == C and isinstance(frame, RenewAck)
    harness.run(15_000)  # its session has ended, and it has opened another one
    for _ in range(200):
        assert harness.all_served(), harness.served_by()
        harness.run(100)
    harness.lose = lambda _from, _to, _frame: False
    # It has lost several sessions meanwhile, so it also waits as a flapping member.
    harness.wait(lambda: C in harness.served_by(), within_ms=40_000)


@pytest.mark.slow
def test_a_member_whose_table_lags_too_far_for_a_lease_loses_its_partitions() -> None:
    """Its answers arrive, but are applied only after the lease that they give has ended."""
    harness = settled()
    harness.nodes[C].disk_ms = TTL_MS + 1_000
    for step in range(400):
        harness.propose(A, f"write {step}", SetIntent(A, Intent.NONE))
        harness.run(100)
        assert step < 200 or harness.all_served(), harness.served_by()


@pytest.mark.slow
def test_a_worker_that_never_releases_is_cancelled_before_the_session_is_lost() -> None:
    harness = Harness(A, B, C, policy=Policy(move_deadline_ms=5_000))
    for node in harness.nodes.values():
        node.never_releases = True
    harness.wait(harness.settled)
    harness.run(20_000)
    assert all(len(owned(harness, member)) == 2 for member in (A, B, C)), harness.served_by()
    assert [harness.session(member) for member in (A, B, C)] == [1, 2, 3], (
        "no member lost its session"
    )
