"""Make a cluster's pods prefer different nodes, also where nodes have no zone. Pure.

The scheduler ignores both default spread constraints on a node that lacks the zone label, and
their presence turns its built-in spreading off. A preferred anti-affinity needs no such label.
"""

from typing import Any

from parti_operator import names
from parti_operator.spec import ClusterSpec, TopologySpread

_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def has_default_spread(cluster: ClusterSpec) -> bool:
    """Return whether the spec leaves it to the operator how the pods are spread.

    The scheduler adds up preferences, so the operator's could outweigh one of the template's.
    A node selector or a required node affinity only narrows the choice, and so does not count.
    """
    pod = cluster.template["spec"]
    affinity = pod.get("affinity") or {}
    own_rules = (
        pod.get("topologySpreadConstraints"),
        pod.get("nodeName"),
        *(affinity.get("podAffinity") or {}).values(),
        *(affinity.get("podAntiAffinity") or {}).values(),
        (affinity.get("nodeAffinity") or {}).get(_PREFERRED),
    )
    return cluster.topology_spread is not TopologySpread.DISABLED and not any(own_rules)


def with_anti_affinity(cluster: ClusterSpec, template: dict[str, Any]) -> dict[str, Any]:
    """Return the template with the anti-affinity, or unchanged if the spread is not the default."""
    if not has_default_spread(cluster):
        return template
    term = {
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {"matchLabels": names.selector_labels(cluster.ref.name)},
    }
    affinity = {
        **template["spec"].get("affinity", {}),
        "podAntiAffinity": {_PREFERRED: [{"weight": 100, "podAffinityTerm": term}]},
    }
    return {**template, "spec": {**template["spec"], "affinity": affinity}}
