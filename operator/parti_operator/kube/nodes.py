"""Trims a Node to the fields that the operator reads.

Nodes are the only objects whose number does not depend on the PartiClusters. Kubernetes supports
5,000 of them, which as whole objects would exceed the operator's memory limit.
"""

import sys
from typing import Final

from parti_operator.kube.api import Object

_OF_METADATA: Final = ("name", "uid", "resourceVersion", "creationTimestamp")


def part_of_node(node: Object) -> Object:
    """Return a node's identity, labels, taints and readiness, which no heartbeat changes."""
    metadata = {key: value for key, value in node["metadata"].items() if key in _OF_METADATA}
    labels = node["metadata"].get("labels") or {}
    # Most nodes have the same label keys, so they share those strings.
    metadata["labels"] = {sys.intern(key): value for key, value in labels.items()}
    conditions = [
        {"type": "Ready", "status": row["status"]}
        for row in (node.get("status") or {}).get("conditions") or ()
        if row["type"] == "Ready"
    ]
    return {
        "metadata": metadata,
        "spec": {"taints": (node.get("spec") or {}).get("taints") or []},
        "status": {"conditions": conditions},
    }
