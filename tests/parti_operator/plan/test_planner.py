"""The combined plan: one disruption, no destructive action from the cache, the requeue delay."""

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
    """Return an observation in which orders-2 is drained and can be removed at once."""
    members = [member(0), member(1), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    status = {"clusterID": UID, "intents": [record(102, "remove")]}
    return quiet(**{"members": members, "status": status, "spec": {"replicas": 2}, **changes})


def names_of(plan_made: Plan) -> list[str]:
    return [action.name for action in plan_made.actions]


def test_destructive_actions_need_a_live_observation() -> None:
    assert names_of(plan(leaving(), NOW_MS)) == ["SetIntent"]
    cached = plan(leaving(live=False), NOW_MS)
    assert not cached.actions
    assert cached.needs_live_read
    idle = made(live=False)
    assert not idle.needs_live_read


def test_actions_before_the_first_destructive_one_are_kept() -> None:
    seen = leaving(live=False)
    children = {key: child for key, child in seen.children.items() if key.kind != "ConfigMap"}
    cached = plan(replace(seen, children=children), NOW_MS)
    assert names_of(cached) == ["ApplyChild"]


def test_a_removal_waits_for_a_pass_of_its_own() -> None:
    zoneless = [member(0, zone=""), member(1), member(2, partitions_owned=0, intent=Intent.DRAIN)]
    assert names_of(plan(leaving(members=zoneless), NOW_MS)) == ["DescribeMember"]


def test_one_disruption_at_a_time() -> None:
    """A disk replacement and a removal are both due; only the replacement is planned."""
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


HELD: dict[str, dict[str, Any]] = {
    "paused": {"spec": {"paused": True, "replicas": 2}},
    "a name is taken": {"spec": {"replicas": 2}, "foreign": (ChildKey("Service", "orders"),)},
}


@pytest.mark.parametrize("why", HELD)
def test_a_member_drained_for_a_held_change_is_undrained(why: str) -> None:
    status = {"clusterID": UID, "intents": [record(102, "drain")], "scaling": {"phase": "Draining"}}
    members = [member(0), member(1), member(2, intent=Intent.DRAIN)]
    held = made(status=status, members=members, **HELD[why])
    assert held.actions == (SetIntent(102, Intent.NONE),)
    assert held.status["scaling"]["phase"] == "Draining"
    then = made(status=held.status, **HELD[why])
    assert not then.actions
    assert "intents" not in then.status


def test_a_users_intent_survives_a_pause() -> None:
    members = [member(0), member(1, intent=Intent.DRAIN), member(2, intent=Intent.DRAIN)]
    status = {"clusterID": UID, "intents": [record(102, "drain", "cordon")]}
    held = made(status=status, members=members, spec={"paused": True})
    assert held.actions == (SetIntent(102, Intent.CORDON),)


def test_paused_time_does_not_count_towards_a_stall() -> None:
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


def test_pausing_and_resuming_each_cause_one_event() -> None:
    first = made(spec={"paused": True})
    assert [event.reason for event in first.events] == [EventReason.PAUSED]
    assert not made(spec={"paused": True}, status=first.status).events
    resumed = made(status=first.status)
    assert [event.reason for event in resumed.events] == [EventReason.RESUMED]


def test_skip_drain_check_is_removed_when_its_change_finishes() -> None:
    annotations = {SKIP: "true"}
    assert not made(annotations=annotations).actions
    scaling = {"phase": "ShrinkingStatefulSet", "ordinals": [3], "reason": "pods end"}
    ended: dict[str, Any] = {"clusterID": UID, "scaling": scaling}
    over = made(annotations=annotations, status=ended)
    assert over.actions == (ClearAnnotation(SKIP, "true"),)
    assert over.status["scaling"] == scaling  # kept until the annotation is gone
    assert EventReason.SCALED not in {event.reason for event in over.events}
    gone = made(status=over.status)
    assert not gone.status.get("scaling")
    assert EventReason.SCALED in {event.reason for event in gone.events}
    going_on = made(
        annotations=annotations, status=ended, pods=(pod(0, revision="old"), pod(1), pod(2))
    )
    assert not going_on.actions


def test_the_requeue_delay_depends_on_activity() -> None:
    fresh = made()
    assert fresh.requeue_after_ms == UNSETTLED_MS  # the status has just changed
    assert made(status=fresh.status).requeue_after_ms == IDLE_MS
    assert made(members=[member(0), member(1), dead(2)]).requeue_after_ms == UNSETTLED_MS
    assert plan(counts(quiet(), moving=3), NOW_MS).requeue_after_ms == UNSETTLED_MS
    assert made(spec={"replicas": 5}).requeue_after_ms == STEP_MS
    assert made(view=False, sidecars={}).requeue_after_ms == STEP_MS


def test_a_force_request_is_cleared_before_children_are_written() -> None:
    """If a rejected child blocked that, the request would fire at the next quorum loss."""
    order = {names.FORCE_NEW_QUORUM_ANNOTATION: UID}
    first = plan(observed(annotations=order), NOW_MS)
    assert names_of(first)[:2] == ["ClearAnnotation", "ApplyChild"]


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


def test_the_view_of_another_clusters_leader_is_ignored() -> None:
    """A terminated pod's address was reused by a pod of another PartiCluster."""
    seen = quiet(count=5, spec={"replicas": 3})
    assert seen.view is not None
    other = replace(seen.view, cluster_id="another", incarnation=1, members=())
    made = plan(replace(seen, view=other), NOW_MS)
    assert not any(action.destructive for action in made.actions)
