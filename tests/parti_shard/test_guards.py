"""Tests of guards whose mutants no other test of this package detects."""

import pytest

from parti_shard.ids import NO_SESSION, LogIndex
from parti_shard.kv import access
from parti_shard.kv.tags import KvReadTag
from parti_shard.leases.lease import (
    DEAF_TTLS,
    LeaseHolder,
    LeaseKeeper,
    holder_term_ms,
    keeper_term_ms,
)
from parti_shard.limits import LeaseTimes
from parti_shard.protocol.kv_frames import KvPropose
from parti_shard.state_machine.commands import Grant
from tests.parti_kv.kv_commands import put
from tests.parti_shard.kv.access_helpers import answers, outcome, read, value, write
from tests.parti_shard.leader.scenes import settled
from tests.parti_shard.leases.holders import INDEX, M1, S1, S2, holder
from tests.parti_shard.member_harness import A, B, C, Harness


def test_a_lease_counts_from_the_sending_of_the_renewal_that_was_answered() -> None:
    """Later renewals prove nothing until they are answered themselves."""
    mine = holder()
    first, second = mine.sent(100), mine.sent(500)
    assert mine.acknowledged(first, S1, INDEX)
    assert mine.live_until_ms == 100 + 980
    assert mine.acknowledged(second, S1, INDEX)
    assert mine.live_until_ms == 500 + 980


def test_a_holder_begins_another_session_with_nothing_of_the_one_before() -> None:
    mine = holder()
    later = LogIndex(INDEX + 1)
    counted, waiting = mine.sent(100), mine.sent(200)
    assert mine.acknowledged(counted, S1, INDEX)
    assert mine.acknowledged(waiting, S1, later)
    mine.open(NO_SESSION)
    mine.open(S2)
    assert (mine.live_until_ms, mine.acknowledged_seq) == (0, 0)
    assert mine.renewal_due(201), "a session is renewed at once"
    mine.applied(later)
    mine.check_invariants()
    assert mine.live_until_ms == 0, "an answer that waited for its index was for the old one"


@pytest.mark.parametrize("ttl_ms", [500, 4_000])
def test_leases_last_as_long_as_the_table_says(
    ttl_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On both sides: a leader that waits less than its holders assume would break G1."""
    assert ttl_ms != LeaseTimes().ttl_ms, "not the default"
    monkeypatch.setattr("tests.parti_shard.member_harness.TTL_MS", ttl_ms)
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    session, leader = harness.session(B), harness.up(A)
    harness.crash(B)
    heard_ms = leader.leadership.keeper.last_heard_ms(session)
    assert heard_ms is not None
    harness.run(heard_ms + keeper_term_ms(ttl_ms) - 1 - harness.clock(A))
    assert session in leader.table.sessions
    harness.wait(lambda: session not in leader.table.sessions, within_ms=200)


@pytest.mark.parametrize("ttl_ms", [500, 4_000])
def test_a_holder_counts_with_the_time_of_its_cluster(ttl_ms: int) -> None:
    mine = LeaseHolder(LeaseTimes(1_000))
    mine.use(LeaseTimes(ttl_ms))
    mine.open(S1)
    mine.applied(INDEX)
    assert mine.acknowledged(mine.sent(100), S1, INDEX)
    assert mine.live_until_ms == 100 + holder_term_ms(ttl_ms)


@pytest.mark.parametrize("ttl_ms", [500, 4_000])
def test_a_member_takes_the_time_of_its_cluster_from_the_table(
    ttl_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.parti_shard.member_harness.TTL_MS", ttl_ms)
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    harness.wait(lambda: harness.up(B).lease_remaining_ms(harness.clock(B)) > ttl_ms // 2)
    for _ in range(1_000):
        assert harness.up(B).lease_remaining_ms(harness.clock(B)) < ttl_ms
        harness.run(1)


def test_a_holder_that_stops_receiving_answers_is_stopped() -> None:
    """It repeats its last acknowledged seq; only a newer one shows that answers reach it."""
    mine = LeaseKeeper(LeaseTimes(1_000))
    mine.became_leader(0, {S1: M1})
    heard_until_ms, now_ms, seq = 2_000, 0, 1
    while not mine.is_stopped(S1) and now_ms < 20_000:
        heard = min(seq - 1, heard_until_ms // 100)
        assert mine.received(S1, M1, seq, heard, now_ms) is None
        context = mine.begin_round(now_ms)
        assert context is not None
        mine.confirmed(context, INDEX, now_ms)
        mine.expirable(now_ms)
        now_ms, seq = now_ms + 100, seq + 1
    deaf_ms = DEAF_TTLS * 1_000
    assert heard_until_ms + deaf_ms <= now_ms <= heard_until_ms + deaf_ms + 300


def test_a_repeated_release_is_answered_once() -> None:
    """The holder repeats it with each renewal, until its table shows the grant."""
    scene = settled()
    partition = scene.table.owner.index(2)  # type: ignore[arg-type]
    released = ((partition, scene.table.epoch[partition]),)
    scene.renew(2, released)
    (grant,) = scene.poll()
    assert isinstance(grant, Grant)
    scene.renew(2, released)
    assert scene.poll() == []
    scene.apply([grant])
    scene.renew(2, released)
    assert scene.poll() == []


def kv_harness() -> Harness:
    harness = Harness(A, B, C)
    harness.wait(lambda: all(harness.up(member).session.session for member in (A, B, C)))
    return harness


def test_a_read_waits_until_its_index_is_applied() -> None:
    """A member that lags learns the index from the leader before it has what lies below it."""
    harness = kv_harness()
    harness.cut = {B}
    read(harness, B, "r")
    kv, behind = harness.up(B).kv, harness.up(B).replica.applied_index
    kv.read_confirmed(KvReadTag(kv._requests), LogIndex(behind + 1))
    harness.poll(harness.nodes[B])
    assert outcome(harness, B, "r") is None
    harness.cut.clear()
    write(harness, A, "w", put(b"k", b"v"))
    harness.wait(lambda: outcome(harness, B, "r") is not None)
    assert harness.up(B).replica.applied_index > behind


def test_entries_of_an_earlier_run_answer_no_request_of_this_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A restart replays the previous run's entries, whose request numbers may be the same."""
    monkeypatch.setattr(access, "_RUNS", 1)
    harness = kv_harness()
    for number in range(3):
        write(harness, B, number, put(b"k", b"%d" % number))
        answers(harness, B, number)
    harness.lose = lambda _from, _to, frame: isinstance(frame, KvPropose)
    harness.restart(B)
    for number in range(3):
        write(harness, B, f"new {number}", put(b"k", b"new"))
    harness.wait(lambda: value(harness, B, b"k") == b"2")
    harness.run(100)
    assert [outcome(harness, B, f"new {number}") for number in range(3)] == [None] * 3
