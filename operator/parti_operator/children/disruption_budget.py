"""Build the PodDisruptionBudget, which limits how many members are evicted at once. Pure.

A pod whose application is unready still votes. So it may be evicted only while enough other pods
are ready; otherwise a node upgrade during an outage of the application would remove the quorum.
A single voter may be evicted while it is ready, so its unready pod must not block a node's drain.

An evicted voter gives its vote to a learner if it can. That may fail, so the budget does not rely
on it. Any member may come to vote, so the budget selects all pods.
"""

from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec


def disruption_budget(cluster: ClusterSpec, replicas: int = 0, refresh: str = "") -> dict[str, Any]:
    """Build the budget. `replicas` is the number of pods, which a scale-down lowers only later.

    `refresh` becomes an annotation, because any change makes Kubernetes evaluate the budget again.
    """
    has_quorum = cluster.voters_for(max(replicas, cluster.replicas)) > 1
    return child(
        cluster,
        kind=("policy/v1", "PodDisruptionBudget"),
        name=cluster.child_names.disruption_budget,
        component="budget",
        annotations={names.REFRESH_ANNOTATION: refresh} if refresh else None,
        body={
            "spec": {
                "maxUnavailable": cluster.max_unavailable,
                "unhealthyPodEvictionPolicy": "IfHealthyBudget" if has_quorum else "AlwaysAllow",
                "selector": {"matchLabels": names.selector_labels(cluster.ref.name)},
            }
        },
    )
