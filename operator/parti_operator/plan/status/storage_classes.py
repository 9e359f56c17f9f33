"""Explain claims whose storage class is missing or is not the spec's, with the remedy. Pure.

A claim keeps its class and outlives its PartiCluster, so a new `storage.className` alone changes
nothing. The commands in these messages delete only claims that have no volume.
"""

from parti_operator.observed import ClaimSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import CREATING_MS_MAX, LISTED_MAX

BINDING_MS = 10_000  # time for a claim without a class to be bound to an existing volume
# These appear in the scheduler's messages.
_UNBOUND = ("unbound immediate PersistentVolumeClaims", "find available persistent volumes")


def missing_volumes(state: ClusterState) -> str:
    """Return why pods wait for claims that get no volume, and the remedy; "" if none does."""
    claims = [claim for claim in _claims(state) if _gets_no_volume(state, claim)]
    if not claims:
        return ""
    kubectl = f"kubectl -n {state.ref.namespace}"
    if differing := [claim for claim in claims if _differs(state, claim)]:
        objects = " ".join(f"pvc/{c.name} pod/{state.pod_name(c.ordinal)}" for c in differing)
        return f"{_difference(state, differing)}. They are empty: run `{kubectl} delete {objects}`"
    if (name := claims[0].storage_class) is not None:
        driver = claims[0].provisioner
        check = f"its driver {driver} is installed" if driver else "it exists and has a provisioner"
        text = (
            f"the storage class {name!r} has provided no volume: check that {check},"
            f" with `{kubectl} describe pvc {claims[0].name}`"
        )
    else:
        text = (
            "storage.className is not set, and no storage class is the default: choose a CLASS from"
            " `kubectl get storageclass`, and run `kubectl annotate --overwrite storageclass CLASS"
            " storageclass.kubernetes.io/is-default-class=true`"
        )
    if state.exists or any(claim.bound for claim in state.observed.claims):
        return text
    objects = " ".join(f"pvc/{claim.name}" for claim in _claims(state))
    return (
        f"{text}. Or run `{kubectl} delete particluster/{state.ref.name} {objects}`, and create the"
        " PartiCluster again with a working class in storage.className"
    )


def class_warnings(state: ClusterState) -> list[str]:
    """Return a warning if members run on volumes of another class than the spec names."""
    claims = [claim for claim in _claims(state) if claim.bound and _differs(state, claim)]
    if not claims:
        return []
    remedy = "restore a backup to get new volumes"
    if state.spec.voters_for(state.want) > 1:
        remedy = "delete one claim and its pod, and wait until the cluster is Ready before the next"
    return [f"{_difference(state, claims)}: {remedy}"]


def _claims(state: ClusterState) -> list[ClaimSeen]:
    used = (c for c in state.observed.claims if c.ordinal < state.have and not c.deleting)
    return sorted(used, key=lambda claim: claim.ordinal)


def _differs(state: ClusterState, claim: ClaimSeen) -> bool:
    return state.spec.storage.class_name not in (None, claim.storage_class or "")


def _difference(state: ClusterState, claims: list[ClaimSeen]) -> str:
    listed = [f"{c.name} ({c.storage_class or 'no class'})" for c in claims[:LISTED_MAX]]
    more = ", ..." if len(claims) > LISTED_MAX else ""
    return (
        f"storage.className is {state.spec.storage.class_name!r}, but earlier claims have another"
        f" class: {', '.join(listed)}{more}"
    )


def _gets_no_volume(state: ClusterState, claim: ClaimSeen) -> bool:
    """Return whether the pod has waited too long for this claim.

    With a class that binds at the first consumer, the scheduler waits ten minutes for the driver
    and reports nothing. Only the claim shows that a driver has been asked.
    """
    pod = state.pods.get(claim.ordinal)
    if claim.bound or claim.volume or pod is None:
        return False
    if claim.provisioner and state.since_ms(pod.unscheduled_since) >= CREATING_MS_MAX:
        return True
    if pod.problem is None or not any(words in pod.problem.message for words in _UNBOUND):
        return False
    patience_ms = CREATING_MS_MAX if claim.storage_class else BINDING_MS
    return state.since_ms(pod.problem.since) >= patience_ms
