"""A follower abandons a dead leader at once, and a silent one after the election timeout."""

from tests.parti_raft.replica.replica_group import A, B, C, D, Group, add_learner


def test_a_leader_that_died_is_followed_by_another_before_the_election_timeout() -> None:
    """The followers find it unreachable, and a heartbeat is missing."""
    group = Group(A, B, C)
    group.elect(A)
    group.tick(A, 2)
    del group.replicas[A]
    ticks = 0
    while not any(replica.is_leader for replica in group.replicas.values()):
        ticks += 1
        for member in (B, C):
            group.replicas[member].report_unreachable(A)
            group.tick(member)
    assert ticks == group.limits.heartbeat_ticks + 1


def test_a_leader_that_is_heard_is_kept_whatever_is_lost_on_the_way_to_it() -> None:
    group = Group(A, B, C)
    group.elect(A)
    term = group.replicas[A].raw.term
    for _ in range(3 * group.limits.election_ticks):
        group.tick(A)
        for member in (B, C):
            group.replicas[member].report_unreachable(A)
            group.tick(member)
            assert group.replicas[member].leader == A
    assert group.replicas[A].raw.term == term


def test_a_leader_that_is_silent_has_the_election_timeout_if_nothing_was_lost_since() -> None:
    group = Group(A, B, C)
    group.elect(A)
    group.replicas[B].report_unreachable(A)
    group.tick(B)
    group.tick(A, 2)  # it is heard: what was lost before means nothing
    group.tick(B, group.limits.election_ticks - 1)
    assert group.replicas[B].leader == A


def test_a_false_alarm_does_not_disturb_the_leader() -> None:
    group = Group(A, B, C)
    group.elect(A)
    term = group.replicas[A].raw.term
    group.cut = {B}
    group.replicas[B].report_unreachable(A)
    group.tick(B, group.limits.heartbeat_ticks + 1)
    assert group.replicas[B].leader == 0
    group.cut.clear()
    group.tick(A, 2)
    assert group.replicas[B].leader == A
    assert group.replicas[A].raw.term == term


def test_a_learner_forgets_a_leader_that_is_silent() -> None:
    """Nothing else would make it ask others: it never campaigns."""
    group = Group(A, B, C)
    replica = group.elect(A)
    group.start(D)
    replica.propose_conf_change("join", add_learner(D))
    group.settle()
    group.tick(A, 2)
    assert group.replicas[D].leader == A
    group.tick(D, 2 * group.limits.election_ticks)
    assert group.replicas[D].leader == 0
