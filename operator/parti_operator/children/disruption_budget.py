"""Build the PodDisruptionBudget, which limits how many members are evicted at once. Pure.

An unready pod may always be evicted: it serves no traffic, and protecting it would block the drain
of its node indefinitely.
"""

from __future__ import annotations

from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec


def disruption_budget(cluster: ClusterSpec) -> dict[str, Any]:
    return child(
        cluster.ref,
        kind=("policy/v1", "PodDisruptionBudget"),
        name=cluster.child_names.disruption_budget,
        component="budget",
        body={
            "spec": {
                "maxUnavailable": cluster.max_unavailable,
                "unhealthyPodEvictionPolicy": "AlwaysAllow",
                "selector": {"matchLabels": names.selector_labels(cluster.ref.name)},
            }
        },
    )
