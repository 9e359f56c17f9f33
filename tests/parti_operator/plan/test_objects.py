"""Children are written when missing or different, with preconditions where that is risky."""

from copy import deepcopy
from typing import Any

import pytest

from parti_operator.actions import ApplyChild, DeleteChild, GrowClaim
from parti_operator.names import EventReason
from parti_operator.observed import ChildKey
from parti_operator.plan.rollout.objects import plan_claims
from tests.parti_operator.plan.observations import claim, live_children, planned_children, state


def test_missing_children_are_created_with_the_stateful_set_last() -> None:
    actions, events = planned_children(state(stateful_set=None, claims=()), 3)
    kinds = [a.child["kind"] for a in actions if isinstance(a, ApplyChild)]
    assert kinds[-1] == "StatefulSet"
    assert "ConfigMap" in kinds
    assert {event.reason for event in events} == {EventReason.CHILD_CREATED}


def test_only_creating_the_stateful_set_is_destructive() -> None:
    actions, _ = planned_children(state(stateful_set=None, claims=()), 3)
    assert [action.destructive for action in actions] == [False] * (len(actions) - 1) + [True]


def test_matching_children_are_not_written() -> None:
    assert planned_children(state(children=live_children(state())), 3) == ((), ())


def test_an_edited_child_is_repaired_with_an_event() -> None:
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


@pytest.mark.parametrize(
    "passes",  # the budget's expected pods, the observed generation, and the number of writes
    [
        [(3, 1, 0), (3, 2, 0), (2, 2, 0)],
        [(4, 2, 1), (4, 2, 0), (3, 2, 1), (3, 2, 0)],
        [(9, 1, 1), (9, 2, 1), (9, 2, 0)],
    ],
    ids=["not too many", "refreshed", "first write too early"],
)
def test_a_budget_that_expects_too_many_pods_is_written_once_per_generation(passes) -> None:
    live, key = live_children(state()), ChildKey("PodDisruptionBudget", "orders")
    for expected, generation, writes in passes:
        live[key]["status"] = {"expectedPods": expected}
        live[ChildKey("StatefulSet", "orders")]["status"] = {"observedGeneration": generation}
        actions, events = planned_children(state(children=live), 3)
        assert ([action.child["kind"] for action in actions], events) == ([key.kind] * writes, ())
        for action in actions:
            live[key]["metadata"]["annotations"] = action.child["metadata"]["annotations"]


def test_a_budget_is_not_refreshed_while_a_removed_pod_still_exists() -> None:
    """The pod's deletion will make Kubernetes evaluate the budget."""
    live = live_children(state())
    live[ChildKey("PodDisruptionBudget", "orders")]["status"] = {"expectedPods": 4}
    live[ChildKey("StatefulSet", "orders")]["status"] = {"observedGeneration": 2}
    actions, _ = planned_children(state(count=4, have=3, spec={"replicas": 3}, children=live), 3)
    assert "PodDisruptionBudget" not in [action.child["kind"] for action in actions]


def test_raising_replicas_has_no_precondition() -> None:
    ((action,), events) = planned_children(state(children=live_children(state())), 5)
    assert isinstance(action, ApplyChild)
    assert not action.destructive
    assert "resourceVersion" not in action.child["metadata"]
    assert events == ()


def test_lowering_replicas_has_uid_and_version_preconditions() -> None:
    ((action,), _) = planned_children(state(children=live_children(state())), 2)
    assert isinstance(action, ApplyChild)
    assert action.destructive
    metadata = action.child["metadata"]
    assert (metadata["uid"], metadata["resourceVersion"]) == ("set-uid", "9")


def test_a_child_that_is_no_longer_needed_is_deleted() -> None:
    live = live_children(state(spec={"networkPolicy": {"enabled": True}}))
    key = ChildKey("NetworkPolicy", "orders")
    live[key] = {**live[key], "metadata": {**live[key]["metadata"], "uid": "policy-uid"}}
    actions, _ = planned_children(state(children=live), 3)
    assert actions == (
        DeleteChild("networking.k8s.io/v1", "NetworkPolicy", "orders", "policy-uid"),
    )


def test_children_use_the_cluster_id_of_retained_disks() -> None:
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
    """Return the sidecar's resource requests in the StatefulSet that the actions apply."""
    [pods] = [a.child for a in actions if isinstance(a, ApplyChild) and "replicas" in str(a.child)]
    found: dict[str, Any] = pods["spec"]["template"]["spec"]["initContainers"][0]["resources"]
    return dict(found["requests"])


def test_new_pods_get_defaults_for_omitted_resources() -> None:
    actions, _ = planned_children(state(spec=PARTLY, stateful_set=None, claims=()), 3)
    assert requests(actions) == {"cpu": "250m", "memory": "128Mi"}
