"""The voter controller, rule by rule."""

from itertools import product
from typing import Any

import pytest

from parti_raft.types import ConfState
from parti_shard.leader.voter_rules import (
    Action,
    Candidate,
    Demote,
    Membership,
    Promote,
    Remove,
    Replace,
    TransferLeader,
    next_action,
)
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.policy import Policy

LONG_AGO_MS = 60_000
N: Any = int


def given(
    voters: str, learners: str = "", *, leader: int = 1, changing: bool = False, **more: Any
) -> Membership:
    """Build a membership from words such as `1 2a 3!`: id, zone, marks.

    `!` dead for long, `?` silent since a moment, `-` shall be removed, `*` owns partitions,
    `<` lags behind, `>` is a sender, `~` is shutting down, `_` has not reported to this leader,
    `#` is cordoned. A capital letter is its node.
    """
    more.setdefault("voters_max", 5)
    members: dict[Any, Candidate] = {}
    for word in f"{voters} {learners} {more.pop('unconfigured', '')}".split():
        marks = word[1:]
        members[int(word[0])] = Candidate(
            zone=next((mark for mark in marks if mark.islower()), ""),
            intent=Intent.REMOVE if "-" in marks else Intent("#" in marks),
            match=N(10 if "<" in marks else 1_000),
            heard_ms_ago=LONG_AGO_MS if "!" in marks else 0,
            live=not ("!" in marks or "?" in marks),
            session_open="*" in marks,
            owns_partitions="*" in marks,
            sender=">" in marks,
            node=next((mark for mark in marks if mark.isupper()), ""),
            stopping="~" in marks,
            reported="_" not in marks,
        )
    transferring = more.pop("transferring", False)
    conf = ConfState(
        voters=tuple(N(word[0]) for word in voters.split()),
        learners=tuple(N(word[0]) for word in learners.split()),
        voters_outgoing=more.pop("outgoing", ()),
    )
    policy = Policy(**more)
    return Membership(N(leader), conf, N(1_000), members, policy, changing, transferring)


def n(value: int) -> Any:
    return value


CASES: list[tuple[Membership, Action | None]] = [
    (given("1"), None),
    (given("1", "2"), None),
    (given("1", "2 3"), Promote((n(2), n(3)))),
    (given("1", "2a 3a 4b"), Promote((n(2), n(4)))),
    (given("1 2", "3"), Promote((n(3),))),
    (given("1", "2< 3"), None),
    (given("1", "2< 3 4"), Promote((n(3), n(4)))),
    (given("1", "2? 3"), None),
    (given("1", "2 3", changing=True), None),
    (given("1", "2 3", transferring=True), None),
    (given("1 2", "3", outgoing=(1,)), None),
    (given("1? 2 3"), TransferLeader(n(2))),
    (given("1? 2 3", outgoing=(1,)), TransferLeader(n(2))),
    (given("1? 2 3", changing=True), TransferLeader(n(2))),
    (given("1? 2 3", transferring=True), None),
    (given("1? 2< 3?"), None),
    (given("1", "2 3", voters_max=1), None),
    (given("1 2 3", "4 5", voters_max=3), None),
    (given("1a 2b 3b", "4b 5c"), Promote((n(5), n(4)))),
    (given("1 2 3!", "4"), Replace(n(3), n(4))),
    (given("1 2 3!", "4<"), None),
    (given("1 2 3!"), None),
    (given("1 2 3?", "4"), None),
    (given("1 2 3 4! 5!"), Demote((n(4), n(5)))),
    (given("1 2 3! 4! 5!"), None),
    (given("1 2 3 4! 5"), Demote((n(4), n(5)))),
    (given("1 2 3 4 5", voters_max=3), Demote((n(5), n(4)))),
    (given("1a 2b 3b 4c 5a", voters_max=3), Demote((n(5), n(3)))),
    (given("1a 2b 3b 4c 5c", voters_max=3), Demote((n(5), n(3)))),
    (given("1 2 3-", "4"), Replace(n(3), n(4))),
    (given("1 2 3-"), Demote((n(3), n(2)))),
    (given("1 2- 3"), Demote((n(2), n(3)))),
    (given("1 2- 3-"), Demote((n(2), n(3)))),
    (given("1 2 3 4 5-"), Demote((n(5), n(4)))),
    (given("1 2 3 4-"), Demote((n(4),))),
    (given("1 2 3-", "4<"), Demote((n(3),))),
    (given("1 2 3-", "4?"), Demote((n(3),))),
    (given("1 2? 3-"), None),
    (given("1 2 3", "4-"), Remove(n(4))),
    (given("1 2 3", "4-*"), None),
    (given("1- 2 3"), TransferLeader(n(2))),
    (given("1- 2? 3"), TransferLeader(n(3))),
    (given("1-", "2"), Promote((n(2),))),
    (given("1-"), None),
    (given("1 2 3", unconfigured="4"), Remove(n(4))),
    (given("1 2 3", unconfigured="4*"), None),
    (given("1 2"), Demote((n(2),))),
    (given("1 2", "3?"), None),
    (given("1 2", "3!"), None),
    (given("1 2", "3!-"), Remove(n(3))),
    (given("1 2?"), None),
    (given("1 2", unconfigured="3?"), Remove(n(3))),
    (given("1a 2a 3a", "4b", voters_max=3), Replace(n(2), n(4))),
    (given("1a 2a 3b", "4b", voters_max=3), None),
]


@pytest.mark.parametrize(("membership", "action"), CASES)
def test_the_next_action(membership: Membership, action: Action | None) -> None:
    assert next_action(membership) == action


@pytest.mark.parametrize(
    ("voters", "learners", "action"),
    [
        ("1", "2> 3>", None),
        ("1", "2> 3 4", Promote((n(3), n(4)))),
        ("1 2 3!", "4>", None),
        ("1a 2a 3a", "4b>", None),
        ("1-", "2>", None),
        ("1 2", "3>", Demote((n(2),))),
        ("1 2", "3>?", Demote((n(2),))),
        ("1 2 3", "4>?", None),
        ("1 2 3", "4>!*", None),
        ("1 2 3", "4>!", Remove(n(4))),
        ("1 2 3", "4>-", Remove(n(4))),
        ("1 2 3>", "4", Replace(n(3), n(4))),  # a leader of 0.1 gave it the vote
    ],
)
def test_senders_have_no_vote_and_are_removed_when_dead(
    voters: str, learners: str, action: Action | None
) -> None:
    assert next_action(given(voters, learners)) == action


@pytest.mark.parametrize(
    ("voters", "learners", "action"),
    [
        ("1 2~ 3", "4", Replace(2, 4)),
        ("1 2~ 3", "4~ 5_ 6< 7? 8>", None),
        ("1 2~ 3", "4# 5", Replace(2, 5)),
        ("1a 2b~ 3c", "4a 5b", Replace(2, 5)),
        ("1A 2B~ 3C", "4A 5D", Replace(2, 5)),
        ("1~ 2~ 3", "4 5", Replace(2, 4)),
        ("1~ 2 3", "4", TransferLeader(2)),
        ("1~ 2~ 3~", "4~ 5~", None),
        ("1 2~ 3~", "", None),
        ("1~", "2", Promote((2,))),
        ("1~ 2", "", TransferLeader(2)),
        ("1 2 3 4~ 5~", "", None),
        ("1 2 3~ 4~ 5~", "", Demote((3, 4))),
        ("1 2~ 3~ 4~ 5~", "", None),
        ("1a 2a 3c", "4b~", None),
        ("1A 2A 3B", "4C", Replace(2, 4)),
        ("1A 2A 3B", "4B", None),
        ("1aA 2aA 3bB 4bC 5cD", "6bE", None),
        ("1aA 2aA 3bB 4bC 5cD", "6bE 7aF", Replace(2, 7)),
    ],
)
def test_votes_go_to_members_that_stay_and_are_spread_over_nodes(voters, learners, action):
    assert next_action(given(voters, learners, voters_max=len(voters.split()))) == action


@pytest.mark.parametrize(
    ("voters", "learners", "action"),
    [
        ("1aA 2aB 3aC", "4", None),
        ("1a 2a 3b", "4", None),
        ("1A 2A 3B", "4", None),
        ("1aA 2aA 3aB", "4a", None),
        ("1aA 2aB 3aC", "4 5bD", Replace(2, 5)),
        ("1aA 2bB 3cC!", "4 5cD", Replace(3, 5)),
        ("1aA 2bB 3cC!", "4", Replace(3, 4)),
        ("1aA", "2 3", Promote((2, 3))),
        ("1aA 2aB 3aC", "4D", Replace(2, 4)),  # its node has no zone
        ("1A 2A 3", "4", Replace(2, 4)),  # only the shared machine is named
        ("1a 2b 3", "4c", None),
        ("1 2 3", "4", None),
    ],
)
def test_an_unknown_zone_or_node_is_not_taken_for_a_free_one(voters, learners, action):
    assert next_action(given(voters, learners, voters_max=3)) == action


@pytest.mark.slow
def test_a_new_member_takes_no_vote_before_it_is_described():
    places = ["".join(each) for each in product("ab", "ABC")]
    for kept in (slice(0, 2), slice(0, 1), slice(1, 2)):  # zones and nodes, or only one of them
        for chosen in product(places, repeat=3):
            voters = " ".join(f"{at}{place[kept]}" for at, place in enumerate(chosen, 1))
            for other in ("", *(f"5{place[kept]}" for place in places)):
                without = next_action(given(voters, other, voters_max=3))
                assert next_action(given(voters, f"4 {other}", voters_max=3)) == without, voters
