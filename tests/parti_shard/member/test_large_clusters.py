"""What keeps a leader's work small: fewer heartbeats, shared read rounds and delayed notices."""

import pytest

from parti_raft.types import MessageType
from parti_shard.ids import NO_MEMBER
from parti_shard.leases import lease
from parti_shard.state_machine.commands import Intent, Raise, SetIntent
from tests.parti_kv.kv_commands import put, writes
from tests.parti_shard.member_harness import TICK_MS, A, B, C, D, Harness


def with_learner(level: int) -> Harness:
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    harness.join(D, via=A)
    for following in range(2, level + 1):
        harness.propose(A, "raise", Raise(following))
        harness.run(50)
    harness.wait(lambda: D in harness.served_by())
    harness.run(1_000)
    assert harness.up(D).table.level == level
    assert D not in harness.up(A).voters
    harness.raft_seen.clear()
    return harness


def heartbeats_to(harness: Harness, member) -> int:
    return sum(m.type is MessageType.HEARTBEAT and m.to == member for m in harness.raft_seen)


@pytest.mark.slow_cases
@pytest.mark.parametrize(("level", "per_second"), [(3, 10), (4, 2)])
def test_a_learner_gets_fewer_heartbeats_only_at_level_4(level: int, per_second: int) -> None:
    harness = with_learner(level)
    harness.run(3_000)
    assert heartbeats_to(harness, D) == 3 * per_second
    assert heartbeats_to(harness, B) >= 30


@pytest.mark.slow_cases
@pytest.mark.parametrize("restarts", [False, True])
def test_a_quiet_learner_keeps_its_leader_even_if_a_message_was_lost(restarts) -> None:
    harness = with_learner(4)
    if restarts:
        harness.restart(D)
        harness.wait(lambda: harness.live(D))
    learner = harness.up(D)
    learner.replica.raw._core.election_timeout = 10  # the shortest that it can draw
    for _ in range(40):
        learner.replica.report_unreachable(A)
        harness.run(TICK_MS)
        assert learner.replica.leader == A
    assert harness.live(D)


@pytest.mark.slow
def test_a_learner_that_does_not_answer_gets_every_heartbeat_and_forgets_its_leader() -> None:
    harness = with_learner(4)
    harness.cut.add(D)
    harness.run(600)
    harness.raft_seen.clear()
    harness.run(500)
    assert heartbeats_to(harness, D) == 5
    assert harness.up(D).replica.leader == NO_MEMBER


@pytest.mark.slow
def test_a_learner_whose_entries_were_lost_unnoticed_gets_the_next_heartbeat(monkeypatch) -> None:
    harness = with_learner(4)
    leader, learner, arrive = harness.up(A), harness.up(D), harness._arrive
    for attempt in range(5):  # at different times between two quorum checks
        with monkeypatch.context() as patch:
            patch.setattr(
                harness, "_arrive", lambda me, to, *data: to == D or arrive(me, to, *data)
            )
            leader.kv.write(attempt, writes(put(b"k", b"v")), harness.clock(A), 1_000)
            harness.poll(harness.nodes[A])
            harness.run(30)
        assert learner.table.applied_index < leader.table.applied_index
        harness.run(170)
        assert learner.table.applied_index == leader.table.applied_index


@pytest.mark.slow
def test_a_quiet_learner_replaces_a_voter_that_leaves() -> None:
    harness = with_learner(4)
    harness.run(3_000)
    harness.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    harness.wait(lambda: harness.up(A).voters == (A, B, D), 1_000)


@pytest.mark.slow
def test_members_keep_their_leases_while_their_renewals_share_read_rounds(monkeypatch) -> None:
    monkeypatch.setattr(lease, "ROUNDS_PER_INTERVAL", 2)  # so that four sessions are many
    harness = with_learner(4)
    sessions = [harness.session(member) for member in (A, B, C, D)]
    stats = harness.up(A).leadership.keeper.stats
    rounds, acknowledged = stats.rounds, stats.acknowledged
    for _ in range(100):
        harness.run(TICK_MS)
        assert all(map(harness.live, (A, B, C, D)))
    assert stats.rounds - rounds < stats.acknowledged - acknowledged
    harness.cut.add(A)  # the harness checks in every step that no partition has two owners
    harness.wait(lambda: harness.all_served() and A not in harness.served_by())
    assert [harness.session(member) for member in (B, C, D)] == sessions[1:]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("at", "waits"), [(A, True), (B, False)])
def test_a_commit_notice_may_wait_only_for_the_leaders_own_write(at, waits, monkeypatch) -> None:
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    harness.run(3_000)
    leader, frames = harness.up(A), []
    poll = leader.poll

    def recorded(now_ms):
        effects = poll(now_ms)
        frames.extend(effects.frames.values())
        return effects

    monkeypatch.setattr(leader, "poll", recorded)
    harness.up(at).kv.write("tag", writes(put(b"k", b"v")), harness.clock(at), 1_000)
    harness.poll(harness.nodes[at])
    harness.wait(lambda: "tag" in harness.outcomes(at))
    assert sum(frame.notices for frame in frames) == (2 if waits else 0)
