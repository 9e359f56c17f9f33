"""A replica: batching, outcomes of commands, reads, snapshots and restarts, over a real core."""

import pytest

from parti_raft.replica.entry_batch import MalformedEntryError, pack_commands, unpack_commands
from parti_raft.replica.values import (
    Drop,
    ReplicaLimits,
)
from parti_raft.types import (
    Entry,
    LogIndex,
    MemberId,
    MessageType,
    Term,
)
from tests.parti_raft.replica.replica_group import (
    A,
    B,
    C,
    D,
    Group,
    add_learner,
    propose,
    values,
)


def test_commands_of_one_poll_share_one_entry_and_are_applied_everywhere() -> None:
    group = Group(A, B, C)
    leader = group.elect(A)
    before = leader.raw.last_index
    propose(group, A, "x", "y", "z")
    assert leader.raw.last_index == before + 1
    assert values(group.outcomes[A].applied) == {"x": 0, "y": 1, "z": 2}
    assert [m.commands for m in group.machines.values()] == [[b"x", b"y", b"z"]] * 3


def test_a_command_is_not_acknowledged_before_a_majority_has_written_it() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.slow_disks = {B, C}
    propose(group, A, "x")
    assert not group.outcomes[A].applied
    group.slow_disks = {C}
    group.settle()
    assert values(group.outcomes[A].applied) == {"x": 0}


def test_a_leader_counts_its_own_log_only_once_it_is_written() -> None:
    group = Group(A)
    group.elect(A)
    group.slow_disks = {A}
    propose(group, A, "x")
    assert not group.outcomes[A].applied
    group.slow_disks.clear()
    group.settle()
    assert values(group.outcomes[A].applied) == {"x": 0}


@pytest.mark.slow
def test_a_vote_leaves_only_after_it_is_written() -> None:
    group = Group(A, B, C)
    group.cut = {C}
    group.slow_disks = {B}
    group.replicas[A].raw.campaign()
    group.settle()
    group.sent.clear()
    assert not group.replicas[A].is_leader
    group.slow_disks.clear()
    group.settle()
    assert group.replicas[A].is_leader


def test_a_candidate_asks_for_votes_only_after_its_own_is_written() -> None:
    """Otherwise a crash could lose its term while it leads, and it could lead that term again."""
    group = Group(A, B, C)
    group.slow_disks = {A}
    group.replicas[A].raw.campaign()
    group.settle()
    assert not [message for message in group.sent if message.type is MessageType.VOTE]
    group.slow_disks.clear()
    group.settle()
    assert group.replicas[A].is_leader


def test_a_moving_commit_index_costs_no_write() -> None:
    group = Group(A, B, C)
    group.elect(A)
    before = {m: d.writes for m, d in group.disks.items()}
    propose(group, A, "x")
    assert {m: d.writes - before[m] for m, d in group.disks.items()} == {A: 1, B: 1, C: 1}


def test_a_member_that_does_not_lead_refuses_commands() -> None:
    group = Group(A, B, C)
    group.elect(A)
    propose(group, B, "x")
    assert group.outcomes[B].dropped == [("x", Drop.NOT_LEADER)]
    assert group.machines[A].commands == []


def test_a_command_that_another_leader_overwrote_is_dropped_not_unknown() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.cut = {A}
    propose(group, A, "lost")
    group.replicas[B].raw.campaign()
    group.tick(B, 25)
    group.tick(C, 25)
    leader = next(r for m, r in group.replicas.items() if m != A and r.is_leader)
    propose(group, leader.member, "kept")
    group.cut.clear()
    group.tick(leader.member, 5)
    assert group.outcomes[A].dropped == [("lost", Drop.OVERWRITTEN)]
    assert group.machines[A].commands == [b"kept"]


def test_a_command_in_entries_that_a_snapshot_replaced_is_unknown() -> None:
    limits = ReplicaLimits(snapshot_every_entries=5, keep_entries=0)
    group = Group(A, B, C, limits=limits)
    group.elect(A)
    group.cut = {A}
    propose(group, A, "maybe")
    group.tick(B, 25)
    group.tick(C, 25)
    leader = next(r for m, r in group.replicas.items() if m != A and r.is_leader)
    for n in range(12):
        propose(group, leader.member, f"k{n}")
    group.cut.clear()
    group.tick(leader.member, 5)
    assert group.outcomes[A].unknown == ["maybe"]
    assert group.machines[A].commands == group.machines[leader.member].commands


def test_waiting_commands_are_bounded_in_number_bytes_and_size() -> None:
    limits = ReplicaLimits(waiting_commands_max=2, waiting_bytes_max=10, command_bytes_max=8)
    group = Group(A, limits=limits)
    replica = group.elect(A)
    replica.propose("large", b"123456789")
    for tag in ("one", "two", "three"):
        replica.propose(tag, b"1")
    group.settle()
    assert group.outcomes[A].dropped == [("large", Drop.TOO_LARGE), ("three", Drop.OVERLOADED)]
    replica.propose("bytes", b"12345678")
    replica.propose("more", b"123")
    group.settle()
    assert group.outcomes[A].dropped[-1] == ("more", Drop.OVERLOADED)
    assert len(group.outcomes[A].applied) == 3


def test_an_entry_is_split_at_its_limits() -> None:
    limits = ReplicaLimits(entry_commands_max=2, entry_bytes_max=100)
    group = Group(A, limits=limits)
    replica = group.elect(A)
    before = replica.raw.last_index
    propose(group, A, *"abcde")
    assert replica.raw.last_index == before + 3, "two, two and one"


def test_reads_of_one_poll_share_one_round_that_begins_after_them() -> None:
    group = Group(A, B, C)
    replica = group.elect(A)
    propose(group, A, "x")
    group.sent.clear()
    replica.read("r1")
    replica.read("r2")
    group.settle()
    index = replica.applied_index
    assert group.outcomes[A].reads == [("r1", index), ("r2", index)]
    asked = [m for m in group.sent if m.type is MessageType.HEARTBEAT]
    assert len(asked) == 2, "one heartbeat to each of the two others"


def test_a_follower_reads_through_the_leader() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.replicas[B].read("r")
    group.settle()
    assert group.outcomes[B].reads == [("r", group.replicas[A].applied_index)]


def test_a_cut_off_leader_confirms_no_read_and_gives_it_up() -> None:
    group = Group(A, B, C)
    replica = group.elect(A)
    group.cut = {A}
    replica.read("r")
    group.tick(A, group.limits.read_ticks_max + 1)
    assert not group.outcomes[A].reads
    assert group.outcomes[A].reads_dropped == ["r"]


def test_the_log_is_compacted_and_a_lagging_member_gets_a_snapshot() -> None:
    limits = ReplicaLimits(snapshot_every_entries=10, keep_entries=3, lagging_entries=3)
    group = Group(A, B, C, limits=limits)
    group.elect(A)
    group.cut = {C}
    for n in range(25):
        propose(group, A, f"k{n}")
    assert len(group.disks[A].state.entries) <= 10 + 3 + 1
    group.cut.clear()
    group.tick(A, 5)
    assert any(m.type is MessageType.SNAP and m.to == C for m in group.sent)
    assert group.machines[C].commands == group.machines[A].commands


def test_a_restarted_member_continues_from_its_disk() -> None:
    limits = ReplicaLimits(snapshot_every_entries=4, keep_entries=1)
    group = Group(A, B, C, limits=limits)
    group.elect(A)
    for n in range(11):
        propose(group, A, f"k{n}")
    expected = list(group.machines[A].commands)
    for member in (A, B, C):
        group.start(member)
    group.elect(B)
    assert [m.commands for m in group.machines.values()] == [expected] * 3


def test_a_full_restart_loses_nothing_acknowledged() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.slow_disks = {C}
    propose(group, A, "x")
    assert group.outcomes[A].applied
    for member in (A, B, C):
        group.start(member)
    group.slow_disks.clear()
    group.tick(A, 25)
    group.tick(B, 25)
    group.settle()
    assert any(r.leads_with_own_entry for r in group.replicas.values())
    assert group.machines[A].commands == group.machines[B].commands == [b"x"]


def test_a_new_member_is_taken_in_and_learns_everything() -> None:
    limits = ReplicaLimits(snapshot_every_entries=4, keep_entries=0)
    group = Group(A, B, C, limits=limits)
    replica = group.elect(A)
    for n in range(9):
        propose(group, A, f"k{n}")
    group.start(D)
    replica.propose_conf_change("join", add_learner(D, b"hello"))
    group.settle()
    group.tick(A, 5)
    assert group.machines[D].commands == group.machines[A].commands
    assert group.replicas[D].conf_state.learners == (D,)
    tag, conf = group.outcomes[A].applied[-1]
    assert (tag, conf) == ("join", replica.conf_state)
    assert [c.context for c in group.machines[B].changes] == [b"hello"]


def test_a_member_that_restarts_knows_the_membership_that_was_in_force() -> None:
    group = Group(A, B)
    replica = group.elect(A)
    replica.propose_conf_change("alone", add_learner(B))
    group.settle()
    assert replica.conf_state.voters == (A,)
    del group.replicas[B]
    group.start(A)
    group.tick(A, 3 * group.limits.election_ticks)
    assert group.replicas[A].leads_with_own_entry, "it needs no other vote"


def test_a_second_membership_change_is_refused_while_one_is_under_way() -> None:
    group = Group(A, B, C)
    replica = group.elect(A)
    replica.propose_conf_change("first", add_learner(D))
    replica.propose_conf_change("second", add_learner(MemberId(5)))
    group.settle()
    assert group.outcomes[A].dropped == [("second", Drop.REFUSED)]
    assert replica.conf_state.learners == (D,)


def test_leadership_moves_on_request() -> None:
    group = Group(A, B, C)
    group.elect(A).transfer_leader(C)
    group.settle()
    assert group.replicas[C].is_leader
    assert group.replicas[A].leader == C


@pytest.mark.parametrize(
    "data", [b"\x01", pack_commands([b"ab"])[:-1], pack_commands([b"ab"]) + b"x"]
)
def test_a_damaged_batch_is_refused(data: bytes) -> None:
    with pytest.raises(MalformedEntryError):
        unpack_commands(data)


def test_an_entry_gap_is_a_bug_that_stops_the_replica() -> None:
    group = Group(A)
    replica = group.elect(A)
    with pytest.raises(AssertionError, match="without a gap"):
        replica._apply([Entry(Term(2), LogIndex(replica.applied_index + 2))])
