"""The voter controller's decisions, carried out by real members."""

from __future__ import annotations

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
from tests.parti_shard.member_world import PARTITIONS, A, B, C, D, E, World

REPLACE_AFTER_MS = 3_000
FOR_EVER_MS = 1 << 40


def grown(*joiners: MemberId, limits: ReplicaLimits | None = None) -> World:
    """A cluster that others have joined, settled."""
    policy = Policy(voters_max=3, voter_replace_after_ms=REPLACE_AFTER_MS)
    world = World(A, policy=policy, limits=limits)
    world.wait(world.settled)
    for joiner in joiners:
        world.join(joiner, via=A)
    world.wait(world.settled)
    return world


def conf(world: World) -> ConfState:
    assert world.leader is not None
    return world.up(world.leader).replica.conf_state


def live(controller: Voters, now_ms: int) -> set[int]:
    members = controller._membership(now_ms).members
    return {member for member, candidate in members.items() if candidate.live}


def voters(world: World) -> set[int]:
    return set(conf(world).voters)


def test_members_come_as_learners_and_three_of_them_vote() -> None:
    world = grown(B)
    world.run(2_000)
    assert conf(world) == ConfState(voters=(A,), learners=(B,))
    world.join(C, via=A)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)


@pytest.mark.parametrize("lost", [B, C])
def test_a_member_that_dies_as_it_becomes_a_voter_does_not_stop_the_cluster(
    lost: MemberId,
) -> None:
    """That it is dead is noticed after a while only; a second of two voters would be needed."""
    world = grown(B, C)
    assert voters(world) == {A}
    world.crash(lost)
    world.wait(lambda: voters(world) == {A, B, C}, LIVE_FOR_MS)
    world.run(3_000)
    assert world.leader == A
    assert world.live(A)


def test_a_member_that_dies_as_another_one_goes_does_not_stop_the_cluster() -> None:
    """Two are left: were both to vote, each would be needed."""
    world = grown(B, C)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    world.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    world.wait(lambda: C not in voters(world), 3_000)
    world.crash(B)
    world.run(3_000)
    assert world.leader == A
    assert world.live(A)


def test_new_voters_count_when_the_change_is_over() -> None:
    """Until then nothing is decided without those of before, whoever else votes."""
    world = grown(B, C)
    world.wait(lambda: conf(world).voters_outgoing, 3_000)
    assert voters(world) == {A, B, C}
    assert world.up(A).voters == (A,)
    assert not world.up(A).may_offer_leadership  # nobody else would know that it may lead
    world.wait(lambda: not conf(world).voters_outgoing, 100)
    assert set(world.up(A).voters) == {A, B, C}
    assert world.up(A).may_offer_leadership


def test_no_more_vote_than_the_policy_says() -> None:
    world = grown(B, C, D, E)
    world.run(5_000)
    assert voters(world) == {A, B, C}
    assert set(conf(world).learners) == {D, E}
    world.propose(A, "five", SetPolicy(Policy(voters_max=5)))
    world.wait(lambda: voters(world) == {A, B, C, D, E}, 3_000)
    world.propose(A, "one", SetPolicy(Policy(voters_max=1)))
    world.wait(lambda: len(voters(world)) == 1, 5_000)
    assert world.leader == A


def test_a_member_that_never_answered_does_not_vote() -> None:
    """It is marked as active when it is added; as a second voter it would stop the cluster."""
    world = World(A, policy=Policy(voters_max=3))
    world.wait(world.settled)
    world.cut = {B}
    world.join(B, via=A)
    world.join(C, via=A)
    world.run(3 * LIVE_FOR_MS)
    assert voters(world) == {A}
    world.cut.clear()
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)


def test_a_new_leader_does_not_take_dead_learners_for_live_ones() -> None:
    world = grown(B, C, D, E)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    world.propose(A, "five", SetPolicy(Policy(voters_max=5)))
    world.run(5)  # the policy is committed; nobody is promoted yet
    world.cut = {D, E}
    world.crash(A)
    world.wait(lambda: world.leader == B, 3_000)
    world.run(2 * LIVE_FOR_MS)
    assert voters(world) == {A, B, C}
    assert world.leader == B


def test_zones_and_capacities_that_an_operator_sets_count() -> None:
    world = grown(B, C, D)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    zones = [(A, "x"), (B, "x"), (C, "x"), (D, "y")]
    world.propose(A, "zones", *(DescribeMember(member, zone, 0) for member, zone in zones))
    world.wait(lambda: D in voters(world) and A in voters(world), 5_000)
    assert len(voters(world)) == 3
    world.propose(A, "shares", *(DescribeMember(member, "", 1) for member in (A, B, C)))
    world.propose(A, "share", DescribeMember(D, "y", 3))
    world.wait(lambda: world.served_by().count(D) == PARTITIONS // 2, 30_000)


def test_a_dead_voter_is_replaced_after_a_while_by_a_learner() -> None:
    world = grown(B, C, D)
    world.run(2_000)
    assert voters(world) == {A, B, C}
    world.crash(C)
    world.run(REPLACE_AFTER_MS - 500)
    assert voters(world) == {A, B, C}
    world.wait(lambda: voters(world) == {A, B, D}, 3_000)
    world.start(C)
    world.wait(world.settled)
    assert conf(world) == ConfState(voters=(A, B, D), learners=(C,))


def write(world: World, count: int) -> None:
    """An entry every 100 ms, through whoever leads."""
    for step in range(count):
        world.propose(world.leader or A, f"{step}", SetIntent(A, Intent.NONE))
        world.run(100)


def test_a_voter_whose_disk_hangs_is_replaced_as_a_dead_one() -> None:
    """It goes on answering heartbeats."""
    world = grown(B, C, D)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    world.nodes[C].disk_ms = FOR_EVER_MS
    write(world, (REPLACE_AFTER_MS - 500) // 100)
    assert voters(world) == {A, B, C}
    write(world, 30)
    assert voters(world) == {A, B, D}


def test_a_voter_whose_disk_hangs_is_replaced_also_if_it_is_sent_snapshots() -> None:
    """While others write there is always another one on its way."""
    limits = ReplicaLimits(
        snapshot_every_entries=10, keep_entries=2, lagging_entries=20, messages_in_flight_max=4
    )
    world = grown(B, C, D, limits=limits)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    world.nodes[C].disk_ms = FOR_EVER_MS
    world.snapshot_ms = 300
    write(world, 150)
    assert voters(world) == {A, B, D}


def test_a_leader_whose_disk_hangs_hands_over() -> None:
    """It could lead for ever, and never apply what the others commit."""
    world = grown(B, C)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    world.nodes[A].disk_ms = FOR_EVER_MS
    world.run(2 * LIVE_FOR_MS)
    assert world.leader == A, "nothing was written: nobody needs another one"
    write(world, 20)
    assert world.leader in (B, C)
    world.wait(lambda: all(owner in (B, C) for owner in world.served_by()), 30_000)


def test_a_slow_disk_is_not_one_that_hangs() -> None:
    world = grown(B, C)
    world.wait(lambda: voters(world) == {A, B, C}, 3_000)
    for member in (A, C):
        world.nodes[member].disk_ms = 500
    write(world, 50)
    assert world.leader == A
    assert live(world.up(A).leadership.voters, world.clock(A)) == {A, B, C}


def test_a_dead_member_is_taken_out_once_its_session_is_over() -> None:
    world = grown(B, C, D)
    world.crash(C)
    world.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    world.run(1_000)
    assert C in world.up(A).table.members  # its lease may still be live
    world.wait(lambda: C not in world.up(A).table.members, 10_000)
    assert voters(world) == {A, B, D}
    assert C not in conf(world).learners
    assert C in world.nodes[A].effects.members_gone
    assert world.settled()


def test_a_live_member_that_shall_go_hands_over_leaves_and_knows_it() -> None:
    world = grown(B, C, D)
    world.run(15_000)
    assert C in world.served_by()
    world.propose(A, "remove", SetIntent(C, Intent.REMOVE))
    world.wait(lambda: world.nodes[C].effects.removed, 5_000)
    assert C not in world.up(A).table.members
    assert voters(world) == {A, B, D}
    assert not world.nodes[A].effects.removed
    assert "expired" not in " ".join(world.up(A).coordinator.event_log())


def test_a_leader_that_shall_go_hands_leadership_over_first() -> None:
    world = grown(B, C, D)
    world.run(15_000)
    world.propose(A, "remove", SetIntent(A, Intent.REMOVE))
    world.wait(lambda: world.nodes[A].effects.removed, 10_000)
    assert world.leader not in (A, None)
    world.crash(A)
    world.wait(lambda: world.all_served() and voters(world) == {B, C, D}, 3_000)


def test_leadership_goes_to_the_voter_that_is_asked_for_or_to_the_best() -> None:
    world = World(A, B, C)
    world.wait(world.settled)
    world.up(A).transfer_leader(C)
    world.wait(lambda: world.leader == C, 200)
    world.cut = {A}
    world.run(1_200)  # A is not active any more, and its log falls behind
    world.propose(C, "x", SetIntent(A, Intent.NONE))
    world.run(100)
    world.up(C).transfer_leader(NO_MEMBER)
    world.wait(lambda: world.leader == B, 200)


def test_a_single_voter_has_no_heir() -> None:
    world = grown(B)
    world.up(A).transfer_leader(NO_MEMBER)
    world.run(1_000)
    assert world.leader == A


def test_a_change_that_is_not_heard_of_again_blocks_others_for_a_while_only() -> None:
    world = grown(B, C)
    world.run(1_000)
    controller = world.up(A).leadership.voters
    world.cut = {B, C}
    controller._carry_out(Promote((B,)), world.clock(A))
    controller._looked_at_ms = 0
    assert controller._membership(world.clock(A)).changing
    assert not controller._membership(world.clock(A) + CHANGE_DEADLINE_MS).changing


def test_what_became_of_a_change_lets_the_next_one_begin() -> None:
    world = grown(B, C)
    controller = world.up(A).leadership.voters
    controller._changing_until_ms = world.clock(A) + CHANGE_DEADLINE_MS
    world.up(A).replica._out.unknown.append(VotersTag(Promote((B,))))
    world.run(CHECK_EVERY_MS)
    assert not controller._membership(world.clock(A)).changing


def test_nobody_is_live_to_a_new_leader_before_it_has_answered() -> None:
    world = grown(B, C)
    world.run(1_000)
    controller = world.up(A).leadership.voters
    controller.became_leader(world.clock(A))
    assert live(controller, world.clock(A)) == {A, B, C}
    for member in (B, C):
        world.up(A).replica.raw._core.tracker.progress[member].match_index = LogIndex(0)
    assert live(controller, world.clock(A)) == {A}


class CountedOwners(list[MemberId]):
    """Owners of all partitions; counts how often somebody goes through them."""

    walks = 0

    def __contains__(self, member: object) -> bool:
        self.walks += 1
        return super().__contains__(member)

    def __iter__(self) -> Iterator[MemberId]:
        self.walks += 1
        return super().__iter__()


def test_a_look_at_the_members_goes_through_the_partitions_once() -> None:
    """There may be 65,536 of them, and hundreds of members that own none."""
    world = World(A, B, C)
    world.wait(world.settled)
    member = world.up(A)
    owners = CountedOwners(member.table.owner)
    member.table.owner = owners
    member.leadership.voters.act(world.clock(A) + 1_000)
    assert owners.walks == 1
