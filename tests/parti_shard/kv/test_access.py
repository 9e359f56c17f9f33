"""The store through whole members: any member accepts requests, also across leader failures."""

from collections.abc import Hashable

import pytest

from parti_kv.codec import encode_command
from parti_kv.commands import Configure, ExpireSession
from parti_kv.txn import Answers
from parti_kv.values import NO_SESSION, SessionId, Status
from parti_raft.replica.values import ReplicaLimits
from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import MemberId
from parti_shard.kv import access
from parti_shard.kv.session_keeper import PROPOSE_AGAIN_MS, SCAN_EVERY_MS
from parti_shard.leases.lease import keeper_term_ms
from parti_shard.protocol.kv_frames import KvKeep, KvPropose
from parti_shard.protocol.member_frames import Frame, encode_frame
from tests.parti_kv.kv_commands import acquire, delete, put, writes
from tests.parti_shard.kv.access_helpers import answers, outcome, read, value, write
from tests.parti_shard.member_harness import A, B, C, Harness

TTL_MS = 3_000


@pytest.fixture
def harness() -> Harness:
    made = Harness(A, B, C)
    made.wait(lambda: all(made.up(member).session.session for member in (A, B, C)))
    assert made.up(A).is_leader
    return made


def failure(harness: Harness, at: MemberId, tag: Hashable) -> tuple[Reason, Executed]:
    found = outcome(harness, at, tag)
    assert isinstance(found, Failure), found
    return found.reason, found.executed


def open_session(harness: Harness, at: MemberId, nonce: int = 7) -> SessionId:
    tag = ("open", nonce)
    harness.up(at).kv.open_session(tag, nonce, TTL_MS, harness.clock(at), 5_000)
    harness.poll(harness.nodes[at])
    opened = answers(harness, at, tag)
    assert opened.statuses == [Status.OK]
    return SessionId(opened.revisions[0])


@pytest.mark.parametrize("at", [A, B])
def test_any_member_takes_a_write_and_has_applied_it_when_it_answers(
    harness: Harness, at: MemberId
) -> None:
    write(harness, at, "w", put(b"k", b"v"))
    assert answers(harness, at, "w") == Answers([Status.OK], [1])
    assert value(harness, at, b"k") == b"v"


@pytest.mark.parametrize("at", [A, B])
def test_a_read_sees_what_was_acknowledged_elsewhere_before(harness: Harness, at: MemberId) -> None:
    other = C
    write(harness, other, "w", put(b"k", b"v"))
    answers(harness, other, "w")
    read(harness, at, "r")
    harness.wait(lambda: outcome(harness, at, "r") is not None)
    assert value(harness, at, b"k") == b"v"


def test_concurrent_reads_share_a_read_round(harness: Harness) -> None:
    before = harness.up(A).replica._read_rounds
    for number in range(50):
        harness.up(A).kv.read(number, harness.clock(A), 5_000)
    harness.poll(harness.nodes[A])
    harness.wait(lambda: outcome(harness, A, 49) is not None)
    assert harness.up(A).replica._read_rounds <= before + 5


def test_a_read_is_not_answered_without_a_majority(harness: Harness) -> None:
    harness.cut |= {A}
    read(harness, A, "r", timeout_ms=800)
    harness.run(3_000)
    assert failure(harness, A, "r") == (Reason.DEADLINE_EXCEEDED, Executed.NO)


def test_a_write_in_a_session_survives_the_crash_of_the_leader(harness: Harness) -> None:
    session = open_session(harness, B)
    harness.lose = lambda _from, to, frame: to == A and isinstance(frame, KvPropose)
    write(harness, B, "w", put(b"k", b"v"), session=session)
    harness.run(100)
    harness.crash(A)
    assert answers(harness, B, "w").statuses == [Status.OK]


def test_a_lost_frame_is_sent_again_and_counts_once(harness: Harness) -> None:
    session = open_session(harness, B)
    lost: list[Frame] = []

    def lose_first(_sender: MemberId, _to: MemberId, frame: Frame) -> bool:
        if isinstance(frame, KvPropose) and not lost:
            lost.append(frame)
            return True
        return False

    harness.lose = lose_first
    write(harness, B, "w", put(b"k", b"v"), session=session)
    assert answers(harness, B, "w") == Answers([Status.OK], [1])
    assert lost
    assert harness.up(B).kv.stats.repeated == 1
    harness.run(2_000)
    assert harness.up(A).store.revision == 1


def test_a_refusal_of_a_retried_write_leaves_its_outcome_unknown(harness: Harness) -> None:
    """The write is in the log twice. The first is refused as too large, then a key is deleted."""
    for member in (A, B, C):
        harness.up(member).kv._bytes_max = 1_000
    harness.run(500)
    session = open_session(harness, A)
    write(harness, A, "fill", put(b"big", bytes(600)))
    answers(harness, A, "fill")
    harness.cut = {B, C}
    write(harness, A, "w", put(b"k", bytes(300)), session=session)
    write(harness, A, "delete", delete(b"big"))
    harness.run(access.RETRY_MS + 60)
    harness.cut = set()
    harness.wait(lambda: outcome(harness, A, "w") is not None)
    assert failure(harness, A, "w") == (Reason.STORE_FULL, Executed.UNKNOWN)
    harness.run(500)
    assert value(harness, A, b"k") == bytes(300)


def test_request_numbers_differ_between_runs(harness: Harness) -> None:
    """An old leader that comes back may refuse a request of the run before."""
    write(harness, B, "before", put(b"k", b"v"))
    before = harness.up(B).kv._requests
    harness.restart(B)
    assert abs(harness.up(B).kv._requests - before) > 1 << 30


@pytest.mark.slow
def test_a_write_without_a_session_is_not_retried_after_an_unknown_outcome(
    harness: Harness,
) -> None:
    harness.lose = lambda _from, _to, frame: isinstance(frame, KvPropose)
    write(harness, B, "w", put(b"k", b"v"), timeout_ms=3_000)
    harness.run(100)
    harness.lose = lambda _from, _to, _frame: False
    harness.crash(A)
    harness.run(6_000)
    assert failure(harness, B, "w") == (Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
    assert value(harness, B, b"k") is None


def test_a_write_without_a_leader_waits_for_one(harness: Harness) -> None:
    harness.crash(A)
    harness.wait(lambda: harness.up(B).replica.leader != A)
    write(harness, B, "w", put(b"k", b"v"))
    assert answers(harness, B, "w").statuses == [Status.OK]


def test_a_write_that_never_left_was_not_executed(harness: Harness) -> None:
    for other in (A, C):
        harness.crash(other)
    harness.wait(lambda: harness.up(B).replica.leader == 0)
    write(harness, B, "w", put(b"k", b"v"), timeout_ms=500)
    harness.run(1_000)
    assert failure(harness, B, "w") == (Reason.DEADLINE_EXCEEDED, Executed.NO)


def test_a_refused_write_without_a_session_is_tried_again(harness: Harness) -> None:
    """A member that has not heard of the election yet forwards the write to the old leader."""
    harness.up(A).transfer_leader(C)
    harness.poll(harness.nodes[A])
    write(harness, B, "w", put(b"k", b"v"))
    harness.wait(lambda: harness.up(C).is_leader)
    assert answers(harness, B, "w").statuses == [Status.OK]
    assert harness.up(C).store.revision == 1


def test_requests_beyond_the_pending_limit_are_refused(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access, "PENDING_MAX", 1)
    harness.cut |= {B}
    write(harness, B, "w1", put(b"k", b"v"))
    write(harness, B, "w2", put(b"k", b"v"))
    read(harness, B, "r1")
    read(harness, B, "r2")
    for tag in ("w2", "r2"):
        assert failure(harness, B, tag) == (Reason.OVERLOADED, Executed.NO)
    assert harness.up(B).kv.stats.refused_by_reason() == {"overloaded": 2}


def test_every_operation_is_counted_once_where_it_entered(harness: Harness) -> None:
    session = open_session(harness, B)
    items = (put(b"k", b"v"), put(b"k", b"w", expect=9), delete(b"other"))
    write(harness, B, "w", *items, session=session, seqs=(1, 2, 3))
    answers(harness, B, "w")
    write(harness, B, "late", put(b"k", b"v"), session=SessionId(99), seqs=(1,))
    answers(harness, B, "late")
    harness.up(B).kv.read("r", harness.clock(B), 5_000, count=3)
    harness.poll(harness.nodes[B])
    harness.wait(lambda: outcome(harness, B, "r") is not None)
    keep(harness, B, "keep", session, NO_SESSION)
    stats = harness.up(B).kv.stats
    assert stats.by_outcome() == {
        ("open_session", "ok"): 1,
        ("put", "ok"): 1,
        ("put", "compare_failed"): 1,
        ("put", "refused"): 1,
        ("delete", "absent"): 1,
        ("read", "ok"): 3,
        ("keep_alive", "ok"): 1,
        ("keep_alive", "refused"): 1,
    }
    assert stats.refused_by_reason() == {"session_over": 2}
    assert not harness.up(A).kv.stats.by_outcome()


def test_an_unanswered_write_is_counted_as_unknown(harness: Harness) -> None:
    harness.lose = lambda _from, _to, frame: isinstance(frame, KvPropose)
    write(harness, B, "w", put(b"a", b"v"), put(b"b", b"v"), timeout_ms=1_000)
    harness.run(2_000)
    stats = harness.up(B).kv.stats
    assert stats.by_outcome() == {("put", "unknown"): 2}
    assert not stats.refused_by_reason()
    assert stats.handed_over == 1


def test_waiting_bytes_are_bounded(harness: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "PENDING_BYTES_MAX", 500)
    write(harness, B, "w", put(b"k", b"v" * 500))
    assert failure(harness, B, "w") == (Reason.OVERLOADED, Executed.NO)


def test_a_command_too_large_for_the_leader_is_refused(harness: Harness) -> None:
    made = Harness(A, B, C, limits=ReplicaLimits(command_bytes_max=200))
    made.wait(lambda: made.up(B).session.session)
    write(made, B, "w", put(b"k", b"v" * 200))
    made.wait(lambda: outcome(made, B, "w") is not None)
    assert failure(made, B, "w") == (Reason.INVALID_ARGUMENT, Executed.NO)


# --- client sessions ------------------------------------------------------------------------


def keep(harness: Harness, at: MemberId, tag: Hashable, *sessions: SessionId) -> None:
    harness.up(at).kv.keep_alive(tag, sessions, harness.clock(at))
    harness.poll(harness.nodes[at])
    harness.wait(lambda: outcome(harness, at, tag) is not None)


def alive(harness: Harness, session: SessionId) -> bool:
    return session in harness.up(A).store.sessions.open


@pytest.mark.slow
def test_a_silent_session_expires_after_its_ttl_and_not_before(harness: Harness) -> None:
    session = open_session(harness, B)
    write(harness, B, "l", acquire(b"lock"), session=session)
    answers(harness, B, "l")
    keep(harness, B, "k", session)
    assert outcome(harness, B, "k") == (True,)
    took_ms = harness.wait(lambda: not alive(harness, session))
    assert keeper_term_ms(TTL_MS) - 10 <= took_ms <= keeper_term_ms(TTL_MS) + 2 * SCAN_EVERY_MS
    assert harness.up(A).store.lock(b"lock").session == 0
    assert harness.up(A).kv.keeper.expired == 1
    keep(harness, B, "late", session)
    assert outcome(harness, B, "late") == (False,)


@pytest.mark.slow_cases
@pytest.mark.parametrize("at", [A, B])
def test_a_session_kept_alive_lives_on_and_writes_nothing(harness: Harness, at: MemberId) -> None:
    session = open_session(harness, at)
    for number in range(15):
        keep(harness, at, number, session)
        assert outcome(harness, at, number) == (True,)
        if number == 5:  # by then the partitions have their owners
            last = harness.up(A).replica.raw.last_index
        harness.run(TTL_MS // 3)
    assert alive(harness, session)
    assert harness.up(A).replica.raw.last_index == last


@pytest.mark.slow
def test_a_new_leader_gives_every_session_its_whole_ttl(harness: Harness) -> None:
    session = open_session(harness, B)
    harness.run(TTL_MS - 500)
    harness.crash(A)
    harness.wait(lambda: harness.up(B).is_leader or harness.up(C).is_leader)
    leader = B if harness.up(B).is_leader else C
    open_sessions = harness.up(leader).store.sessions.open
    took_ms = harness.wait(lambda: session not in open_sessions)
    assert took_ms >= keeper_term_ms(TTL_MS) - 10


def test_a_keep_alive_is_not_confirmed_without_a_majority(harness: Harness) -> None:
    session = open_session(harness, A)
    harness.cut |= {A}
    keep(harness, A, "k", session)
    assert not isinstance(outcome(harness, A, "k"), tuple)


def test_a_session_that_is_being_expired_is_not_kept_alive_any_more(harness: Harness) -> None:
    session = open_session(harness, B)
    keeper = harness.up(A).kv.keeper
    harness.run(2 * SCAN_EVERY_MS)
    late_ms = harness.clock(A) + 10 * TTL_MS
    assert session in keeper.take_silent(late_ms)
    assert keeper.keep_alive([session], late_ms) == (False,)
    assert keeper.take_silent(late_ms + SCAN_EVERY_MS) == []
    assert keeper.take_silent(late_ms + PROPOSE_AGAIN_MS + SCAN_EVERY_MS) == [session]


def test_a_session_that_is_closed_is_over(harness: Harness) -> None:
    session = open_session(harness, B)
    harness.up(B).kv.close_session("c", session, harness.clock(B), 5_000)
    harness.poll(harness.nodes[B])
    assert answers(harness, B, "c").statuses == [Status.OK]
    assert not alive(harness, session)


# --- the leader's own commands --------------------------------------------------------------


@pytest.mark.parametrize("command", [ExpireSession(SessionId(1)), Configure(5)])
def test_what_only_a_leader_may_propose_is_refused(
    harness: Harness, command: ExpireSession | Configure
) -> None:
    frame = encode_frame(KvPropose(1, encode_command(command, 1)), 1)
    with pytest.raises(MalformedFrameError, match="only a leader"):
        harness.up(A).receive(B, (), (frame,), harness.clock(A))


def test_a_malformed_command_does_not_enter_the_log(harness: Harness) -> None:
    frame = encode_frame(KvPropose(1, b"K\1\1nonsense"), 1)
    with pytest.raises(MalformedFrameError):
        harness.up(A).receive(B, (), (frame,), harness.clock(A))


def test_the_limit_of_the_store_is_the_leaders(harness: Harness) -> None:
    harness.up(A).kv._bytes_max = 123
    harness.wait(lambda: harness.up(C).store.bytes_max == 123)


def test_a_follower_does_not_record_keep_alives(harness: Harness) -> None:
    session = open_session(harness, B)
    frame = encode_frame(KvKeep(1, (session,)), 1)
    harness.up(C).receive(B, (), (frame,), harness.clock(C))
    assert session not in harness.up(C).kv.keeper._heard_ms


def test_a_lagging_leader_does_not_report_an_unknown_session_as_ended(
    harness: Harness,
) -> None:
    """Its disk is slow: the others have committed the session and answered."""
    harness.nodes[A].disk_ms = 400
    session = open_session(harness, B)
    assert session not in harness.up(A).store.sessions.open
    keep(harness, B, "early", session)
    assert failure(harness, B, "early")[0] is Reason.NO_LEADER
    harness.run(1_000)
    keep(harness, B, "later", session)
    assert outcome(harness, B, "later") == (True,)


# --- restarts and snapshots -----------------------------------------------------------------


@pytest.mark.slow
def test_the_store_survives_a_restart_of_all(harness: Harness) -> None:
    session = open_session(harness, B)
    write(harness, B, "w", put(b"k", b"v"), session=session)
    answers(harness, B, "w")
    for member in (A, B, C):
        harness.restart(member)
    harness.wait(lambda: any(harness.up(member).is_leader for member in (A, B, C)))
    harness.wait(lambda: value(harness, B, b"k") == b"v")
    write(harness, B, "again", put(b"k", b"v"), session=session)
    assert answers(harness, B, "again") == Answers([Status.OK], [1])
    assert harness.up(B).store.revision == 1


def test_replayed_requests_of_an_earlier_run_complete_no_new_request(harness: Harness) -> None:
    """Entries of the previous run are applied again after a restart."""
    for number in range(3):
        write(harness, B, number, put(b"k", b"%d" % number))
        answers(harness, B, number)
    harness.cut |= {B}
    harness.restart(B)
    write(harness, B, "new", put(b"k", b"new"))
    harness.run(500)
    assert outcome(harness, B, "new") is None


@pytest.mark.slow
def test_a_member_that_lags_gets_the_store_in_a_snapshot() -> None:
    limits = ReplicaLimits(snapshot_every_entries=10, keep_entries=2, lagging_entries=2)
    harness = Harness(A, B, C, limits=limits)
    harness.wait(lambda: harness.up(B).session.session)
    session = open_session(harness, A)
    harness.crash(C)
    for number in range(40):
        write(harness, A, number, put(b"k", b"%d" % number), session=session, seqs=(number,))
        answers(harness, A, number)
    harness.start(C)
    harness.wait(lambda: value(harness, C, b"k") == b"39")
    assert harness.up(C).store.history.floor > 0
    assert session in harness.up(C).store.sessions.open


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("forgets", "reason"),
    [("close", Reason.SESSION_OVER), ("acknowledge", Reason.INVALID_ARGUMENT)],
)
def test_a_result_lost_to_a_snapshot_leaves_the_outcome_unknown(
    forgets: str, reason: Reason
) -> None:
    limits = ReplicaLimits(snapshot_every_entries=10, keep_entries=2, lagging_entries=2)
    harness = Harness(A, B, C, limits=limits)
    harness.wait(lambda: harness.up(B).session.session)
    session = open_session(harness, B)
    log = harness.up(A).replica.raw
    before = log.last_index
    write(harness, B, "w", put(b"k", b"v"), session=session, seqs=(1,), timeout_ms=30_000)
    harness.wait(lambda: log.last_index > before)
    harness.cut = {B}
    if forgets == "close":
        harness.up(A).kv.close_session("forget", session, harness.clock(A), 5_000)
        harness.poll(harness.nodes[A])
    else:
        batch = writes(put(b"o", b""), session=session, seqs=(2,), acknowledged_below=2)
        harness.up(A).kv.write("forget", batch, harness.clock(A), 5_000)
        harness.poll(harness.nodes[A])
    assert answers(harness, A, "forget").statuses == [Status.OK]
    assert value(harness, A, b"k") == b"v"
    for number in range(40):
        write(harness, A, number, put(b"n", b"%d" % number))
        answers(harness, A, number)
    assert outcome(harness, B, "w") is None
    harness.cut = set()
    harness.wait(lambda: outcome(harness, B, "w") is not None, 10_000)
    assert failure(harness, B, "w") == (reason, Executed.UNKNOWN)


@pytest.mark.slow
def test_a_timeout_above_the_limit_is_shortened(harness: Harness) -> None:
    harness.cut |= {B}
    began_ms = harness.clock(B)
    read(harness, B, "r", timeout_ms=2 * access.TIMEOUT_MS_MAX)
    harness.run(access.TIMEOUT_MS_MAX - 1_000)
    assert outcome(harness, B, "r") is None
    harness.wait(lambda: outcome(harness, B, "r") is not None)
    assert failure(harness, B, "r") == (Reason.DEADLINE_EXCEEDED, Executed.NO)
    assert harness.clock(B) - began_ms <= access.TIMEOUT_MS_MAX + 1_000
