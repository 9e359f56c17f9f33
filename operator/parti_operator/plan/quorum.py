"""Whether the cluster has a leader, and what a person can order when it never will again. Pure.

A leader that does not answer may be an election, or a network between us and the pods. Only when
the sidecars that do answer know of no leader for a while is the quorum called lost. Nothing is ever
repaired then without an order: what the lost voters had acknowledged may be gone with them.

The order is the annotation `parti.dev/force-new-quorum` with the uid of the PartiCluster as value.
Its steps, each known from what is seen:

1. when every pod that runs has answered, the survivor (the highest commit index) and its
   incarnation are recorded;
2. the survivor is told to go on alone; its incarnation goes up, which shuts out all others;
3. pods whose disk has the former incarnation get a new disk, one after the other (`replacing`);
4. when all have joined, the annotation and the record go.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from parti_operator import names
from parti_operator.actions import ClearAnnotation, ForceNewQuorum
from parti_operator.names import EventReason
from parti_operator.observed import NodeState, PodSeen, Role, SidecarSeen, SidecarState
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.pod_problems import CREATING_MS_MAX
from parti_operator.plan.replacing import EXIT_CODE_DAMAGED
from parti_operator.plan.timestamps import as_text
from parti_operator.plan.values import Occurrence

LOST_AFTER_MS = 30_000  # without a leader; elections take a second or two


@dataclass(frozen=True, slots=True)
class Quorum:
    """The state of the quorum and what is done about it."""

    status: str  # of the condition: True, False, Unknown
    reason: str
    message: str
    record: Mapping[str, Any] | None = None  # status.forcedQuorum
    actions: tuple[ForceNewQuorum | ClearAnnotation, ...] = ()
    events: tuple[Occurrence, ...] = ()
    leaderless_since: str | None = None


def is_leaderless_for_long(look: Look) -> bool:
    """Whether members answer and have not found a leader for a while."""
    since = look.status.get("leaderlessSince")
    return since is not None and look.since_ms(since) >= LOST_AFTER_MS


def plan_quorum(look: Look) -> Quorum:
    """One look at the leader, and at a person's order."""
    if not look.exists:
        return Quorum("Unknown", "NotBootstrapped", "there is no cluster yet")
    order = look.observed.annotations.get(names.FORCE_NEW_QUORUM_ANNOTATION)
    record = look.status.get("forcedQuorum")
    if look.view is not None:
        return _with_leader(look, order, record)
    health = _without_leader(look)
    if record is not None:
        return _carry_on(look, health, record, ordered=order is not None)
    if order is None:
        return health
    return _obey(look, health, order)


def _with_leader(look: Look, order: str | None, record: Mapping[str, Any] | None) -> Quorum:
    assert look.view is not None, "somebody leads"
    if record is None:
        healthy = _healthy(look)
        if order is None:
            return healthy
        text = "a new quorum was ordered, but the cluster has one; the order is dropped"
        event = Occurrence(EventReason.QUORUM_FORCED, text, warning=True)
        return _with(healthy, None, (_clear(order),), (event,))
    if look.view.incarnation <= int(record["incarnation"]):
        text = "the former quorum is back; the order for a new one is dropped"
        event = Occurrence(EventReason.QUORUM_RESTORED, text)
        return _with(_healthy(look), None, _clear_all(order), (event,))
    return _after_force(look, order, record)


def _healthy(look: Look) -> Quorum:
    voters = look.spec.voters_for(look.want)
    if voters < look.spec.voters:
        text = f"{look.want} replicas allow {voters} voters, {look.spec.voters} are asked for"
        return Quorum("True", "VotersLowered", text)
    return Quorum("True", "LeaderElected", "a majority of the voters follows the leader")


def _without_leader(look: Look) -> Quorum:
    since = str(look.status.get("leaderlessSince") or as_text(look.now_ms))
    with_state = [s for s in look.observed.sidecars.values() if s.cluster_id]
    if any(sidecar.leader for sidecar in with_state):
        text = "the members' leader does not answer the operator"
        return Quorum("Unknown", "LeaderUnreachable", text)
    if not with_state:
        text = "no member of the cluster answers the operator"
        return Quorum("Unknown", "NobodyAnswers", text)
    if look.since_ms(since) < LOST_AFTER_MS:
        text = "the members are looking for a leader"
        return Quorum("Unknown", "NoLeader", text, leaderless_since=since)
    text = f"{len(with_state)} members answer and cannot elect a leader. {_advice(look)}"
    event = Occurrence(EventReason.QUORUM_LOST, text, warning=True)
    return Quorum("False", "QuorumLost", text, events=(event,), leaderless_since=since)


def _advice(look: Look) -> str:
    """A new quorum loses what only the others know: it is not for pods that can be mended."""
    mendable = _mendable(look)
    if mendable:
        return (
            f"{', '.join(mendable)} would make a majority again, and the disks are there: nothing"
            " is lost once these pods run. The condition Degraded and `kubectl logs"
            f" {mendable[0]} -c {names.SIDECAR_CONTAINER} --previous` say what keeps them from it"
        )
    return (
        "Bring the missing voters back with their disks; if they are gone for good, annotate the"
        f" PartiCluster with {names.FORCE_NEW_QUORUM_ANNOTATION}={look.ref.uid} to go on without"
        " them: what only they had acknowledged is lost"
    )


def _mendable(look: Look) -> list[str]:
    """Voters whose pods do not answer though their disks are there (a setting, an image, a node
    without room), if they are enough for a majority.
    """
    rows = look.status.get("members", ())
    voters = {row["name"] for row in rows if row.get("role") == Role.VOTER}
    pods = [pod for pod in look.observed.pods if not voters or pod.name in voters]
    said = {pod.name: look.sidecar(pod) for pod in pods}
    mendable = [p.name for p in pods if said[p.name] is None and _has_its_disk(look, p)]
    answering = sum(1 for sidecar in said.values() if sidecar is not None and sidecar.cluster_id)
    majority = (len(voters) or len(pods)) // 2 + 1
    return mendable if answering < majority <= answering + len(mendable) else []


def _has_its_disk(look: Look, pod: PodSeen) -> bool:
    """As far as can be told: a node that is silent may be gone with it."""
    claim = look.claim(pod.ordinal)
    node = pod.node or (claim.node if claim is not None else "")
    nodes = look.observed.nodes
    if pod.deleting or pod.sidecar_exit_code == EXIT_CODE_DAMAGED:
        return False
    if nodes is not None and node and (node not in nodes or nodes[node].state != NodeState.READY):
        return False
    return look.spec.storage.ephemeral or (claim is not None and not claim.deleting)


# --- the order


def _obey(look: Look, health: Quorum, order: str) -> Quorum:
    if order != look.ref.uid:
        text = f"the value of {names.FORCE_NEW_QUORUM_ANNOTATION} is not the uid {look.ref.uid}"
        return _with(health, None, (), (Occurrence(EventReason.QUORUM_FORCED, text, warning=True),))
    survivor = _survivor(look)
    if health.status != "False" or survivor is None:
        return health
    silent = [pod.name for pod in look.observed.pods if _may_answer_yet(look, pod)]
    if silent:
        text = (
            f"the order waits for {', '.join(silent)}, which may know more than who answers:"
            " delete the pod if its disk is gone for good"
        )
        return replace(health, message=f"{text}. {health.message}")
    pod, sidecar = survivor
    record = {
        "pod": pod.name,
        "podUID": pod.uid,
        "memberID": f"{sidecar.member_id:016x}",
        "incarnation": sidecar.incarnation,
        "since": as_text(look.now_ms),
    }
    text = f"{pod.name} goes on alone, by order; its commit index is {sidecar.commit_index}"
    event = Occurrence(EventReason.QUORUM_FORCED, text, warning=True)
    return _with(health, record, (), (*health.events, event))


def _may_answer_yet(look: Look, pod: PodSeen) -> bool:
    """It runs, for all that Kubernetes knows, and has only not answered this time."""
    if look.sidecar(pod) is not None or pod.deleting or not pod.node:
        return False
    if sidecar_cannot_start(look, pod):
        return False
    nodes = look.observed.nodes
    return nodes is None or (pod.node in nodes and nodes[pod.node].state is NodeState.READY)


def sidecar_cannot_start(look: Look, pod: PodSeen) -> bool:
    """It fails, or its pod has waited long for a volume or a Secret."""
    if pod.trouble is not None and pod.trouble.container in ("", names.SIDECAR_CONTAINER):
        return True
    return bool(pod.creating_since) and look.since_ms(pod.creating_since) >= CREATING_MS_MAX


def _survivor(look: Look) -> tuple[PodSeen, SidecarSeen] | None:
    """Who knows most of the present history, not of one that a forced quorum ended; of equals the
    lowest ordinal. Also a pod that is to leave: it hands over what it knows before it does.
    """
    answering = [
        (pod, sidecar)
        for pod in look.observed.pods
        if (sidecar := look.sidecar(pod)) is not None
        and sidecar.cluster_id == look.cluster_id
        and sidecar.state is not SidecarState.REMOVED  # it would refuse
    ]
    return max(answering, key=_knowledge, default=None)


def _knowledge(answering: tuple[PodSeen, SidecarSeen]) -> tuple[int, int, int]:
    pod, sidecar = answering
    return sidecar.incarnation, sidecar.commit_index, -pod.ordinal


def _carry_on(look: Look, health: Quorum, record: Mapping[str, Any], *, ordered: bool) -> Quorum:
    """Ask the recorded survivor, and nobody else: two survivors would be two histories."""
    pod = next((p for p in look.observed.pods if p.name == record["pod"]), None)
    sidecar = look.sidecar(pod) if pod is not None else None
    if pod is None or sidecar is None:
        return _with(health, record)
    if f"{sidecar.member_id:016x}" != record["memberID"]:
        text = f"the survivor {pod.name} lost its disk; the order for a new quorum begins anew"
        event = Occurrence(EventReason.QUORUM_FORCED, text, warning=True)
        return _with(health, None, (), (event,))
    before = int(record["incarnation"])
    if sidecar.incarnation > before:
        return _with(health, record)  # done; it will lead in a moment
    if not ordered:
        return _with(health, None)
    return _with(health, record, (ForceNewQuorum(pod.name, pod.uid, look.cluster_id, before),))


def _after_force(look: Look, order: str | None, record: Mapping[str, Any]) -> Quorum:
    """The others get new disks by `replacing`; wait until all have joined."""
    text = f"{record['pod']} went on alone, by order; the others come back with new disks"
    forced = Quorum("True", "QuorumForced", text)
    members = [look.member_at(ordinal) for ordinal in range(look.want)]
    if all(member is not None and look.is_alive(member) for member in members):
        event = Occurrence(EventReason.QUORUM_RESTORED, "all members have joined the new quorum")
        return _with(forced, None, _clear_all(order), (event,))
    return _with(forced, record)


def _clear(order: str) -> ClearAnnotation:
    return ClearAnnotation(names.FORCE_NEW_QUORUM_ANNOTATION, order)


def _clear_all(order: str | None) -> tuple[ClearAnnotation, ...]:
    return () if order is None else (_clear(order),)


def _with(
    health: Quorum,
    record: Mapping[str, Any] | None,
    actions: tuple[ForceNewQuorum | ClearAnnotation, ...] = (),
    events: tuple[Occurrence, ...] | None = None,
) -> Quorum:
    """The same health with something done about it."""
    said = health.events if events is None else events
    return replace(health, record=record, actions=actions, events=said)
