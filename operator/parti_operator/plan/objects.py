"""The children: made where they are missing, written where they differ. Pure.

An idle cluster writes nothing. Only two writes need a live look: the first one of the StatefulSet,
which brings pods to life, and one that lowers its replicas. The latter names the version it was
planned for, so it fails if anybody has changed the StatefulSet meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator.actions import ApplyChild, DeleteChild, DeleteClaim, GrowClaim
from parti_operator.children import children, must_be_written, spec_hash, with_pods
from parti_operator.names import EventReason
from parti_operator.observed import ChildKey, KubeObject
from parti_operator.plan import config_maps
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.release import Release
from parti_operator.plan.values import Occurrence
from parti_operator.quantities import amount
from parti_operator.spec import Retention

_STATEFUL_SET = "StatefulSet"


def plan_children(
    look: Look, replicas: int, release: Release, tls_mode: str = ""
) -> tuple[tuple[ApplyChild | DeleteChild, ...], tuple[Occurrence, ...]]:
    """What to write and to delete, and what to say about it; `release` has the pods to make."""
    seen = look.observed.stateful_set
    *wanted, pods = children(
        look.rendered,
        replicas=replicas,
        claim_size=seen.claim_size if seen is not None else "",
        config_name=config_maps.config_name(look),
        shrinking=any(pod.ordinal >= replicas for pod in look.observed.pods),
        optional_kinds=look.observed.optional_kinds,
        tls_mode=tls_mode,
    )
    marks, turn = release.marks, release.turn
    wanted.append(with_pods(pods, look.rendered, release.template, turn=turn, marks=marks))
    actions: list[ApplyChild | DeleteChild] = []
    events: list[Occurrence | None] = []
    for child in wanted:
        key = ChildKey(child["kind"], child["metadata"]["name"])
        live = look.observed.children.get(key)
        if live is None or must_be_written(child, live):
            actions.append(_apply(look, child, replicas))
            events.append(_event(key, live, child))
    needed = {ChildKey(child["kind"], child["metadata"]["name"]) for child in wanted}
    for key, live in look.observed.children.items():
        if key not in needed and key.kind != config_maps.KIND:
            uid = str(live["metadata"]["uid"])
            actions.append(DeleteChild(str(live["apiVersion"]), key.kind, key.name, uid))
    return tuple(actions), tuple(event for event in events if event is not None)


def needed_children(look: Look, tls_mode: str = "") -> frozenset[ChildKey]:
    """The names that the children of this spec have."""
    wanted = children(
        look.rendered,
        replicas=look.want,
        config_name=config_maps.config_name(look),
        optional_kinds=look.observed.optional_kinds,
        tls_mode=tls_mode,
    )
    return frozenset(ChildKey(child["kind"], child["metadata"]["name"]) for child in wanted)


def plan_claims(look: Look) -> tuple[GrowClaim, ...]:
    """Disks that are smaller than asked for; they never shrink. New ones begin with the size of the
    claim template, and grow when they are there.
    """
    wanted = amount(look.spec.storage.size)
    if look.spec.storage.ephemeral or wanted is None:
        return ()
    return tuple(
        GrowClaim(claim.name, claim.uid, look.spec.storage.size)
        for claim in look.observed.claims
        if claim.ordinal < look.want
        and claim.bound
        and not claim.deleting
        and (size := amount(claim.size)) is not None
        and size < wanted
    )


def plan_unused_claims(look: Look) -> tuple[DeleteClaim, ...]:
    """Disks of members that are gone, where the StatefulSet keeps all claims for the sake of the
    application's own ones.
    """
    storage = look.spec.storage
    if look.view is None or not look.spec.volume_claims or storage.when_scaled is Retention.RETAIN:
        return ()
    beyond = max(look.want, look.have)
    members = {look.ordinal(member) for member in look.members.values()}
    return tuple(
        DeleteClaim(claim.name, claim.uid)
        for claim in look.observed.claims
        if claim.ordinal >= beyond
        and claim.ordinal not in look.pods
        and claim.ordinal not in members
        and claim.cluster_id == look.cluster_id
        and not claim.deleting
    )


def _apply(look: Look, child: dict[str, Any], replicas: int) -> ApplyChild:
    if child["kind"] != _STATEFUL_SET:
        return ApplyChild(child)
    seen = look.observed.stateful_set
    if seen is None:
        return ApplyChild(child, guarded=True)
    if replicas >= seen.replicas:
        return ApplyChild(child)
    fence = {"uid": seen.uid, "resourceVersion": seen.resource_version}
    metadata = {**child["metadata"], **fence}
    return ApplyChild({**child, "metadata": metadata}, guarded=True)


def _event(key: ChildKey, live: KubeObject | None, child: Mapping[str, Any]) -> Occurrence | None:
    """Of changes that were not asked for; those that were are told by who asked."""
    if live is None:
        return Occurrence(EventReason.CHILD_CREATED, f"{key.kind} {key.name}")
    if spec_hash(live) != spec_hash(child):
        return None
    return Occurrence(EventReason.CHILD_REPAIRED, f"{key.kind} {key.name} was changed by others")
