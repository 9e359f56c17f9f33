"""Assess the cluster's quorum, and force a new one when a user requests it. Pure.

A missing leader may mean an election, or a network problem between the operator and the pods. The
quorum counts as lost only when the sidecars that answer have known no leader for a while. It is
never forced automatically, because writes that only the lost voters had would be lost.

A user requests it with the annotation `parti.dev/force-new-quorum`, set to the PartiCluster's UID.
Each step is derived from the observation:

1. When every running pod has answered, record the survivor (highest commit index) and its
   incarnation.
2. Make the survivor the only voter. Its incarnation rises, which locks out all other members.
3. Give the pods with the previous incarnation new disks, one by one (see `replacing`).
4. When all have joined, remove the annotation and the record.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from parti_operator import names
from parti_operator.actions import ClearAnnotation, ForceNewQuorum
from parti_operator.names import EventReason
from parti_operator.observed import NodeState, PodSeen, Role, SidecarSeen, SidecarState
from parti_operator.plan.membership.replacing import EXIT_CODE_DAMAGED
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import CREATING_MS_MAX
from parti_operator.plan.model.pod_remedies import NODE_REMEDY
from parti_operator.plan.model.timestamps import as_text
from parti_operator.plan.model.values import Event

LOST_AFTER_MS = 30_000  # time without a leader; an election takes a second or two
ERROR_CHARS_MAX = 300
# The condition reason for members that started from a copy of another member's disk.
RESTORED_COPY = "RestoredCopy"


@dataclass(frozen=True, slots=True)
class Quorum:
    """The QuorumHealthy condition, and the next step of a forced quorum."""

    status: str  # the QuorumHealthy condition's status: True, False or Unknown
    reason: str
    message: str
    record: Mapping[str, Any] | None = None  # status.forcedQuorum
    actions: tuple[ForceNewQuorum | ClearAnnotation, ...] = ()
    events: tuple[Event, ...] = ()
    leaderless_since: str | None = None


def is_leaderless_for_long(state: ClusterState) -> bool:
    """Return whether the answering members have had no leader for `LOST_AFTER_MS`."""
    since = state.status.get("leaderlessSince")
    return since is not None and state.since_ms(since) >= LOST_AFTER_MS


def plan_quorum(state: ClusterState) -> Quorum:
    """Return the quorum's health and the next step of a forced quorum, if one was requested."""
    if not state.exists:
        return Quorum("Unknown", "NotBootstrapped", "there is no cluster yet")
    request = state.observed.annotations.get(names.FORCE_NEW_QUORUM_ANNOTATION)
    record = state.status.get("forcedQuorum")
    if state.view is not None:
        return _with_leader(state, request, record)
    health = _without_leader(state)
    if record is not None:
        return _continue_forcing(state, health, record, requested=request is not None)
    if request is None:
        return health
    return _start_forcing(state, health, request)


def _with_leader(
    state: ClusterState, request: str | None, record: Mapping[str, Any] | None
) -> Quorum:
    assert state.view is not None, "called only with a leader"
    if record is None:
        healthy = _healthy(state)
        if request is None:
            return healthy
        text = "a new quorum was requested, but the cluster has one; the request is dropped"
        event = Event(EventReason.QUORUM_FORCED, text, warning=True)
        return _with(healthy, None, (_clear(request),), (event,))
    if state.view.incarnation <= int(record["incarnation"]):
        text = "the previous quorum is back; the request for a new one is dropped"
        event = Event(EventReason.QUORUM_RESTORED, text)
        return _with(_healthy(state), None, _clear_all(request), (event,))
    return _after_force(state, request, record)


def _healthy(state: ClusterState) -> Quorum:
    voters = state.spec.voters_for(state.want)
    if voters < state.spec.voters:
        text = f"{state.want} replicas allow {voters} voters, {state.spec.voters} are requested"
        return Quorum("True", "VotersLowered", text)
    return Quorum("True", "LeaderElected", "a majority of the voters follows the leader")


def _without_leader(state: ClusterState) -> Quorum:
    since = str(state.status.get("leaderlessSince") or as_text(state.now_ms))
    with_state = [s for s in state.observed.sidecars.values() if s.cluster_id]
    if any(sidecar.leader for sidecar in with_state):
        text = "the members' leader does not answer the operator"
        return Quorum("Unknown", "LeaderUnreachable", text + _why_silent(state))
    if not with_state:
        text = "no member of the cluster answers the operator"
        return Quorum("Unknown", "NobodyAnswers", text + _why_silent(state))
    if state.is_copy:
        text = (
            f"the disks are copies from cluster {state.cluster_id}, which may still run elsewhere,"
            " so the members stay idle. If that cluster is gone for good, annotate the PartiCluster"
            f" with {_force_request(state)} to continue from the newest disk; otherwise delete"
            " this PartiCluster and its claims"
        )
        event = Event(EventReason.QUORUM_LOST, text, warning=True)
        return Quorum("False", RESTORED_COPY, text, events=(event,))
    if state.since_ms(since) < LOST_AFTER_MS:
        text = "the members are electing a leader"
        return Quorum("Unknown", "NoLeader", text, leaderless_since=since)
    advice = f"{_node_advice(state)}{_advice(state)}"
    text = f"{len(with_state)} members answer and cannot elect a leader. {advice}"
    event = Event(EventReason.QUORUM_LOST, text, warning=True)
    return Quorum("False", "QuorumLost", text, events=(event,), leaderless_since=since)


def last_known_leader(state: ClusterState) -> str | None:
    """Return the leader's pod while there is no view; None if the members report no leader."""
    answering = [each for each in state.observed.sidecars.values() if each.cluster_id]
    leaders = {f"{each.leader:016x}" for each in answering if each.leader}
    if answering and not leaders:
        return None
    named = (
        row["name"] for row in state.status.get("members", ()) if row.get("memberID") in leaders
    )
    return next(named, None) if answering else state.status.get("leader")


def _why_silent(state: ClusterState) -> str:
    """Return the error of one pod, preferably the leader's. A list would change with each pass."""
    errors, leader = state.observed.sidecar_errors, last_known_leader(state)
    if not errors:
        return ""
    pod = leader if leader is not None and leader in errors else min(errors)
    return (
        f" ({pod}: {errors[pod][:ERROR_CHARS_MAX]}). Check that its sidecar runs and has enough"
        f" CPU, and that the operator can reach its port {names.ADMIN_PORT}"
    )


def _node_advice(state: ClusterState) -> str:
    """Return the advice for pods on unreachable nodes, which comes first since it loses nothing."""
    known = (state.observed.nodes or {}).values()
    unreachable = {node.name for node in known if node.state is NodeState.UNREACHABLE}
    silent = (pod for pod in state.observed.pods if state.sidecar(pod) is None)
    nodes = sorted({pod.node for pod in silent if pod.node_is_silent or pod.node in unreachable})
    if not nodes or state.spec.storage.ephemeral:
        return ""
    return (
        f"Start with the unreachable node {', '.join(nodes)}: bring it back or, {NODE_REMEDY}."
        " Pods with network volumes then start on other nodes, and nothing is lost. "
    )


def _advice(state: ClusterState) -> str:
    """Return the advice for a lost quorum: repair pods if that suffices, since forcing loses
    data.
    """
    recoverable = _recoverable_voters(state)
    if recoverable:
        return (
            f"{', '.join(recoverable)} would restore the majority and still have their disks, so"
            " nothing is lost once these pods run. The Degraded condition and `kubectl logs"
            f" {recoverable[0]} -c {names.SIDECAR_CONTAINER} --previous` show why they do not"
        )
    if _all_answer_with_disks(state):
        return (
            "Every pod runs with its disk: check the network between them. If the disks were"
            " restored from another namespace, whose cluster is gone for good, annotate the"
            f" PartiCluster with {_force_request(state)} to continue from the newest disk"
        )
    last_resort = (
        "Bring the missing voters back with their disks; if they are gone for good, annotate the"
        f" PartiCluster with {_force_request(state)} to continue"
        " without them: writes that only they had are lost"
    )
    # The status has the roles that a leader last reported. A voter that stopped since then may
    # have given its vote to any of these pods.
    silent = _silent_with_disks(state)
    if not silent:
        return last_resort
    return (
        f"First get {', '.join(silent)} running: votes move when pods stop, so any pod with a disk"
        f" may have a vote and the newest writes, which a forced quorum discards. {last_resort}"
    )


def _force_request(state: ClusterState) -> str:
    return f"{names.FORCE_NEW_QUORUM_ANNOTATION}={state.ref.uid}"


def _all_answer_with_disks(state: ClusterState) -> bool:
    pods = (state.pod_name(ordinal) for ordinal in range(max(state.want, state.have)))
    reported = [state.observed.sidecars.get(pod) for pod in pods]
    return all(sidecar is not None and sidecar.cluster_id for sidecar in reported)


def _recoverable_voters(state: ClusterState) -> list[str]:
    """Return the silent voters that still have their disks, if they would restore a majority.

    Such pods may only need a corrected setting, another image or room on a node.
    """
    rows = state.status.get("members", ())
    voters = {row["name"] for row in rows if row.get("role") == Role.VOTER}
    pods = [pod for pod in state.observed.pods if not voters or pod.name in voters]
    reported = {pod.name: state.sidecar(pod) for pod in pods}
    recoverable = [name for name in _silent_with_disks(state) if name in reported]
    answering = sum(
        1 for sidecar in reported.values() if sidecar is not None and sidecar.cluster_id
    )
    majority = (len(voters) or len(pods)) // 2 + 1
    return recoverable if answering < majority <= answering + len(recoverable) else []


def _silent_with_disks(state: ClusterState) -> list[str]:
    """Return the pods whose sidecars do not answer and whose disks are presumably intact."""
    pods = state.observed.pods
    return [pod.name for pod in pods if state.sidecar(pod) is None and _has_its_disk(state, pod)]


def _has_its_disk(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether the pod's disk is presumably intact; not if its node is unreachable.

    The StatefulSet recreates a deleted claim at once, so the disk is compared with the status.
    """
    rows = (row for row in state.status.get("members", ()) if row["name"] == pod.name)
    if any(row.get("diskUID") not in (None, state.disk_uid(pod.ordinal)) for row in rows):
        return False
    claim = state.claim(pod.ordinal)
    node = pod.node or (claim.node if claim is not None else "")
    nodes = state.observed.nodes
    if pod.deleting or pod.sidecar_exit_code == EXIT_CODE_DAMAGED:
        return False
    if nodes is not None and node and (node not in nodes or nodes[node].state != NodeState.READY):
        return False
    return state.spec.storage.ephemeral or (claim is not None and not claim.deleting)


# --- forcing a quorum


def _start_forcing(state: ClusterState, health: Quorum, request: str) -> Quorum:
    if request != state.ref.uid:
        text = f"the value of {names.FORCE_NEW_QUORUM_ANNOTATION} is not the uid {state.ref.uid}"
        return _with(health, None, (), (Event(EventReason.QUORUM_FORCED, text, warning=True),))
    survivor = _survivor(state)
    if health.status != "False" or survivor is None:
        return health
    silent = [pod.name for pod in state.observed.pods if _may_answer_yet(state, pod)]
    if silent:
        text = (
            f"the request waits for {', '.join(silent)}, which may have a longer log:"
            " delete the pod if its disk is gone for good"
        )
        return replace(health, message=f"{text}. {health.message}")
    pod, sidecar = survivor
    record = {
        "pod": pod.name,
        "podUID": pod.uid,
        "memberID": f"{sidecar.member_id:016x}",
        "incarnation": sidecar.incarnation,
        "since": as_text(state.now_ms),
    }
    text = f"{pod.name} becomes the only voter; its commit index is {sidecar.commit_index}"
    event = Event(EventReason.QUORUM_FORCED, text, warning=True)
    return _with(health, record, (), (*health.events, event))


def _may_answer_yet(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether the pod's sidecar did not answer although it may well be running."""
    if state.sidecar(pod) is not None or pod.deleting or not pod.node:
        return False
    if sidecar_cannot_start(state, pod):
        return False
    nodes = state.observed.nodes
    return nodes is None or (pod.node in nodes and nodes[pod.node].state is NodeState.READY)


def sidecar_cannot_start(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether the sidecar is failing, or has long been waiting for a volume or Secret."""
    if pod.problem is not None and pod.problem.container in ("", names.SIDECAR_CONTAINER):
        return True
    return bool(pod.creating_since) and state.since_ms(pod.creating_since) >= CREATING_MS_MAX


def _survivor(state: ClusterState) -> tuple[PodSeen, SidecarSeen] | None:
    """Return the pod with the highest incarnation, then commit index, then the lowest ordinal.

    A pod that a scale-down will remove is eligible too, since it replicates its log before leaving.
    """
    answering = [
        (pod, sidecar)
        for pod in state.observed.pods
        if (sidecar := state.sidecar(pod)) is not None
        and sidecar.cluster_id == state.cluster_id
        # a removed member would reject the call that forces a quorum
        and sidecar.state is not SidecarState.REMOVED
    ]
    return max(answering, key=_log_rank, default=None)


def _log_rank(answering: tuple[PodSeen, SidecarSeen]) -> tuple[int, int, int]:
    pod, sidecar = answering
    return sidecar.incarnation, sidecar.commit_index, -pod.ordinal


def _continue_forcing(
    state: ClusterState, health: Quorum, record: Mapping[str, Any], *, requested: bool
) -> Quorum:
    """Force the quorum on the recorded survivor only: two survivors would have diverging logs."""
    pod = next((p for p in state.observed.pods if p.name == record["pod"]), None)
    sidecar = state.sidecar(pod) if pod is not None else None
    if pod is None or sidecar is None:
        return _with(health, record)
    if f"{sidecar.member_id:016x}" != record["memberID"]:
        text = f"the survivor {pod.name} lost its disk; choosing another survivor"
        event = Event(EventReason.QUORUM_FORCED, text, warning=True)
        return _with(health, None, (), (event,))
    before = int(record["incarnation"])
    if sidecar.incarnation > before:
        # The quorum was already forced on this member, which is about to become the leader.
        return _with(health, record)
    if not requested:
        return _with(health, None)
    return _with(health, record, (ForceNewQuorum(pod.name, pod.uid, state.cluster_id, before),))


def _after_force(state: ClusterState, request: str | None, record: Mapping[str, Any]) -> Quorum:
    """Keep the record until all members have rejoined with new disks, then clear the request."""
    text = f"{record['pod']} was forced to be the only voter; the others rejoin with new disks"
    forced = Quorum("True", "QuorumForced", text)
    members = [state.member_at(ordinal) for ordinal in range(state.want)]
    if all(member is not None and state.is_alive(member) for member in members):
        event = Event(EventReason.QUORUM_RESTORED, "all members have joined the new quorum")
        return _with(forced, None, _clear_all(request), (event,))
    return _with(forced, record)


def _clear(request: str) -> ClearAnnotation:
    return ClearAnnotation(names.FORCE_NEW_QUORUM_ANNOTATION, request)


def _clear_all(request: str | None) -> tuple[ClearAnnotation, ...]:
    return () if request is None else (_clear(request),)


def _with(
    health: Quorum,
    record: Mapping[str, Any] | None,
    actions: tuple[ForceNewQuorum | ClearAnnotation, ...] = (),
    events: tuple[Event, ...] | None = None,
) -> Quorum:
    """Return a copy of the quorum plan with this `status.forcedQuorum`, actions and Events."""
    reported = health.events if events is None else events
    return replace(health, record=record, actions=actions, events=reported)
