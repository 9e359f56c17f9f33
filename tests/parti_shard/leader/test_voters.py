"""The voter controller's decisions, carried out by real members."""

from collections.abc import Iterator

import pytest

from parti_raft.replica.values import ReplicaLimits
from parti_raft.types import ConfState, LogIndex
from parti_shard.ids import NO_MEMBER, MemberId
from parti_shard.leader.voter_rules import Promote
from parti_shard.leader.voters import (
    CHANGE_DEADLINE_MS,
    CHECK_EVERY_MS,
    LIVE_FOR_MS,
    Voters,
    VotersTag,
)
from parti_shard.state_machine.commands import DescribeMember, Intent, SetIntent, SetPolicy
from parti_shard.state_machine.policy import Policy
from tests.parti_shard.member_harness import PARTITIONS, A, B, C, D, E, Harness

REPLACE_AFTER_MS = 3_000
FOR_EVER_MS = 1 << 40


def grown(*joiners: MemberId, limits: ReplicaLimits | None = None) -> Harness:
    """A cluster that others have joined, settled."""
    policy = Policy(voters_max=3, voter_replace_after_ms=REPLACE_AFTER_MS)
    harness = Harness(A, policy=policy, limits=limits)
    harness.wait(harness.settled)
    for joiner in joiners:
        harness.join(joiner, via=A)
    harness.wait(harness.settled)
    return harness


def conf(harness: Harness) -> ConfState:
    assert harness.leader is not None
    return harness.up(harness.leader).replica.conf_state


def live(controller: Voters, now_ms: int) -> set[int]:
    members = controller._membership(now_ms).members
    return {member for member, candidate in members.items() if candidate.live}


def voters(harness: Harness) -> set[int]:
    return set(conf(harness).voters)


@pytest.mark.slow_cases
@pytest.mark.parametrize("phase", range(4))
@pytest.mark.parametrize("election_ticks", [4, 3, 5, 8, 10])
def test_exactly_the_responding_members_are_live_at_any_phase_of_the_checks(election_ticks, phase):
    """The manual's election timeout of 200 ms equals the interval of the checks."""
    limits = ReplicaLimits(election_ticks=election_ticks, heartbeat_ticks=1)
    harness = grown(B, C, D, limits=limits)
    harness.run(2_000)
    leader = harness.up(harness.leader)
    controller = leader.leadership.voters
    controller._checked_at_ms += phase * CHECK_EVERY_MS // 4
    silent = next(member for member in (B, C, D) if member != harness.leader)
    harness.cut.add(silent)
    harness.run(LIVE_FOR_MS + 1_000)
    heard, now_ms = controller._active_at_ms, harness.clock(leader.me)
    recent = {each for each in heard if now_ms - heard[each] < LIVE_FOR_MS}
    assert recent == {A, B, C, D} - {silent}


def test_members_come_as_learners_and_three_of_them_vote() -> None:
    harness = grown(B)
    harness.run(2_000)
    assert conf(harness) == ConfState(voters=(A,), learners=(B,))
    harness.join(C, via=A)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)


@pytest.mark.parametrize("lost", [B, C])
def test_a_member_that_dies_as_it_becomes_a_voter_does_not_stop_the_cluster(
    lost: MemberId,
) -> None:
    """Its death is noticed only later; with two voters the cluster would need it."""
    harness = grown(B, C)
    assert voters(harness) == {A}
    harness.crash(lost)
    harness.wait(lambda: voters(harness) == {A, B, C}, LIVE_FOR_MS)
    harness.run(3_000)
    assert harness.leader == A
    assert harness.live(A)


@pytest.mark.slow
def test_a_member_that_dies_as_another_one_goes_does_not_stop_the_cluster() -> None:
    """Two members remain. If both voted, the cluster would need both."""
    harness = grown(B, C)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    harness.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    harness.wait(lambda: C not in voters(harness), 3_000)
    harness.crash(B)
    harness.run(3_000)
    assert harness.leader == A
    assert harness.live(A)


def test_new_voters_count_when_the_change_is_over() -> None:
    """Until then the old voters are still needed for every decision."""
    harness = grown(B, C)
    harness.wait(lambda: conf(harness).voters_outgoing, 3_000)
    assert voters(harness) == {A, B, C}
    assert harness.up(A).voters == (A,)
    assert not harness.up(A).may_offer_leadership  # no other member knows yet that it may lead
    harness.wait(lambda: not conf(harness).voters_outgoing, 100)
    assert set(harness.up(A).voters) == {A, B, C}
    assert harness.up(A).may_offer_leadership


@pytest.mark.slow
def test_the_number_of_voters_follows_the_policy() -> None:
    harness = grown(B, C, D, E)
    harness.run(5_000)
    assert voters(harness) == {A, B, C}
    assert set(conf(harness).learners) == {D, E}
    harness.propose(A, "five", SetPolicy(Policy(voters_max=5)))
    harness.wait(lambda: voters(harness) == {A, B, C, D, E}, 3_000)
    harness.propose(A, "one", SetPolicy(Policy(voters_max=1)))
    harness.wait(lambda: len(voters(harness)) == 1, 5_000)
    assert harness.leader == A


def test_members_that_have_ended_are_removed_without_a_pause_between_them() -> None:
    harness = grown(B, C, D, E)
    harness.propose(A, "one", SetPolicy(Policy(voters_max=1)))
    harness.wait(lambda: voters(harness) == {A}, 5_000)
    table = harness.up(A).table
    for member in (B, C, D, E):
        harness.crash(member)
    harness.wait(lambda: len(table.sessions) == 1 and set(table.owner) == {A}, 30_000)
    harness.propose(A, "remove", *(SetIntent(member, Intent.REMOVE) for member in (B, C, D, E)))
    harness.wait(lambda: list(table.members) == [A], 2 * CHECK_EVERY_MS)


def test_a_member_that_never_answered_does_not_vote() -> None:
    """It is marked as active when it is added; as a second voter it would stop the cluster."""
    harness = Harness(A, policy=Policy(voters_max=3))
    harness.wait(harness.settled)
    harness.cut = {B}
    harness.join(B, via=A)
    harness.join(C, via=A)
    harness.run(3 * LIVE_FOR_MS)
    assert voters(harness) == {A}
    harness.cut.clear()
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)


@pytest.mark.slow
def test_a_new_leader_does_not_take_dead_learners_for_live_ones() -> None:
    harness = grown(B, C, D, E)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    harness.propose(A, "five", SetPolicy(Policy(voters_max=5)))
    harness.run(5)  # the policy is committed; no member is promoted yet
    harness.cut = {D, E}
    harness.crash(A)
    harness.wait(lambda: harness.leader == B, 3_000)
    harness.run(2 * LIVE_FOR_MS)
    assert voters(harness) == {A, B, C}
    assert harness.leader == B


@pytest.mark.slow
def test_zones_and_capacities_that_an_operator_sets_count() -> None:
    harness = grown(B, C, D)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    zones = [(A, "x"), (B, "x"), (C, "x"), (D, "y")]
    harness.propose(A, "zones", *(DescribeMember(member, zone, 0) for member, zone in zones))
    harness.wait(lambda: D in voters(harness) and A in voters(harness), 5_000)
    assert len(voters(harness)) == 3
    harness.propose(A, "shares", *(DescribeMember(member, "", 1) for member in (A, B, C)))
    harness.propose(A, "share", DescribeMember(D, "y", 3))
    harness.wait(lambda: harness.served_by().count(D) == PARTITIONS // 2, 30_000)


@pytest.mark.slow
def test_a_dead_voter_is_replaced_after_a_while_by_a_learner() -> None:
    harness = grown(B, C, D)
    harness.run(2_000)
    assert voters(harness) == {A, B, C}
    harness.crash(C)
    harness.run(REPLACE_AFTER_MS - 500)
    assert voters(harness) == {A, B, C}
    harness.wait(lambda: voters(harness) == {A, B, D}, 3_000)
    harness.start(C)
    harness.wait(harness.settled)
    assert conf(harness) == ConfState(voters=(A, B, D), learners=(C,))


@pytest.mark.slow_cases
@pytest.mark.parametrize(("intent", "successor"), [(Intent.DRAIN, E), (Intent.NONE, D)])
def test_in_a_roll_a_vote_goes_to_the_learner_that_started_last(intent, successor):
    harness = grown(B, C, D, E)
    harness.run(2_000)
    assert voters(harness) == {A, B, C}
    harness.restart(E)
    harness.wait(harness.settled)
    harness.propose(A, "intent", SetIntent(C, intent))
    harness.run(2_000)
    harness.crash(C)
    harness.wait(lambda: voters(harness) == {A, B, successor}, 2 * REPLACE_AFTER_MS)


def write(harness: Harness, count: int) -> None:
    """Propose an entry every 100 ms at the current leader."""
    for step in range(count):
        harness.propose(harness.leader or A, f"{step}", SetIntent(A, Intent.NONE))
        harness.run(100)


@pytest.mark.slow
def test_a_voter_whose_disk_hangs_is_replaced_as_a_dead_one() -> None:
    """The voter keeps answering heartbeats."""
    harness = grown(B, C, D)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    harness.nodes[C].disk_ms = FOR_EVER_MS
    write(harness, (REPLACE_AFTER_MS - 500) // 100)
    assert voters(harness) == {A, B, C}
    write(harness, 30)
    assert voters(harness) == {A, B, D}


@pytest.mark.slow
def test_a_voter_whose_disk_hangs_is_replaced_also_if_it_is_sent_snapshots() -> None:
    """While the others write, another snapshot is always in flight."""
    limits = ReplicaLimits(
        snapshot_every_entries=10, keep_entries=2, lagging_entries=20, messages_in_flight_max=4
    )
    harness = grown(B, C, D, limits=limits)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    harness.nodes[C].disk_ms = FOR_EVER_MS
    harness.snapshot_ms = 300
    write(harness, 150)
    assert voters(harness) == {A, B, D}


@pytest.mark.slow
def test_a_leader_whose_disk_hangs_hands_over() -> None:
    """It could lead forever without applying what the others commit."""
    harness = grown(B, C)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    harness.nodes[A].disk_ms = FOR_EVER_MS
    harness.run(2 * LIVE_FOR_MS)
    assert harness.leader == A, "nothing was written: no other leader is needed"
    write(harness, 20)
    assert harness.leader in (B, C)
    harness.wait(lambda: all(owner in (B, C) for owner in harness.served_by()), 30_000)


@pytest.mark.slow
def test_a_slow_disk_is_not_one_that_hangs() -> None:
    harness = grown(B, C)
    harness.wait(lambda: voters(harness) == {A, B, C}, 3_000)
    for member in (A, C):
        harness.nodes[member].disk_ms = 500
    write(harness, 50)
    assert harness.leader == A
    assert live(harness.up(A).leadership.voters, harness.clock(A)) == {A, B, C}


@pytest.mark.slow
def test_a_dead_member_is_taken_out_once_its_session_is_over() -> None:
    harness = grown(B, C, D)
    harness.crash(C)
    harness.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    harness.run(1_000)
    assert C in harness.up(A).table.members  # its lease may still be live
    harness.wait(lambda: C not in harness.up(A).table.members, 10_000)
    assert voters(harness) == {A, B, D}
    assert C not in conf(harness).learners
    assert C in harness.nodes[A].effects.members_gone
    assert harness.settled()


@pytest.mark.slow
def test_a_live_member_being_removed_hands_over_leaves_and_learns_of_it() -> None:
    harness = grown(B, C, D)
    harness.run(15_000)
    assert C in harness.served_by()
    harness.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    harness.wait(lambda: harness.nodes[C].effects.removed, 5_000)
    assert C not in harness.up(A).table.members
    assert voters(harness) == {A, B, D}
    assert not harness.nodes[A].effects.removed
    assert "expired" not in " ".join(harness.up(A).coordinator.event_log())


@pytest.mark.slow
def test_a_leader_being_removed_transfers_leadership_first() -> None:
    harness = grown(B, C, D)
    harness.run(15_000)
    harness.propose(A, "remove", SetIntent(A, Intent.REMOVE))
    harness.wait(lambda: harness.nodes[A].effects.removed, 10_000)
    assert harness.leader not in (A, None)
    harness.crash(A)
    harness.wait(lambda: harness.all_served() and voters(harness) == {B, C, D}, 3_000)


@pytest.mark.slow
def test_leadership_goes_to_the_voter_that_is_asked_for_or_to_the_best() -> None:
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    harness.up(A).transfer_leader(C)
    harness.wait(lambda: harness.leader == C, 200)
    harness.cut = {A}
    harness.run(1_200)  # A is not active any more, and its log falls behind
    harness.propose(C, "x", SetIntent(A, Intent.NONE))
    harness.run(100)
    harness.up(C).transfer_leader(NO_MEMBER)
    harness.wait(lambda: harness.leader == B, 200)


def test_a_single_voter_has_no_successor() -> None:
    harness = grown(B)
    harness.up(A).transfer_leader(NO_MEMBER)
    harness.run(1_000)
    assert harness.leader == A


def test_a_change_without_an_outcome_blocks_others_only_until_its_deadline() -> None:
    harness = grown(B, C)
    harness.run(1_000)
    controller = harness.up(A).leadership.voters
    harness.cut = {B, C}
    controller._carry_out(Promote((B,)), harness.clock(A))
    controller._checked_at_ms = 0
    assert controller._membership(harness.clock(A)).changing
    assert not controller._membership(harness.clock(A) + CHANGE_DEADLINE_MS).changing


def test_the_outcome_of_a_change_lets_the_next_one_begin() -> None:
    harness = grown(B, C)
    controller = harness.up(A).leadership.voters
    controller._changing_until_ms = harness.clock(A) + CHANGE_DEADLINE_MS
    harness.up(A).replica._out.unknown.append(VotersTag(Promote((B,))))
    harness.run(CHECK_EVERY_MS)
    assert not controller._membership(harness.clock(A)).changing


def test_a_new_leader_counts_no_member_as_live_before_it_has_answered() -> None:
    harness = grown(B, C)
    harness.run(1_000)
    controller = harness.up(A).leadership.voters
    controller.became_leader(harness.clock(A))
    assert live(controller, harness.clock(A)) == {A, B, C}
    for member in (B, C):
        harness.up(A).replica.raw._core.tracker.progress[member].match_index = LogIndex(0)
    assert live(controller, harness.clock(A)) == {A}


class CountedOwners(list[MemberId]):
    """The owners of all partitions; counts how often the list is scanned."""

    walks = 0

    def __contains__(self, member: object) -> bool:
        self.walks += 1
        return super().__contains__(member)

    def __iter__(self) -> Iterator[MemberId]:
        self.walks += 1
        return super().__iter__()


def test_a_membership_check_scans_the_partitions_once() -> None:
    """There may be 65,536 of them, and hundreds of members that own none."""
    harness = Harness(A, B, C)
    harness.wait(harness.settled)
    member = harness.up(A)
    owners = CountedOwners(member.table.owner)
    member.table.owner = owners
    member.leadership.voters.act(harness.clock(A) + 1_000)
    assert owners.walks == 1
