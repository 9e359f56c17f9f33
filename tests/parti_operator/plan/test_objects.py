"""Children: written where they are missing or differ, fenced where that can do harm."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

from parti_operator.actions import ApplyChild, DeleteChild, GrowClaim
from parti_operator.names import EventReason
from parti_operator.observed import ChildKey
from parti_operator.plan.rollout.objects import plan_claims
from tests.parti_operator.plan.observations import claim, live_children, planned_children, state


def test_what_is_missing_is_made_pods_last() -> None:
    actions, events = planned_children(state(stateful_set=None, claims=()), 3)
    kinds = [a.child["kind"] for a in actions if isinstance(a, ApplyChild)]
    assert kinds[-1] == "StatefulSet"
    assert "ConfigMap" in kinds
    assert {event.reason for event in events} == {EventReason.CHILD_CREATED}


def test_only_the_stateful_set_needs_a_live_look_to_be_made() -> None:
    actions, _ = planned_children(state(stateful_set=None, claims=()), 3)
    assert [action.destructive for action in actions] == [False] * (len(actions) - 1) + [True]


def test_children_as_wanted_are_left() -> None:
    assert planned_children(state(children=live_children(state())), 3) == ((), ())


def test_one_that_others_changed_is_repaired_and_told() -> None:
    live = live_children(state())
    key = ChildKey("PodDisruptionBudget", "orders")
    live[key] = deepcopy(live[key])
    live[key]["spec"]["maxUnavailable"] = 3
    fields: dict[str, Any] = {"f:spec": {"f:maxUnavailable": {}}}
    live[key]["metadata"]["managedFields"] = [{"manager": "kubectl-edit", "fieldsV1": fields}]
    actions, events = planned_children(state(children=live), 3)
    assert [action.child["kind"] for action in actions if isinstance(action, ApplyChild)] == [
        "PodDisruptionBudget"
    ]
    assert [event.reason for event in events] == [EventReason.CHILD_REPAIRED]


def test_more_replicas_are_written_without_a_fence() -> None:
    ((action,), events) = planned_children(state(children=live_children(state())), 5)
    assert isinstance(action, ApplyChild)
    assert not action.destructive
    assert "resourceVersion" not in action.child["metadata"]
    assert events == ()


def test_fewer_replicas_name_what_they_are_planned_for() -> None:
    ((action,), _) = planned_children(state(children=live_children(state())), 2)
    assert isinstance(action, ApplyChild)
    assert action.destructive
    metadata = action.child["metadata"]
    assert (metadata["uid"], metadata["resourceVersion"]) == ("set-uid", "9")


def test_what_is_not_wanted_any_more_goes() -> None:
    live = live_children(state(spec={"networkPolicy": {"enabled": True}}))
    key = ChildKey("NetworkPolicy", "orders")
    live[key] = {**live[key], "metadata": {**live[key]["metadata"], "uid": "policy-uid"}}
    actions, _ = planned_children(state(children=live), 3)
    assert actions == (
        DeleteChild("networking.k8s.io/v1", "NetworkPolicy", "orders", "policy-uid"),
    )


def test_kept_disks_name_the_cluster_in_the_settings() -> None:
    claims = tuple(claim(ordinal, cluster_id="earlier") for ordinal in range(3))
    actions, _ = planned_children(state(claims=claims, status={}, view=False), 3)
    texts = [
        str(action.child)
        for action in actions
        if isinstance(action, ApplyChild) and action.child["kind"] in ("ConfigMap", "StatefulSet")
    ]
    assert len(texts) == 2
    assert all("earlier" in text for text in texts)


def test_claims_grow_and_never_shrink() -> None:
    larger = {"storage": {"size": "2Gi"}}
    claims = (claim(0, size="2048Mi"), claim(1), claim(2, deleting=True), claim(3))
    made = plan_claims(state(spec=larger, claims=claims))
    assert made == (GrowClaim("parti-data-orders-1", "claim-1", "2Gi"),)
    assert plan_claims(state(claims=(claim(0, size="5Gi"),))) == ()
    assert plan_claims(state(spec=larger, claims=(claim(0, bound=False),))) == ()
    ephemeral = {"storage": {"size": "2Gi", "ephemeral": True}}
    assert plan_claims(state(spec=ephemeral)) == ()


PARTLY: dict[str, Any] = {"sidecar": {"resources": {"requests": {"cpu": "250m"}}}}


def requests(actions: tuple[ApplyChild | DeleteChild, ...]) -> dict[str, Any]:
    """Of the sidecar, as the StatefulSet is written."""
    [pods] = [a.child for a in actions if isinstance(a, ApplyChild) and "replicas" in str(a.child)]
    found: dict[str, Any] = pods["spec"]["template"]["spec"]["initContainers"][0]["resources"]
    return dict(found["requests"])


def test_new_pods_have_the_defaults_of_what_the_resources_leave_out() -> None:
    actions, _ = planned_children(state(spec=PARTLY, stateful_set=None, claims=()), 3)
    assert requests(actions) == {"cpu": "250m", "memory": "128Mi"}


def test_pods_without_them_are_not_replaced_for_that_alone() -> None:
    seen = state(spec=PARTLY)
    made_before = live_children(seen)
    assert planned_children(state(spec=PARTLY, children=made_before), 3) == ((), ())
    scaled, _ = planned_children(state(spec={**PARTLY, "replicas": 4}, children=made_before), 4)
    assert requests(scaled) == {"cpu": "250m"}
    image = {"spec": {"containers": [{"name": "app", "image": "orders:2"}]}}
    rolled, _ = planned_children(state(spec={**PARTLY, "template": image}, children=made_before), 3)
    assert requests(rolled) == {"cpu": "250m", "memory": "128Mi"}
