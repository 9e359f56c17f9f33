"""Scaling: the intents, the StatefulSet's replica count, and the Events."""

from typing import Any

import pytest

from parti_operator import names
from parti_operator.names import EventReason
from parti_operator.observed import Intent, Role
from parti_operator.plan.membership.quorum import LOST_AFTER_MS
from parti_operator.plan.membership.scaling import Scaling, plan_scaling
from tests.parti_operator.plan.observations import UID, ago, claim, dead, member, record, state

DRAIN, REMOVE, CORDON = Intent.DRAIN, Intent.REMOVE, Intent.CORDON


def down(members: list[Any], replicas: int, **changes: Any) -> Scaling:
    """Plan a scale-down from one pod per member to `replicas`."""
    spec = {"replicas": replicas, **changes.pop("spec", {})}
    count = changes.pop("count", len(members))
    return plan_scaling(state(members=members, count=count, spec=spec, **changes))


def drained(ordinal: int, **changes: Any) -> Any:
    return member(ordinal, **{"partitions_owned": 0, "intent": DRAIN, **changes})


def test_leaving_members_are_drained_all_at_once() -> None:
    made = down([member(0), member(1), member(2), member(3), member(4)], 2)
    assert made.wanted == {102: DRAIN, 103: DRAIN, 104: DRAIN}
    assert made.replicas == 5
    assert made.status is not None
    assert made.status["phase"] == "Draining"
    assert made.status["ordinals"] == [2, 3, 4]
    assert made.status["remaining"] == 60


def test_drained_learners_are_removed_together() -> None:
    made = down([member(0), member(1), member(2, intent=DRAIN), drained(3), drained(4)], 2)
    assert made.wanted == {102: DRAIN, 103: REMOVE, 104: REMOVE}
    assert made.replicas == 5
    removed = [drained(3, intent=REMOVE), drained(4, intent=REMOVE)]
    assert down([member(0), member(1), member(2, intent=DRAIN), *removed], 2).replicas == 3


def test_no_member_is_removed_below_one_that_still_owns_partitions() -> None:
    members = [member(0), member(1), drained(2), drained(3), member(4, intent=DRAIN), drained(5)]
    assert down(members, 2).wanted == {102: DRAIN, 103: DRAIN, 104: DRAIN, 105: REMOVE}


def test_voters_are_removed_after_the_learners_and_one_at_a_time() -> None:
    members = [member(0), drained(1), drained(2), drained(3)]
    assert down(members, 1).wanted == {101: DRAIN, 102: DRAIN, 103: REMOVE}
    members[3] = drained(3, intent=REMOVE)
    assert down(members, 1).wanted == {101: DRAIN, 102: REMOVE, 103: REMOVE}


@pytest.mark.parametrize("intent", [DRAIN, REMOVE])
def test_a_dead_voter_goes_before_a_higher_one_that_the_majority_needs(intent) -> None:
    members = [member(0), dead(1), drained(2, intent=intent)]
    assert down(members, 1).wanted == {101: REMOVE, 102: DRAIN}


def test_a_leaving_leader_transfers_leadership_before_any_removal() -> None:
    made = down([member(0, leader=False), drained(1), drained(2, leader=True)], 1)
    assert made.transfer is not None
    assert made.transfer.to_member_id == 100
    assert made.wanted == {101: DRAIN, 102: DRAIN}
    assert made.status is not None
    assert made.status["phase"] == "TransferringLeadership"


def test_a_started_removal_continues_during_a_leadership_transfer() -> None:
    members = [member(0, leader=False), drained(1, intent=REMOVE), drained(2, leader=True)]
    made = down(members, 1)
    assert made.transfer is not None
    assert made.wanted == {101: REMOVE, 102: DRAIN}


def test_a_leader_without_a_transferee_goes_last() -> None:
    stays = member(0, leader=False, role=Role.LEARNER)
    made = down([stays, drained(1), drained(2, leader=True)], 1)
    assert made.transfer is None
    assert made.wanted == {101: REMOVE, 102: DRAIN}


def test_leadership_does_not_go_to_a_member_that_lags() -> None:
    members = [member(0, leader=False, caught_up=False), member(1, lag=3), drained(2, leader=True)]
    made = down(members, 2)
    assert made.transfer is not None
    assert made.transfer.to_member_id == 101


def test_a_leader_without_a_transferee_is_removed_anyway() -> None:
    members = [member(0, leader=False, role=Role.LEARNER), drained(2, leader=True)]
    made = down(members, 1, count=3)
    assert made.transfer is None
    assert made.wanted == {102: REMOVE}


def test_no_voter_is_removed_while_the_rest_has_no_live_majority() -> None:
    made = down([member(0), dead(1), drained(2)], 2)
    assert made.wanted == {102: DRAIN}


def test_a_dead_leaving_member_is_removed_as_well() -> None:
    made = down([member(0), member(1), dead(2)], 2)
    assert made.wanted == {102: REMOVE}


@pytest.mark.parametrize(
    ("members", "replicas"),
    [
        ([0, 1, 2, 3, 4], 5),
        ([0, 1, 2, 3], 4),
        ([0, 1, 2, 4], 5),
        ([0, 1], 2),
    ],
)
def test_replicas_are_lowered_to_above_the_highest_member(
    members: list[int], replicas: int
) -> None:
    made = down([member(ordinal) for ordinal in members], 2, count=5)
    assert made.replicas == replicas


@pytest.mark.parametrize(
    ("change", "replicas"),
    [
        ({"intent": DRAIN, "role": Role.LEARNER}, 3),
        ({"intent": REMOVE}, 3),
        ({"intent": REMOVE, "role": Role.LEARNER, "partitions_owned": 1}, 3),
        ({"intent": REMOVE, "role": Role.LEARNER}, 2),
    ],
)
def test_a_removed_members_pod_ends_before_its_session(
    change: dict[str, Any], replicas: int
) -> None:
    assert down([member(0), member(1), drained(2, **change)], 2).replicas == replicas


def test_a_member_beyond_the_stateful_set_is_removed_as_well() -> None:
    made = plan_scaling(state(members=[member(0), member(1), dead(2)], count=2))
    assert made.wanted == {102: REMOVE}


def test_the_last_pods_end_after_their_members() -> None:
    made = down([member(0), member(1)], 2, count=4)
    assert made.status is not None
    assert (made.status["phase"], made.status["ordinals"]) == ("ShrinkingStatefulSet", [2, 3])
    assert made.replicas == 2


def test_no_member_is_drained_without_a_target() -> None:
    for change in ({"ready": False}, {"draining": True}, {"intent": CORDON}, {"caught_up": False}):
        made = down([member(0, **change), member(1)], 1)
        assert made.wanted == {101: CORDON}, change
        assert made.status is not None
        assert "no remaining member" in made.status["reason"]


def test_members_that_own_nothing_need_no_receiver() -> None:
    made = down([member(0, ready=False), member(1, partitions_owned=0)], 1)
    assert made.wanted == {101: REMOVE}


def stalled_status(minutes: int) -> dict[str, Any]:
    scaling = {
        "phase": "Draining",
        "ordinals": [1],
        "remaining": 20,
        "since": ago(600_000),
        "lastProgress": ago(minutes * 60_000),
    }
    return {"clusterID": UID, "scaling": scaling}


def test_a_drain_is_stalled_when_nothing_moved_for_a_while() -> None:
    members = [member(0), member(1, intent=DRAIN)]
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    fine = down(members, 1, status=stalled_status(0), annotations=skip)
    assert not fine.stalled
    assert fine.wanted == {101: DRAIN}
    assert fine.status is not None
    assert fine.status["reason"] == "20 partitions are to be moved"
    made = down(members, 1, status=stalled_status(10))
    assert made.stalled
    assert made.wanted == {101: DRAIN}
    assert [event.reason for event in made.events] == [EventReason.DRAIN_STALLED]
    made = down(members, 1, status=stalled_status(10), annotations=skip)
    assert not made.stalled
    assert made.wanted == {101: REMOVE}
    assert made.replicas == 2


@pytest.mark.parametrize(("minutes", "stalled"), [(10, False), (11, True)])
def test_a_drain_is_not_stalled_during_its_patience(*, minutes: int, stalled: bool) -> None:
    members, spec = [member(0), member(1, intent=DRAIN)], {"timeouts": {"patience": "10m"}}
    assert bool(down(members, 1, status=stalled_status(minutes), spec=spec).stalled) == stalled


def test_progress_resets_the_stall_timer() -> None:
    members = [member(0), member(1, intent=DRAIN, partitions_owned=19)]
    made = down(members, 1, status=stalled_status(10))
    assert not made.stalled
    assert made.status is not None
    assert made.status["lastProgress"] == ago(0)
    assert made.status["since"] == ago(600_000)


def test_skip_drain_check_stops_a_pod_only_without_a_vote() -> None:
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    status = stalled_status(10)
    status["scaling"]["ordinals"] = [2]
    voting = [member(0), member(1), member(2, intent=REMOVE)]
    assert down(voting, 2, status=status, annotations=skip).replicas == 3
    asked = [member(0), member(1), member(2, intent=DRAIN, role=Role.LEARNER)]
    assert down(asked, 2, status=status, annotations=skip).replicas == 3
    struck = [member(0), member(1), member(2, intent=REMOVE, role=Role.LEARNER)]
    assert down(struck, 2, status=status, annotations=skip).replicas == 2


def test_skip_drain_check_drains_even_without_a_target() -> None:
    skip = {names.SKIP_DRAIN_CHECK_ANNOTATION: "true"}
    status = stalled_status(10)
    status["scaling"] |= {"ordinals": [1, 2], "remaining": 40}
    made = down([member(0, ready=False), member(1), member(2)], 1, status=status, annotations=skip)
    assert made.wanted == {101: DRAIN, 102: REMOVE}


def test_a_deleted_stateful_set_is_recreated_for_all_members() -> None:
    assert down([member(ordinal) for ordinal in range(5)], 2, stateful_set=None).replicas == 5


def test_the_start_and_end_of_scaling_cause_events() -> None:
    ended = {"clusterID": UID, "scaling": {"phase": "ShrinkingStatefulSet", "ordinals": [3]}}
    made = plan_scaling(state(status=ended))
    assert [event.reason for event in made.events] == [EventReason.SCALED]
    growing = {"clusterID": UID, "scaling": {"phase": "Joining", "ordinals": [4]}}
    made = down([member(ordinal) for ordinal in range(5)], 2, status=growing)
    assert [event.reason for event in made.events] == [EventReason.SCALING_DOWN]
    again = {"clusterID": UID, "scaling": {"phase": "Draining", "ordinals": [2, 3, 4]}}
    assert not down([member(ordinal) for ordinal in range(5)], 2, status=again).events


# --- up


def test_a_scale_up_raises_replicas_and_lists_the_joining_pods() -> None:
    made = plan_scaling(state(have=3, spec={"replicas": 5}))
    assert made.replicas == 5
    assert made.status is not None
    assert (made.status["phase"], made.status["ordinals"]) == ("Joining", [3, 4])
    assert [event.reason for event in made.events] == [EventReason.SCALING_UP]


def test_a_lost_member_does_not_count_as_scaling() -> None:
    made = plan_scaling(state(members=[member(0), member(1), dead(2)]))
    assert made.status is None
    assert not made.events


def test_joining_lasts_until_all_have_caught_up() -> None:
    status = {"clusterID": UID, "scaling": {"phase": "Joining", "ordinals": [2]}}
    for third in (member(2, caught_up=False), dead(2)):
        members = [member(0), member(1), third]
        assert plan_scaling(state(members=members, status=status)).active
    made = plan_scaling(state(status=status))
    assert made.finished
    assert [event.reason for event in made.events] == [EventReason.SCALED]


def test_raising_replicas_again_cancels_a_scale_down() -> None:
    status = {"clusterID": UID, "scaling": {"phase": "Draining", "ordinals": [1, 2]}}
    made = plan_scaling(state(status=status))
    assert made.finished
    assert not made.wanted
    assert [event.reason for event in made.events] == [EventReason.SCALING_CANCELLED]
    made = plan_scaling(state(members=[member(0), member(1)], status=status))
    assert made.active
    assert [event.reason for event in made.events] == [EventReason.SCALING_CANCELLED]


# --- without a cluster, without a leader


def test_replicas_can_shrink_until_the_bootstrap_is_recorded() -> None:
    assert plan_scaling(state(status={}, spec={"replicas": 1}, view=False)).replicas == 1
    begun = {"bootstrap": {"pod": "orders-0"}}
    assert plan_scaling(state(status=begun, spec={"replicas": 1}, view=False)).replicas == 3


def test_voters_on_retained_disks_of_a_larger_cluster_are_restarted() -> None:
    """A cluster of five was deleted and is recreated with three replicas."""
    claims = (*(claim(ordinal) for ordinal in range(5)), claim(6, cluster_id="another"))
    seen = {"view": False, "claims": claims}
    assert plan_scaling(state(status={"clusterID": UID}, **seen)).replicas == 3
    lost = {"clusterID": UID, "leaderlessSince": ago(LOST_AFTER_MS)}
    assert plan_scaling(state(status=lost, **seen)).replicas == 5


def test_without_a_leader_nothing_shrinks() -> None:
    assert plan_scaling(state(view=False, spec={"replicas": 1})).replicas == 3
    rows = [{"name": f"orders-{ordinal}"} for ordinal in range(5)]
    status = {"clusterID": UID, "members": rows}
    gone = state(view=False, status=status, stateful_set=None, spec={"replicas": 2})
    assert plan_scaling(gone).replicas == 5


@pytest.mark.parametrize(
    ("role", "intent", "replicas"),
    [("learner", "remove", 3), ("voter", "remove", 4), ("learner", "drain", 4)],
)
def test_an_election_brings_back_no_pod_of_a_removed_learner(role, intent, replicas) -> None:
    rows = [{"name": "orders-3", "memberID": f"{103:016x}", "role": role}]
    status = {"clusterID": UID, "members": rows, "intents": [record(103, intent)]}
    assert plan_scaling(state(view=False, status=status)).replicas == replicas
