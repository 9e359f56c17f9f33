"""Desired intents against current ones: what is recorded, set, restored and left alone."""

import pytest

from parti_operator.actions import SetIntent
from parti_operator.observed import Intent, Role
from parti_operator.plan.membership.intents import plan_intents
from tests.parti_operator.plan.observations import UID, member, pod, record, state

NONE, CORDON, DRAIN, REMOVE = Intent.NONE, Intent.CORDON, Intent.DRAIN, Intent.REMOVE

CASES = {
    # name: current intent, record (intent, before), desired intent -> new record, intent to set
    "first the record": (NONE, None, DRAIN, ("drain", "none"), None),
    "then the intent": (NONE, ("drain", "none"), DRAIN, ("drain", "none"), DRAIN),
    "it is set": (DRAIN, ("drain", "none"), DRAIN, ("drain", "none"), None),
    "taken back": (DRAIN, ("drain", "none"), NONE, ("drain", "none"), NONE),
    "taken back and seen": (NONE, ("drain", "none"), NONE, None, None),
    "a user's intent stays": (DRAIN, None, NONE, None, None),
    "a user's intent is enough": (DRAIN, None, DRAIN, None, None),
    "a user's stronger intent stays": (DRAIN, None, CORDON, None, None),
    "the leader's removal stays": (REMOVE, ("drain", "none"), NONE, None, None),
    "back to a user's cordon": (DRAIN, ("drain", "cordon"), NONE, ("drain", "cordon"), CORDON),
    "a user takes the cordon back": (NONE, ("drain", "cordon"), DRAIN, ("drain", "none"), None),
    "and it stays taken back": (NONE, ("drain", "cordon"), NONE, None, None),
    "a user's cordon is recorded": (CORDON, None, DRAIN, ("drain", "cordon"), None),
    "a stronger record first": (CORDON, ("cordon", "none"), DRAIN, ("drain", "none"), None),
    "and then it is asked": (CORDON, ("drain", "none"), DRAIN, ("drain", "none"), DRAIN),
    "given up before it was asked": (CORDON, ("drain", "none"), NONE, ("drain", "none"), NONE),
    "weaker at once": (DRAIN, ("drain", "none"), CORDON, ("drain", "none"), CORDON),
    "a removal is cancelled": (REMOVE, ("remove", "none"), NONE, ("remove", "none"), NONE),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_an_intent_is_recorded_then_set_then_withdrawn(
    case: tuple[Intent, tuple[str, str] | None, Intent, tuple[str, str] | None, Intent | None],
) -> None:
    now, known, wanted, recorded, asked = case
    rows = [record(101, *known)] if known else []
    seen = state(
        members=[member(0), member(1, intent=now), member(2)],
        status={"clusterID": UID, "intents": rows},
    )
    wanted_of = {} if wanted is NONE else {101: wanted}
    made = plan_intents(seen, wanted_of, may_remove=True)
    assert [row.as_status() for row in made.records] == (
        [record(101, *recorded)] if recorded else []
    )
    assert [(action.member_id, action.intent) for action in made.actions] == (
        [(101, asked)] if asked else []
    )


def removing(*members_removed: int) -> list[dict[str, str]]:
    return [record(member_id, "remove") for member_id in members_removed]


def test_a_removal_has_the_config_index_as_precondition() -> None:
    seen = state(status={"clusterID": UID, "intents": removing(102)})
    made = plan_intents(seen, {102: REMOVE}, may_remove=True)
    assert made.actions == (SetIntent(102, REMOVE, expected_config_index=7),)


def test_one_voter_is_removed_at_a_time() -> None:
    seen = state(status={"clusterID": UID, "intents": removing(101, 102)})
    made = plan_intents(seen, {101: REMOVE, 102: REMOVE}, may_remove=True)
    assert len(made.actions) == 1


def test_learners_are_removed_together_behind_one_precondition() -> None:
    seen = state(count=5, status={"clusterID": UID, "intents": removing(102, 103, 104)})
    made = plan_intents(seen, dict.fromkeys((102, 103, 104), REMOVE), may_remove=True)
    assert made.actions == (SetIntent(103, REMOVE, expected_config_index=7), SetIntent(104, REMOVE))


@pytest.mark.parametrize(("role", "removals"), [(Role.VOTER, 0), (Role.LEARNER, 1)])
def test_no_removal_until_a_removed_member_has_lost_its_vote(role, removals) -> None:
    members = [member(0), member(1, intent=REMOVE, role=role), member(2)]
    seen = state(members=members, status={"clusterID": UID, "intents": removing(102)})
    assert len(plan_intents(seen, {102: REMOVE}, may_remove=True).actions) == removals


@pytest.mark.parametrize(
    ("have", "deleting", "is_withdrawn"), [(4, False, True), (3, False, False), (4, True, False)]
)
def test_a_removal_is_not_withdrawn_once_the_pod_is_to_end(have, deleting, is_withdrawn) -> None:
    seen = state(
        count=4,
        have=have,
        members=[member(0), member(1), member(2), member(3, intent=REMOVE)],
        pods=(pod(0), pod(1), pod(2), pod(3, deleting=deleting)),
        status={"clusterID": UID, "intents": removing(103)},
    )
    made = plan_intents(seen, {}, may_remove=True)
    assert made.actions == ((SetIntent(103, NONE),) if is_withdrawn else ())
    assert [row.as_status() for row in made.records] == removing(103)


def test_no_removal_in_a_pass_that_does_something_else() -> None:
    seen = state(status={"clusterID": UID, "intents": removing(102)})
    assert not plan_intents(seen, {102: REMOVE}, may_remove=False).actions
    rows = [*removing(102), record(101, "drain")]
    seen = state(status={"clusterID": UID, "intents": rows})
    made = plan_intents(seen, {101: DRAIN, 102: REMOVE}, may_remove=True)
    assert made.actions == (SetIntent(101, DRAIN),)


def test_members_are_undrained_before_others_are_drained() -> None:
    rows = [record(101, "drain"), record(102, "drain")]
    members = [member(0), member(1), member(2, intent=DRAIN)]
    seen = state(members=members, status={"clusterID": UID, "intents": rows})
    made = plan_intents(seen, {101: DRAIN}, may_remove=True)
    assert made.actions == (SetIntent(102, NONE), SetIntent(101, DRAIN))


def test_a_drain_is_not_lifted_before_the_next_one_can_be_set() -> None:
    rows = [record(101, "cordon"), record(102, "drain")]
    members = [member(0), member(1, intent=CORDON), member(2, intent=DRAIN)]
    seen = state(members=members, status={"clusterID": UID, "intents": rows})
    made = plan_intents(seen, {101: DRAIN}, may_remove=True)
    assert not made.actions
    recorded = [row.as_status() for row in made.records]
    assert recorded == [record(101, "drain"), record(102, "drain")]


def test_without_a_leader_all_records_are_kept() -> None:
    rows = [record(101, "drain")]
    seen = state(view=False, status={"clusterID": UID, "intents": rows})
    made = plan_intents(seen, {}, may_remove=True)
    assert [row.as_status() for row in made.records] == rows
    assert not made.actions


def test_the_record_of_a_removed_member_is_dropped() -> None:
    seen = state(status={"clusterID": UID, "intents": [record(999, "remove")]})
    assert not plan_intents(seen, {}, may_remove=True).records
