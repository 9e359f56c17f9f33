"""Find the users' NetworkPolicies that decide who reaches a cluster's application. Pure."""

from collections.abc import Mapping
from typing import Any

from parti_operator.children import pod_template
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import some_of
from parti_operator.plan.model.usable_nodes import meets


def other_policies(state: ClusterState) -> list[str] | None:
    """Return the other policies that restrict ingress to any pod; None if that is unknown.

    They do not matter if the spec has no policy, or says whom it admits.
    """
    if not state.spec.network_policy or state.spec.application_peers is not None:
        return []
    if not (policies := state.observed.other_policies):
        return None if policies is None else []
    of_template = pod_template(state.rendered)["metadata"]["labels"]
    labels = [of_template, *(pod.labels for pod in state.observed.pods)]
    return [
        policy.name
        for policy in policies
        if policy.restricts_ingress and any(_selects(policy.selector, each) for each in labels)
    ]


def policy_warnings(state: ClusterState) -> list[str]:
    """Return a warning if the cluster's policy leaves the application's ports to other policies."""
    if not (others := other_policies(state)):
        return []
    text = (
        f"the NetworkPolicy {some_of(others)} also selects the pods, so the cluster's own opens"
        " none of the application's ports: name their clients in spec.networkPolicy.from, or set it"
        " to [] if your policies admit them"
    )
    return [text]


def _selects(selector: Mapping[str, Any], labels: Mapping[str, str]) -> bool:
    rows = selector.get("matchExpressions") or ()
    has_labels = (selector.get("matchLabels") or {}).items() <= labels.items()
    return has_labels and all(meets(row, labels.get(row["key"])) for row in rows)
