"""Plan the creation, update and deletion of child objects and claims. Pure.

An idle cluster causes no writes. Two applies count as destructive: creating the StatefulSet, which
starts pods, and lowering its replicas. The latter has the observed version as a precondition, so it
fails if the StatefulSet has changed.
"""

from typing import Any

from parti_common.kube.quantities import amount
from parti_operator import names
from parti_operator.actions import ApplyChild, DeleteChild, DeleteClaim, GrowClaim, RetainClaims
from parti_operator.children import (
    CRON_JOB_KIND,
    KeptPorts,
    admitted,
    children,
    kept_ports,
    must_be_written,
    spec_hash,
    with_fallback,
    with_pods,
)
from parti_operator.names import EventReason
from parti_operator.observed import ChildKey, KubeObject
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.other_policies import other_policies
from parti_operator.plan.model.values import Event
from parti_operator.plan.rollout import config_maps
from parti_operator.plan.rollout.release import Release, is_template_pending, may_have_old_pods
from parti_operator.spec import Retention

_STATEFUL_SET = "StatefulSet"


def plan_children(
    state: ClusterState,
    replicas: int,
    release: Release,
    tls_mode: str = "",
    *,
    falls_back: bool = False,
) -> tuple[tuple[ApplyChild | DeleteChild, ...], tuple[Event, ...]]:
    """Return the applies and deletions of children, and their Events.

    `release` has the pod template. With `falls_back`, created pods get the fallback revision.
    """
    seen, policies = state.observed.stateful_set, other_policies(state)
    *wanted, pods = children(
        state.rendered,
        replicas=replicas,
        claim_size=seen.claim_size if seen is not None else "",
        claim_cluster_id=seen.claim_cluster_id if seen is not None else "",
        claim_metadata=seen.claim_metadata if seen is not None else None,
        config_name=config_maps.config_name(state),
        optional_kinds=state.observed.optional_kinds,
        tls_mode=tls_mode,
        kept=_kept_ports(state) if may_have_old_pods(state) else None,
        budget_refresh=_budget_refresh(state),
        beside_policies=policies is None or bool(policies),
    )
    if falls_back:
        pods = with_fallback(pods)
    marks, slot = release.marks, release.slot
    wanted.append(with_pods(pods, state.rendered, release.template, slot=slot, marks=marks))
    actions: list[ApplyChild | DeleteChild] = []
    events: list[Event | None] = []
    for child in wanted:
        key = ChildKey(child["kind"], child["metadata"]["name"])
        live = state.observed.children.get(key)
        # While other policies are unknown, a new policy opens nothing, and an existing one stays.
        stays = policies is None and key.kind == "NetworkPolicy" and live is not None
        if not stays and needs_write(state, child):
            apply = _apply(state, child, replicas)
            actions.append(apply)
            events.append(_event(key, live, apply))
    needed = {ChildKey(child["kind"], child["metadata"]["name"]) for child in wanted}
    for key, live in state.observed.children.items():
        # An object that is no longer needed is deleted only if it has an owner; orphans are left
        # alone.
        is_owned = bool(live["metadata"].get("ownerReferences"))
        if key not in needed and key.kind not in (config_maps.KIND, CRON_JOB_KIND) and is_owned:
            uid = str(live["metadata"]["uid"])
            actions.append(DeleteChild(str(live["apiVersion"]), key.kind, key.name, uid))
    return tuple(actions), tuple(event for event in events if event is not None)


def needs_write(state: ClusterState, child: KubeObject) -> bool:
    """Return whether the child is missing, or differs in a way that a write may change."""
    key = ChildKey(child["kind"], child["metadata"]["name"])
    live, record = state.observed.children.get(key), state.observed.admitted.get(key)
    if live is None:
        return True
    return must_be_written(child, live) and (record is None or record != admitted(child, live))


def _budget_refresh(state: ClusterState) -> str:
    """Return the StatefulSet's observed generation if the budget expects too many pods, else "".

    Kubernetes evaluates a budget only when it or a pod changes. A scale-down that removes only
    pods that were never created changes neither, so the budget would refuse all evictions. The
    value changes once the controllers have seen the new size, in case the first write was early.
    """
    live = state.observed.children
    budget = live.get(ChildKey("PodDisruptionBudget", state.spec.child_names.disruption_budget), {})
    expected = (budget.get("status") or {}).get("expectedPods", 0)
    if expected <= state.have or any(pod.ordinal >= state.have for pod in state.observed.pods):
        return ""
    pods = live.get(ChildKey(_STATEFUL_SET, names.stateful_set(state.ref.name)), {})
    return str((pods.get("status") or {}).get("observedGeneration", ""))


def _kept_ports(state: ClusterState) -> KeptPorts:
    chosen, live = state.spec.child_names, state.observed.children
    service = live.get(ChildKey("Service", chosen.service))
    policy = live.get(ChildKey("NetworkPolicy", chosen.network_policy))
    return kept_ports(state.rendered, service, policy, is_accepted=not is_template_pending(state))


def needed_children(state: ClusterState, tls_mode: str = "") -> frozenset[ChildKey]:
    """Return the kinds and names of the children that this spec requires."""
    wanted = children(
        state.rendered,
        replicas=state.want,
        config_name=config_maps.config_name(state),
        optional_kinds=state.observed.optional_kinds,
        tls_mode=tls_mode,
    )
    return frozenset(ChildKey(child["kind"], child["metadata"]["name"]) for child in wanted)


def plan_claims(state: ClusterState) -> tuple[GrowClaim, ...]:
    """Return a resize for each bound claim that is smaller than the spec; claims never shrink.

    A new claim starts with the size in the claim template and is resized once it is bound.
    """
    wanted = amount(state.spec.storage.size)
    if state.spec.storage.ephemeral or wanted is None:
        return ()
    return tuple(
        GrowClaim(claim.name, claim.uid, state.spec.storage.size)
        for claim in state.observed.claims
        if claim.ordinal < state.want
        and claim.bound
        and not claim.deleting
        and (size := amount(claim.size)) is not None
        and size < wanted
    )


def plan_retention(state: ClusterState) -> tuple[RetainClaims, ...]:
    """Return the write that keeps a scale to 0 from deleting all claims, if one is needed.

    The last release's operator, or an edit, may have left `whenScaled: Delete`. The write changes
    no pod, so it is planned even for a paused or refused cluster.
    """
    live = state.observed.children.get(ChildKey(_STATEFUL_SET, names.stateful_set(state.ref.name)))
    if live is None or state.observed.deleting:
        return ()
    policy = live["spec"].get("persistentVolumeClaimRetentionPolicy") or {}
    deletes = policy.get("whenScaled") == Retention.DELETE
    return (RetainClaims(str(live["metadata"]["uid"])),) if deletes else ()


def plan_unused_claims(state: ClusterState) -> tuple[DeleteClaim, ...]:
    """Return the deletions of removed members' claims, which the StatefulSet retains."""
    if state.view is None or state.spec.storage.when_scaled is Retention.RETAIN:
        return ()
    beyond = max(state.want, state.have)
    members = {state.ordinal(member) for member in state.members.values()}
    return tuple(
        DeleteClaim(claim.name, claim.uid)
        for claim in state.observed.claims
        if claim.ordinal >= beyond
        and claim.ordinal not in state.pods
        and claim.ordinal not in members
        and state.owner_of(claim) == state.cluster_id
        and not claim.deleting
    )


def _apply(state: ClusterState, child: dict[str, Any], replicas: int) -> ApplyChild:
    if child["kind"] != _STATEFUL_SET:
        return ApplyChild(child)
    seen = state.observed.stateful_set
    if seen is None:
        return ApplyChild(child, guarded=True)
    if replicas >= seen.replicas:
        return ApplyChild(child)
    fence = {"uid": seen.uid, "resourceVersion": seen.resource_version}
    metadata = {**child["metadata"], **fence}
    return ApplyChild({**child, "metadata": metadata}, guarded=True)


def _event(key: ChildKey, live: KubeObject | None, apply: ApplyChild) -> Event | None:
    """Return the Event for creating or repairing a child, or None for a change of the spec."""
    if live is None:
        return Event(EventReason.CHILD_CREATED, f"{key.kind} {key.name}", action=apply)
    if spec_hash(live) != spec_hash(apply.child):
        return None
    text = f"{key.kind} {key.name} was edited and is restored: change the PartiCluster instead"
    return Event(EventReason.CHILD_REPAIRED, text, warning=True, action=apply)
