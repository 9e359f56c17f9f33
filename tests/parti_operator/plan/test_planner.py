"""The whole plan: one disruption, nothing destroyed on the word of a cache, when to look again."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from parti_operator import names
from parti_operator.actions import ApplyChild, ClearAnnotation, DeleteClaim, SetIntent
from parti_operator.names import EventReason
from parti_operator.observed import ChildKey, Intent, Observed, SidecarState
from parti_operator.plan import Plan, plan
from parti_operator.plan.planner import AGAIN_MS, IDLE_MS, STEP_MS, UNSETTLED_MS
from tests.parti_operator.plan.observations import (
    NOW_MS,
    UID,
    ago,
    counts,
    dead,
    member,
    observed,
    pod,
    quiet,
    record,
    sidecar,
)

SKIP = names.SKIP_DRAIN_CHECK_ANNOTATION


def made(**changes: Any) -> Plan:
    return plan(quiet(**changes), NOW_MS)


def leaving(**changes: Any) -> Observed:
    """orders-2 may be removed at once."""
    members = [member(0), member(1), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    status = {"clusterID": UID, "intents": [record(102, "remove")]}
    return quiet(**{"members": members, "status": status, "spec": {"replicas": 2}, **changes})


def names_of(plan_made: Plan) -> list[str]:
    return [action.name for action in plan_made.actions]


def test_nothing_destructive_without_a_live_look() -> None:
    assert names_of(plan(leaving(), NOW_MS)) == ["SetIntent"]
    cached = plan(leaving(live=False), NOW_MS)
    assert not cached.actions
    assert cached.needs_live_read
    idle = made(live=False)
    assert not idle.needs_live_read


def test_what_comes_before_it_is_done_all_the_same() -> None:
    seen = leaving(live=False)
    children = {key: child for key, child in seen.children.items() if key.kind != "ConfigMap"}
    cached = plan(replace(seen, children=children), NOW_MS)
    assert names_of(cached) == ["ApplyChild"]


def test_a_removal_waits_for_a_pass_of_its_own() -> None:
    zoneless = [member(0, zone=""), member(1), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    assert names_of(plan(leaving(members=zoneless), NOW_MS)) == ["DescribeMember"]


def test_one_disruption_at_a_time() -> None:
    """A disk is given up, a scale-down would remove, a roll would evict: the first alone."""
    removed = {"orders-0": sidecar(0), "orders-1": sidecar(1, state=SidecarState.REMOVED)}
    members = [member(0), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    seen = leaving(members=members, count=3, sidecars=removed)
    plan_made = plan(seen, NOW_MS)
    assert names_of(plan_made) == ["DeleteClaim", "DeletePod"]
    assert isinstance(plan_made.actions[0], DeleteClaim)


def test_shrinking_goes_before_the_next_removal() -> None:
    members = [member(0), member(1), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    pods = tuple(pod(ordinal) for ordinal in range(4))
    seen = leaving(members=members, have=4, pods=pods)
    plan_made = plan(seen, NOW_MS)
    assert names_of(plan_made) == ["ApplyChild"]
    (action,) = plan_made.actions
    assert isinstance(action, ApplyChild)
    assert action.child["spec"]["replicas"] == 3


def test_the_record_comes_in_a_pass_before_the_intent() -> None:
    first = made(spec={"replicas": 2})
    assert not first.actions
    assert first.status["intents"] == [record(102, "drain")]
    assert first.requeue_after_ms == AGAIN_MS
    second = made(spec={"replicas": 2}, status=first.status)
    assert second.actions == (SetIntent(102, Intent.DRAIN),)


def test_a_cluster_that_is_deleted_is_left_as_it_is() -> None:
    status = {"clusterID": UID, "intents": [record(102, "drain")], "scaling": {"phase": "Draining"}}
    members = [member(0), member(1), member(2, intent=Intent.DRAIN)]
    held = made(status=status, members=members, deleting=True)
    assert not held.actions
    assert not held.needs_live_read
    assert held.status["intents"] == status["intents"]
    assert held.status["scaling"]["phase"] == "Draining"


HANDS_OFF: dict[str, dict[str, Any]] = {
    "paused": {"spec": {"paused": True, "replicas": 2}},
    "a name is taken": {"spec": {"replicas": 2}, "foreign": (ChildKey("Service", "orders"),)},
}


@pytest.mark.parametrize("why", HANDS_OFF)
def test_who_is_drained_for_a_change_that_is_held_serves_again(why: str) -> None:
    status = {"clusterID": UID, "intents": [record(102, "drain")], "scaling": {"phase": "Draining"}}
    members = [member(0), member(1), member(2, intent=Intent.DRAIN)]
    held = made(status=status, members=members, **HANDS_OFF[why])
    assert held.actions == (SetIntent(102, Intent.NONE),)
    assert held.status["scaling"]["phase"] == "Draining"
    then = made(status=held.status, **HANDS_OFF[why])
    assert not then.actions
    assert "intents" not in then.status


def test_a_person_s_drain_outlives_a_pause() -> None:
    members = [member(0), member(1, intent=Intent.DRAIN), member(2, intent=Intent.DRAIN)]
    status = {"clusterID": UID, "intents": [record(102, "drain", "cordon")]}
    held = made(status=status, members=members, spec={"paused": True})
    assert held.actions == (SetIntent(102, Intent.CORDON),)


def test_the_time_of_a_pause_is_not_counted_as_standing_still() -> None:
    long_ago = ago(86_400_000)
    roll = {
        "phase": "Draining",
        "revision": "revision-2",
        "pod": "orders-2",
        "updated": 2,
        "remaining": 20,
        "since": long_ago,
        "lastProgress": long_ago,
    }
    pods = (pod(0), pod(1), pod(2, revision="old"))
    stalled = made(pods=pods, status={"clusterID": UID, "roll": roll})
    assert EventReason.ROLL_WAITING in {event.reason for event in stalled.events}
    held = made(pods=pods, status={"clusterID": UID, "roll": roll}, spec={"paused": True})
    resumed = made(pods=pods, status=held.status)
    assert EventReason.ROLL_WAITING not in {event.reason for event in resumed.events}
    assert resumed.status["roll"]["since"] == long_ago


def test_pausing_and_resuming_are_told_once() -> None:
    first = made(spec={"paused": True})
    assert [event.reason for event in first.events] == [EventReason.PAUSED]
    assert not made(spec={"paused": True}, status=first.status).events
    resumed = made(status=first.status)
    assert [event.reason for event in resumed.events] == [EventReason.RESUMED]


def test_an_override_goes_with_the_change_it_was_for() -> None:
    annotations = {SKIP: "true"}
    assert not made(annotations=annotations).actions
    scaling = {"phase": "ShrinkingStatefulSet", "ordinals": [3], "reason": "pods end"}
    ended: dict[str, Any] = {"clusterID": UID, "scaling": scaling}
    over = made(annotations=annotations, status=ended)
    assert over.actions == (ClearAnnotation(SKIP, "true"),)
    assert over.status["scaling"] == scaling  # until it is certain that it is gone
    assert EventReason.SCALED not in {event.reason for event in over.events}
    gone = made(status=over.status)
    assert not gone.status.get("scaling")
    assert EventReason.SCALED in {event.reason for event in gone.events}
    going_on = made(
        annotations=annotations, status=ended, pods=(pod(0, revision="old"), pod(1), pod(2))
    )
    assert not going_on.actions


def test_when_to_look_again() -> None:
    fresh = made()
    assert fresh.requeue_after_ms == UNSETTLED_MS  # something has just changed
    assert made(status=fresh.status).requeue_after_ms == IDLE_MS
    assert made(members=[member(0), member(1), dead(2)]).requeue_after_ms == UNSETTLED_MS
    assert plan(counts(quiet(), moving=3), NOW_MS).requeue_after_ms == UNSETTLED_MS
    assert made(spec={"replicas": 5}).requeue_after_ms == STEP_MS
    assert made(view=False, sidecars={}).requeue_after_ms == STEP_MS


def test_an_order_for_a_quorum_is_over_even_if_children_are_refused() -> None:
    """Left behind, it would be obeyed without a person when the quorum is lost the next time."""
    order = {names.FORCE_NEW_QUORUM_ANNOTATION: UID}
    made_anew = plan(observed(annotations=order), NOW_MS)
    assert names_of(made_anew)[:2] == ["ClearAnnotation", "ApplyChild"]


@pytest.mark.parametrize(
    ("kind", "wanted"),
    [("NetworkPolicy", {"networkPolicy": {"enabled": True}}), ("PodMonitor", {})],
)
def test_a_name_that_no_child_needs_is_free_for_others(kind: str, wanted: dict[str, Any]) -> None:
    spare = {"networkPolicy": {"enabled": False}, "monitoring": {"podMonitor": False}}
    taken: dict[str, Any] = {
        "foreign": (ChildKey(kind, "orders"),),
        "optional_kinds": frozenset({"PodMonitor"}),
    }
    assert plan(observed(spec=spare, **taken), NOW_MS).actions
    assert not plan(observed(spec=wanted, **taken), NOW_MS).actions


def test_the_leader_of_another_cluster_has_no_say() -> None:
    """The address of a pod that has ended was given to one of another PartiCluster."""
    seen = quiet(count=5, spec={"replicas": 3})
    assert seen.view is not None
    other = replace(seen.view, cluster_id="another", incarnation=1, members=())
    made = plan(replace(seen, view=other), NOW_MS)
    assert not any(action.destructive for action in made.actions)
