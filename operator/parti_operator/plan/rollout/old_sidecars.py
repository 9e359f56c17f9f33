"""Refuse to change a cluster whose sidecars are older than the operator supports. Pure.

Only running sidecars count. The versions in the status and in the members' table also describe a
stopped cluster, whose disks every later release opens.
"""

from typing import Final

from parti_common.kube.clusters import OLDEST_RELEASE, release_of
from parti_operator.names import ConditionType
from parti_operator.plan.model.cluster_state import ClusterState

UPGRADE_FIRST: Final = "UpgradeFirst"


def upgrade_refusal(state: ClusterState) -> str:
    """Return the remedy if a running sidecar is too old, or "".

    A refusal lasts while ready pods do not answer, since they may be the old ones.
    """
    pods = state.observed.pods
    for pod in pods:
        if (seen := state.sidecar(pod)) and () < release_of(seen.version) < OLDEST_RELEASE:
            oldest = ".".join(map(str, OLDEST_RELEASE))
            return (
                f"{pod.name} runs parti {seen.version}, so the operator changes nothing: upgrade"
                f" all pods to {oldest} with the operator of {oldest} first"
            )
    if any(pod.ready and state.sidecar(pod) is None for pod in pods):
        for row in state.status.get("conditions", ()):
            if (row["type"], row.get("reason")) == (ConditionType.DEGRADED, UPGRADE_FIRST):
                return str(row["message"])
    return ""
