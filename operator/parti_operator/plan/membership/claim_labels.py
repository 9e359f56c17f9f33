"""Keep the labels and annotations of the members' claims up to date. Pure.

A StatefulSet's claim template is immutable, so the operator writes them to each claim. Server-side
apply removes the entries that the spec no longer has; a hash on the claim shows when that is due.
"""

from parti_operator import names
from parti_operator.actions import LabelClaim
from parti_operator.children import metadata_hash
from parti_operator.children.common import digest
from parti_operator.children.common_metadata import dropped_keys, metadata_patch, with_record
from parti_operator.observed import ChildKey, ClaimSeen
from parti_operator.plan.model.cluster_state import ClusterState


def plan_claim_labels(state: ClusterState) -> tuple[LabelClaim, ...]:
    """Return a write for each of the cluster's claims whose labels or annotations differ."""
    writes = (
        (claim, label_claim(state, claim, state.cluster_id if claim.cluster_id else ""))
        for claim in state.observed.claims
        if not claim.deleting and state.owner_of(claim) in ("", state.cluster_id)
    )
    return tuple(
        write
        for claim, write in writes
        if _differs(claim, write) and not _is_as_admitted(state, claim, write)
    )


def label_claim(state: ClusterState, claim: ClaimSeen, cluster_id: str) -> LabelClaim:
    """Return the write that gives a claim the spec's metadata and, if given, this cluster ID."""
    storage, common = state.spec.storage, state.spec.common_metadata
    reserved = (names.CLUSTER_LABEL, names.CLUSTER_ID_LABEL)
    given = {key: value for key, value in storage.labels.items() if key not in reserved}
    own = {"labels": given, "annotations": storage.annotations}
    wanted = with_record(common, own)
    labels, annotations = dict(wanted["labels"]), dict(wanted["annotations"])
    if labels or annotations or names.SPEC_HASH_ANNOTATION in claim.annotations:
        annotations[names.SPEC_HASH_ANNOTATION] = digest([labels, annotations])
    if cluster_id:
        labels[names.CLUSTER_ID_LABEL] = cluster_id
    live = {"labels": claim.labels, "annotations": claim.annotations}
    patch = metadata_patch(common, own, live) if dropped_keys(wanted, live) else {}
    return LabelClaim(claim.name, claim.uid, labels, annotations, patch)


def _is_as_admitted(state: ClusterState, claim: ClaimSeen, write: LabelClaim) -> bool:
    """Return whether the claim is as this very write has left it before."""
    record = state.observed.admitted.get(ChildKey("PersistentVolumeClaim", claim.name))
    wanted = {"labels": write.labels, "annotations": write.annotations}
    live = {"uid": claim.uid, "labels": claim.labels, "annotations": claim.annotations}
    return record is not None and record.metadata == metadata_hash(wanted, live)


def _differs(claim: ClaimSeen, write: LabelClaim) -> bool:
    labels = {**claim.labels, names.CLUSTER_ID_LABEL: claim.cluster_id}
    mark = names.SPEC_HASH_ANNOTATION
    return bool(write.patch) or not (
        write.labels.items() <= labels.items()
        and write.annotations.items() <= claim.annotations.items()
        and write.annotations.get(mark) == claim.annotations.get(mark)
    )
