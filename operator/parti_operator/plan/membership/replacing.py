"""Replace members that will not recover, one at a time and never below a majority. Pure.

Kubernetes restarts pods, and the leader gives a dead voter's vote to a learner. Neither can
distinguish a lost disk from an unavailable one, so the operator handles these cases:

- A desired pod whose member was removed gets a new disk.
- So does a pod whose state is damaged or predates a forced quorum.
- A disk on a node that is gone is discarded after `timeouts.failure`, or at once if it has no
  member.
- A pod on such a node is force-deleted after the same time.
- The old member of a pod that rejoined with a new disk is removed, if the leader has not done so.

A pod with a new disk joins as a new member. The old member is removed only then, so the number of
voters never shrinks. An unreachable node may still run its pod, so the operator only reports it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from parti_operator.actions import DeleteClaim, DeletePod
from parti_operator.names import EventReason
from parti_operator.observed import (
    ClaimSeen,
    Intent,
    MemberSeen,
    PodSeen,
    SidecarSeen,
    SidecarState,
)
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import on_lost_node
from parti_operator.plan.model.pod_remedies import NODE_REMEDY
from parti_operator.plan.model.values import Event

EXIT_CODE_DAMAGED = 3  # parti-sidecar's exit code for damaged stored state


@dataclass(frozen=True, slots=True)
class Replacing:
    """The member removals and the pod and claim deletions that replace lost members."""

    wanted: Mapping[int, Intent] = field(default_factory=dict)
    actions: tuple[DeleteClaim | DeletePod, ...] = ()
    lost: tuple[str, ...] = ()  # messages about members that have been silent for too long
    events: tuple[Event, ...] = ()


def plan_replacing(state: ClusterState) -> Replacing:
    """Return the next step in replacing a lost member, and the messages about lost members."""
    if state.view is None:
        return Replacing()
    lost = tuple(text for text in (_loss_message(state, o) for o in range(state.want)) if text)
    wanted = _superseded_members(state)
    for ordinal in range(state.want):
        why = _why_replace(state, ordinal)
        if why:
            actions = _discard_disk(state, ordinal)
            event = Event(EventReason.MEMBER_REPLACED, why)
            return Replacing(wanted, actions, lost, (event,) if actions else ())
    forced = (_force(state, pod) for pod in state.observed.pods)
    return Replacing(wanted, tuple(action for action in forced if action is not None)[:1], lost)


def lost_since(state: ClusterState, member: MemberSeen) -> str | None:
    """Return the status's `lostSince` for a silent member; None if it is not silent or recorded."""
    if not state.is_lost(member):
        return None
    for row in state.status.get("members", ()):
        if row.get("memberID") == f"{member.member_id:016x}":
            since: Any = row.get("lostSince")
            return since if isinstance(since, str) else None
    return None


# --- replacing a member's disk


def _why_replace(state: ClusterState, ordinal: int) -> str:
    """Return why the pod's disk must be discarded, or "" if it may still be usable."""
    pod, member = state.pods.get(ordinal), state.member_at(ordinal)
    if pod is None:
        return ""
    sidecar = state.sidecar(pod)
    if sidecar is not None and _is_shut_out(state, sidecar):
        return f"{pod.name} was not part of the forced quorum"
    if sidecar is not None and sidecar.state is SidecarState.REMOVED:
        return f"{pod.name} was removed earlier and is needed again" if member is None else ""
    if member is not None and (state.is_alive(member) or not state.keeps_quorum_without(member)):
        return ""
    if sidecar is None and pod.sidecar_exit_code == EXIT_CODE_DAMAGED:
        return f"the state of {pod.name} is damaged"
    if pod.node or _may_return(state, member):
        return ""
    claim = state.claim(ordinal)
    if claim is None or not _is_lost(state, claim, member):
        return ""
    return f"the disk of {pod.name} was on node {claim.node}, which is gone"


def _is_lost(state: ClusterState, claim: ClaimSeen, member: MemberSeen | None) -> bool:
    """Return whether the claim's disk was on a node that is gone.

    Only a live read can locate a claim without a node annotation. For a cached observation, return
    True to trigger that read, but only for an existing member, not for every unschedulable new pod.
    """
    if state.observed.live or claim.node:
        return state.observed.node_is_gone(claim.node)
    return state.observed.nodes is not None and member is not None and bool(claim.volume)


def _is_shut_out(state: ClusterState, sidecar: SidecarSeen) -> bool:
    """Return whether the sidecar's disk predates a forced quorum, so that its peers reject it."""
    assert state.view is not None, "only a leader knows the present incarnation"
    return sidecar.cluster_id == state.cluster_id and sidecar.incarnation < state.view.incarnation


def _discard_disk(state: ClusterState, ordinal: int) -> tuple[DeleteClaim | DeletePod, ...]:
    """Return the deletions of the claim and then the pod; the StatefulSet recreates both."""
    claim, pod = state.claim(ordinal), state.pods.get(ordinal)
    actions: list[DeleteClaim | DeletePod] = []
    if claim is not None and not claim.deleting and _belongs(state, claim):
        actions.append(DeleteClaim(claim.name, claim.uid))
    if pod is not None and not pod.deleting:
        actions.append(DeletePod(pod.name, pod.uid))
    return tuple(actions)


def _belongs(state: ClusterState, claim: ClaimSeen) -> bool:
    """Return whether the claim may be deleted: it is not labelled with another cluster's ID."""
    return state.owner_of(claim) in ("", state.cluster_id)


def _may_return(state: ClusterState, member: MemberSeen | None) -> bool:
    """Return whether the member exists and has not been silent for `timeouts.failure`."""
    return member is not None and not _is_overdue(state, member)


def _is_overdue(state: ClusterState, member: MemberSeen) -> bool:
    since = lost_since(state, member)
    return since is not None and state.since_ms(since) >= state.spec.timeouts.failure_ms


# --- pods on lost nodes


def is_lost_with_node(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether the pod's node is lost, and its member silent beyond `timeouts.failure`."""
    if state.view is None or on_lost_node(state, pod) is None:
        return False
    return not _may_return(state, state.member_at(pod.ordinal))


def _force(state: ClusterState, pod: PodSeen) -> DeletePod | None:
    """Return a force-deletion if the pod's node is gone, so no kubelet can confirm its exit."""
    member = state.member_at(pod.ordinal)
    if _may_return(state, member) or not state.observed.node_is_gone(pod.node):
        return None
    return DeletePod(pod.name, pod.uid, force=True)


# --- superseded members


def _superseded_members(state: ClusterState) -> dict[int, Intent]:
    """Return the removal of one member whose pod has rejoined as a new member, if it is safe."""
    former = [
        m
        for m in state.members.values()
        if 0 <= state.ordinal(m) < state.want and state.is_lost(m) and _has_successor(state, m)
    ]
    if any(m.intent is Intent.REMOVE and m not in former for m in state.members.values()):
        return {}
    removing = [m for m in former if m.intent is Intent.REMOVE]
    chosen = removing or former[:1]
    return {m.member_id: Intent.REMOVE for m in chosen if state.rest_is_live_majority(m)}


def _has_successor(state: ClusterState, member: MemberSeen) -> bool:
    current = state.member_at(state.ordinal(member))
    if current is None or current.member_id == member.member_id:
        return False
    return state.is_alive(current)


# --- messages


def _loss_message(state: ClusterState, ordinal: int) -> str:
    """Return the message about a member that is silent beyond `timeouts.failure`, or ""."""
    pod, member = state.pods.get(ordinal), state.member_at(ordinal)
    if member is None or not _is_overdue(state, member):
        return ""
    away = f"{member.name} has been silent for more than {state.spec.timeouts.failure_ms // 1000} s"
    if pod is None:
        return f"{away}: it has no pod"
    return f"{away}: {_circumstances(state, pod)}"


def _circumstances(state: ClusterState, pod: PodSeen) -> str:
    if pod.deleting and pod.node and not state.observed.node_is_gone(pod.node):
        return f"its pod waits for node {pod.node}: {NODE_REMEDY}"
    if pod.problem:
        return str(pod.problem)
    return f"its pod is on node {pod.node or '-'}"
