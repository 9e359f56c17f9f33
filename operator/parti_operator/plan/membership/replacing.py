"""Members that will not come back by themselves. Pure; one at a time, never below a majority.

Kubernetes starts pods again and the leader gives a dead voter's vote to somebody else; neither
needs us. What they cannot do is to tell a disk that is lost from one that is away. So here:

- a pod whose member was removed but that is wanted again gets a new disk;
- so does one whose sidecar found its state damaged, or that took no part in a forced quorum;
- a disk that lay on a node that is gone is given up after `timeouts.failure`, or at once if it is
  no member's;
- a pod that waits for such a node to confirm its end is deleted by force, after the same time;
- a former self of a member that came back with a new disk is taken out, if the leader has not.

A pod that comes back with a new disk joins as a new member, and the leader takes out the former
one then, not before: so the number of voters does not shrink meanwhile. A node that is only silent
may still run its pod; there we wait for Kubernetes, and say so.
"""

from __future__ import annotations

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
from parti_operator.plan.model.values import Event

EXIT_CODE_DAMAGED = 3  # of parti-sidecar: the stored state is damaged


@dataclass(frozen=True, slots=True)
class Replacing:
    """What has to go so that something new can come."""

    wanted: Mapping[int, Intent] = field(default_factory=dict)
    actions: tuple[DeleteClaim | DeletePod, ...] = ()
    lost: tuple[str, ...] = ()  # what people should know of members that are away
    events: tuple[Event, ...] = ()


def plan_replacing(state: ClusterState) -> Replacing:
    """One look for the lost."""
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
    """Since when a member is silent, as the status recorded it."""
    if not state.is_lost(member):
        return None
    for row in state.status.get("members", ()):
        if row.get("memberID") == f"{member.member_id:016x}":
            since: Any = row.get("lostSince")
            return since if isinstance(since, str) else None
    return None


# --- a new disk


def _why_replace(state: ClusterState, ordinal: int) -> str:
    """Why the disk of a pod is of no use any more; "" if it is, or may be."""
    pod, member = state.pods.get(ordinal), state.member_at(ordinal)
    if pod is None:
        return ""
    sidecar = state.sidecar(pod)
    if sidecar is not None and _is_shut_out(state, sidecar):
        return f"{pod.name} took no part in the quorum that was forced"
    if sidecar is not None and sidecar.state is SidecarState.REMOVED:
        return f"{pod.name} was removed before and is wanted again" if member is None else ""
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
    """Of a disk that nobody chose a node for, only a live look knows where it is: ask for one, but
    not at every look at a new pod that no node has room for.
    """
    if state.observed.live or claim.node:
        return state.observed.node_is_gone(claim.node)
    return state.observed.nodes is not None and member is not None and bool(claim.volume)


def _is_shut_out(state: ClusterState, sidecar: SidecarSeen) -> bool:
    """Its disk is of the cluster before a quorum was forced: nobody lets it in."""
    assert state.view is not None, "only a leader knows the present incarnation"
    return sidecar.cluster_id == state.cluster_id and sidecar.incarnation < state.view.incarnation


def _discard_disk(state: ClusterState, ordinal: int) -> tuple[DeleteClaim | DeletePod, ...]:
    """The claim first: it goes with the pod, and the StatefulSet then makes both anew."""
    claim, pod = state.claim(ordinal), state.pods.get(ordinal)
    actions: list[DeleteClaim | DeletePod] = []
    if claim is not None and not claim.deleting and _belongs(state, claim):
        actions.append(DeleteClaim(claim.name, claim.uid))
    if pod is not None and not pod.deleting:
        actions.append(DeletePod(pod.name, pod.uid))
    return tuple(actions)


def _belongs(state: ClusterState, claim: ClaimSeen) -> bool:
    """Never a disk that was made for something else."""
    return claim.cluster_id in ("", state.cluster_id)


def _may_return(state: ClusterState, member: MemberSeen | None) -> bool:
    """Whether there is a member that was not silent for too long."""
    return member is not None and not _is_overdue(state, member)


def _is_overdue(state: ClusterState, member: MemberSeen) -> bool:
    since = lost_since(state, member)
    return since is not None and state.since_ms(since) >= state.spec.timeouts.failure_ms


# --- nodes


def _force(state: ClusterState, pod: PodSeen) -> DeletePod | None:
    """Nobody is left on the node to confirm that the pod has ended."""
    member = state.member_at(pod.ordinal)
    if _may_return(state, member) or not state.observed.node_is_gone(pod.node):
        return None
    return DeletePod(pod.name, pod.uid, force=True)


# --- former selves


def _superseded_members(state: ClusterState) -> dict[int, Intent]:
    """Of members whose pod has come back as another one; the highest id only, one at a time."""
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


# --- words


def _loss_message(state: ClusterState, ordinal: int) -> str:
    """What to tell people of a member that has been away for long."""
    pod, member = state.pods.get(ordinal), state.member_at(ordinal)
    if member is None or not _is_overdue(state, member):
        return ""
    away = f"{member.name} has been silent for more than {state.spec.timeouts.failure_ms // 1000} s"
    if pod is None:
        return f"{away}: it has no pod"
    return f"{away}: {_circumstances(state, pod)}"


def _circumstances(state: ClusterState, pod: PodSeen) -> str:
    nodes = state.observed.nodes
    if pod.deleting and nodes is not None and not state.observed.node_is_gone(pod.node):
        return (
            f"its pod waits for node {pod.node}. If nothing runs there any more, delete the node or"
            " taint it node.kubernetes.io/out-of-service"
        )
    if pod.problem:
        return str(pod.problem)
    return f"its pod is on node {pod.node or '-'}"
