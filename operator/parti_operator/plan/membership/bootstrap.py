"""Bootstrap a cluster exactly once. Pure.

1. When every desired pod answers and has no state, record pod 0 with its UID and its claim's UID.
2. In a pass that reads that record, send Bootstrap to the pod. The call is idempotent and is
   repeated as needed, but only ever for the recorded disk.
3. When a sidecar reports the cluster ID, record it. After that, nothing is bootstrapped again.

Empty claims may carry the ID of an earlier cluster. Once step 1 has found all of them empty, they
are relabelled with a fresh ID, so that no two histories of epochs share one.

A crash between any two steps thus leads to the same cluster. Three cases need a user's decision:
the recorded disk disappears between steps 1 and 3 (it may or may not have been bootstrapped), a
sidecar reports another cluster, or all disks of an existing cluster are lost.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator.actions import Bootstrap, LabelClaim
from parti_operator.children import config_hash
from parti_operator.names import EventReason
from parti_operator.plan.membership.claim_labels import label_claim
from parti_operator.plan.membership.restoring import (
    restore_refusal,
    restore_waits_for,
    start_refusal,
    unused_restore_events,
)
from parti_operator.plan.model.cluster_state import BLANK_STATES, ClusterState
from parti_operator.plan.model.values import Event

_FIRST = 0  # the ordinal that bootstraps; no scale-down removes it


@dataclass(frozen=True, slots=True)
class Bootstrapping:
    """The bootstrap's progress, with its next action and Events."""

    cluster_id: str  # "" until the cluster is known to exist
    record: Mapping[str, Any] | None
    actions: tuple[Bootstrap | LabelClaim, ...] = ()
    events: tuple[Event, ...] = ()
    refused: str = ""  # a conflict that a user must resolve
    waits_for: str = ""


def plan_bootstrap(state: ClusterState) -> Bootstrapping:
    """Return the next step of the bootstrap, or the conflict that prevents it."""
    record = state.status.get("bootstrap")
    if refusal := _contradiction(state) or ("" if state.exists else start_refusal(state)):
        event = Event(EventReason.BOOTSTRAP_REFUSED, refusal, warning=True)
        return Bootstrapping(state.recorded_cluster_id, record, (), (event,), refused=refusal)
    if state.exists:
        return Bootstrapping(state.recorded_cluster_id, record)
    if any(s.cluster_id == state.cluster_id for s in state.observed.sidecars.values()):
        event = Event(EventReason.BOOTSTRAPPED, f"cluster {state.cluster_id} exists")
        return Bootstrapping(state.cluster_id, record, (), (event, *unused_restore_events(state)))
    waits_for = _not_blank(state, max(state.want, state.kept_replicas))
    if waits_for:
        return Bootstrapping("", record, waits_for=waits_for)
    if refusal := restore_refusal(state):
        event = Event(EventReason.BOOTSTRAP_REFUSED, refusal, warning=True)
        return Bootstrapping("", record, (), (event,), refused=refusal)
    if waits_for := restore_waits_for(state, state.pods[_FIRST]):
        return Bootstrapping("", record, waits_for=waits_for)
    if record is None:
        return _prepare(state)
    return _begin(state, record)


def _prepare(state: ClusterState) -> Bootstrapping:
    """Plan the preparation of a cluster with empty disks: choose a fresh cluster ID, wait for pods
    with that ID, then record in the status which pod will bootstrap.
    """
    if state.cluster_id != state.ref.uid:
        kept = (c for c in state.observed.claims if c.cluster_id and not c.deleting)
        fresh = tuple(label_claim(state, claim, state.ref.uid) for claim in kept)
        text = f"the disks of cluster {state.cluster_id} are empty: a new cluster gets a new id"
        return Bootstrapping("", None, fresh, waits_for=text)
    settings = config_hash(state.rendered)
    for pod in state.desired_pods:
        if pod.config_hash not in ("", settings):
            return Bootstrapping("", None, waits_for=f"{pod.name} has outdated settings")
    return Bootstrapping("", _record(state), waits_for="bootstrap")


def _contradiction(state: ClusterState) -> str:
    if len(state.claimed_cluster_ids) > 1:
        ids = ", ".join(sorted(state.claimed_cluster_ids))
        return f"the volume claims belong to several clusters ({ids}); delete the old claims"
    for pod in state.desired_pods:
        sidecar = state.sidecar(pod)
        if sidecar is not None and sidecar.cluster_id not in ("", state.cluster_id):
            return f"{pod.name} holds the state of another cluster, {sidecar.cluster_id}"
    if state.exists and state.view is None and not _not_blank(state, max(state.want, state.have)):
        return (
            "the disks of all members are gone, so the cluster is lost: delete and recreate this"
            " PartiCluster; it gets a new id, and its epochs restart at 1"
        )
    return ""


def _not_blank(state: ClusterState, replicas: int) -> str:
    """Return "" if the first `replicas` pods answer and have no state, otherwise the reason."""
    for ordinal in range(replicas):
        pod = state.pods.get(ordinal)
        if pod is None or pod.deleting:
            name = state.pod_name(ordinal)
            return f"{name} does not exist yet (kubectl describe statefulset {state.ref.name})"
        sidecar = state.sidecar(pod)
        if sidecar is None:
            return f"the sidecar of {pod.name} does not answer: {pod.problem or 'starting'}"
        if sidecar.cluster_id or sidecar.member_id or sidecar.state not in BLANK_STATES:
            return f"{pod.name} is {sidecar.state.value}"
    return ""


def _record(state: ClusterState) -> dict[str, str]:
    pod, claim = state.pods[_FIRST], state.claim(_FIRST)
    return {"pod": pod.name, "podUID": pod.uid, "claimUID": claim.uid if claim else ""}


def _begin(state: ClusterState, record: Mapping[str, Any]) -> Bootstrapping:
    """Plan the Bootstrap call if the disk recorded in the status still exists; otherwise refuse."""
    now = _record(state)
    disk = "claimUID" if record.get("claimUID") else "podUID"
    if record.get(disk) != now[disk]:
        text = (
            f"the disk of {record.get('pod')} was replaced during the bootstrap: delete and"
            " recreate this PartiCluster"
        )
        event = Event(EventReason.BOOTSTRAP_REFUSED, text, warning=True)
        return Bootstrapping("", record, (), (event,), refused=text)
    spec = state.spec
    action = Bootstrap(
        pod=now["pod"],
        pod_uid=now["podUID"],
        cluster_id=state.cluster_id,
        partitions=spec.partitions,
        policy=spec.policy(state.want),
        lease_ttl_ms=spec.lease_ttl_ms,
    )
    return Bootstrapping("", record, (action,), waits_for="bootstrap")
