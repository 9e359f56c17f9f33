"""Estimate on which nodes a cluster's pods could run. Pure.

Only the scheduler knows whether a node has room, so a caller must tolerate a wrong estimate.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator.observed import NodeSeen, NodeState
from parti_operator.plan.model.cluster_state import ClusterState

SEEN_NODES_MAX = 16  # more than twice the largest number of voters
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
# An operator that may not read volumes recognizes the common local ones by their provisioner.
_LOCAL_PROVISIONERS = frozenset(
    {"rancher.io/local-path", "microk8s.io/hostpath", "openebs.io/local", "topolvm.io"}
)


def seen_nodes(state: ClusterState) -> list[str]:
    """Return the nodes that have run the pods, most recent first; [] if nodes can be read."""
    if state.observed.nodes is not None:
        return []
    current = sorted(pod.node for pod in state.observed.pods if pod.node)
    return list(dict.fromkeys((*current, *state.spread.seen_nodes)))[:SEEN_NODES_MAX]


def usable_nodes(state: ClusterState) -> set[str]:
    """Return the ready nodes that the pod template allows, or else those that have run its pods."""
    if state.observed.nodes is None:
        return set(seen_nodes(state))
    pod = state.spec.template["spec"]
    return {name for name, node in state.observed.nodes.items() if _admits(node, pod)}


def is_tied_to_node(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod's data volume is known to be usable on one node only."""
    claim = state.claim(ordinal)
    return claim is not None and (claim.is_local or claim.provisioner in _LOCAL_PROVISIONERS)


def _admits(node: NodeSeen, pod: Mapping[str, Any]) -> bool:
    """Return whether the node may take the pod. A cordon counts too, because it adds a taint."""
    affinity = (pod.get("affinity") or {}).get("nodeAffinity") or {}
    terms = (affinity.get(_REQUIRED) or {}).get("nodeSelectorTerms")
    tolerations = pod.get("tolerations") or ()
    taints = (taint for taint in node.taints if taint.get("effect") != "PreferNoSchedule")
    return (
        node.state is NodeState.READY
        and (pod.get("nodeSelector") or {}).items() <= node.labels.items()
        and (not terms or any(_selects(term, node) for term in terms))
        and all(any(_tolerates(each, taint) for each in tolerations) for taint in taints)
    )


def _selects(term: Mapping[str, Any], node: NodeSeen) -> bool:
    values = {**node.labels, "metadata.name": node.name}
    rows = (*(term.get("matchExpressions") or ()), *(term.get("matchFields") or ()))
    return all(meets(row, values.get(row.get("key"))) for row in rows)


def meets(row: Mapping[str, Any], value: str | None) -> bool:
    """Return whether a label's value meets a requirement. Any value is taken to meet Gt and Lt."""
    is_listed = value in (row.get("values") or ())
    results = {"In": is_listed, "NotIn": not is_listed, "DoesNotExist": value is None}
    return results.get(row.get("operator", ""), value is not None)


def _tolerates(toleration: Mapping[str, Any], taint: Mapping[str, str]) -> bool:
    if any(toleration.get(name) not in (None, "", taint.get(name)) for name in ("key", "effect")):
        return False
    has_value = (toleration.get("value") or "") == taint.get("value", "")
    return has_value or toleration.get("operator") == "Exists"
