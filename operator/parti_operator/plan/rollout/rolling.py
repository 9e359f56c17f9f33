"""Every pod to the newest revision, the leader last. Pure.

The StatefulSet's strategy is OnDelete: it replaces a pod when that is gone, and only this module
decides which pod goes. (Stepping the controller's `partition` fixes the order to ordinals, waits
for ever behind a broken pod, and deletes a pod without the agreement of its disruption budget.)

A step: the pod's member is drained, leadership transferred, the pod evicted, and then awaited: the
new pod ready, its member alive and caught up. Only then its drain ends and the next step begins.
Voters take it one at a time; pods without a vote may take it together, see `together`. Also these
are evicted one in a look, so that each is judged by what is seen after the one before.
Whoever is outdated once somebody is updated is cordoned, so that a partition goes to a pod that
stays. A newer revision midway changes only who is outdated.

A pod that serves is touched only while all others serve. An outdated pod that is ill never waits
behind those, whoever's turn it was: the new revision may be its cure. If it serves nothing (it
never started, its worker is not attached) it is replaced without a drain as soon as the quorum can
do without it. If it still owns partitions or leads, it is the next to take the steps above, unless
an updated pod is ill, too: then the new revision is no cure.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator import names
from parti_operator.actions import DeletePod, EvictPod, TransferLeader
from parti_operator.names import EventReason
from parti_operator.observed import Intent, MemberSeen, PodSeen, Role
from parti_operator.plan.membership.quorum import sidecar_cannot_start
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.progress import progress, stall_after_ms
from parti_operator.plan.model.values import Event
from parti_operator.plan.rollout.batches import (
    batch_size_max,
    has_no_vote,
    is_drained,
    may_join_batch,
    next_batch,
    recorded_ordinals,
)
from parti_operator.plan.rollout.release import slot_marker

WAITING = "Waiting"
DRAINING = "Draining"
TRANSFERRING = "TransferringLeadership"
RESTARTING = "Restarting"
RESTART_GRACE_MS = 30_000  # the kubelet waits 10 s before a second restart, 20 s before a third
_PROGRESS_KEYS = ("phase", "revision", "pod", "pods", "updated", "remaining")


@dataclass(frozen=True, slots=True)
class Rolling:
    """What the roll wants."""

    wanted: Mapping[int, Intent]
    transfer: TransferLeader | None = None
    replace: EvictPod | DeletePod | None = None
    status: Mapping[str, Any] | None = None
    events: tuple[Event, ...] = ()
    stalled: str = ""
    finished: bool = False  # in this look

    @property
    def active(self) -> bool:
        return self.status is not None


@dataclass(frozen=True, slots=True)
class _Step:
    """Where the roll stands: the pods whose turn it is, and what it waits for."""

    phase: str
    ordinals: tuple[int, ...]  # several only without a vote
    reason: str


def plan_rolling(state: ClusterState, *, scaling_down: bool) -> Rolling:
    """One look at the revisions of the pods."""
    before = state.status.get("roll")
    if not state.exists:
        return Rolling({}, replace=_before_bootstrap(state))
    stateful_set = state.observed.stateful_set
    if state.view is None or stateful_set is None or not stateful_set.update_revision:
        return _held(state, before)
    revision = stateful_set.update_revision
    outdated = [pod for pod in state.desired_pods if pod.revision != revision]
    step = _next_step(state, outdated, scaling_down=scaling_down)
    if step is None:
        return _ended(before)
    return _rolling(state, revision, outdated, step)


def is_outdated(state: ClusterState, pod: PodSeen) -> bool:
    stateful_set = state.observed.stateful_set
    newest = stateful_set.update_revision if stateful_set else ""
    return bool(newest) and pod.revision != newest


def _before_bootstrap(state: ClusterState) -> DeletePod | None:
    """Without a cluster there is nothing to be careful with, unless one may just begin.

    Then a sidecar that does not answer may still need the newer revision. Its disk has to stay.
    """
    record = state.status.get("bootstrap")
    if record is not None and not record.get("claimUID"):
        return None
    for pod in state.desired_pods:
        may_go = record is None or state.sidecar(pod) is None
        if may_go and is_outdated(state, pod) and not pod.deleting:
            return DeletePod(pod.name, pod.uid)
    return None


def _held(state: ClusterState, before: Mapping[str, Any] | None) -> Rolling:
    """Nothing is known: what was drained or cordoned stays so."""
    replace = _replace_broken_sidecar(state)
    if before is None:
        return Rolling({}, replace=replace)
    asked = {m.member_id: m.intent for m in state.members.values() if m.intent is not Intent.NONE}
    return Rolling(asked, status=before, replace=replace)


def _replace_broken_sidecar(state: ClusterState) -> DeletePod | None:
    """A sidecar that cannot run gives nothing up, and may be what the others need for a majority:
    its pod gets the newest revision, on the disk that it has.
    """
    if state.spec.storage.ephemeral:
        return None
    for pod in state.desired_pods:
        broken = sidecar_cannot_start(state, pod)
        if broken and state.sidecar(pod) is None and is_outdated(state, pod) and not pod.deleting:
            return DeletePod(pod.name, pod.uid)
    return None


def _ended(before: Mapping[str, Any] | None) -> Rolling:
    if before is None:
        return Rolling({})
    text = f"all pods have revision {before.get('revision', '')}"
    return Rolling({}, events=(Event(EventReason.ROLL_COMPLETED, text),), finished=True)


# --- whose turn it is


def _next_step(state: ClusterState, outdated: list[PodSeen], *, scaling_down: bool) -> _Step | None:
    """The step to take; None if the roll is over or there is none."""
    current = recorded_ordinals(state.status)
    queue = sorted(outdated, key=lambda pod: _sort_key(state, pod, current))
    awaited = _awaited(state, current, scaling_down=scaling_down)
    joined = awaited is None or all(map(state.has_joined, awaited.ordinals))
    urgent = _step_of_unserving(state, queue) if joined else None
    if urgent is not None or awaited is not None:
        return urgent or awaited
    if not queue:
        return None
    if scaling_down and not _is_app_unhealthy(state, queue[0]):
        return _Step(WAITING, (), "waits for the scale-down")
    return _step_of_serving(state, queue, current)


def _sort_key(
    state: ClusterState, pod: PodSeen, current: tuple[int, ...]
) -> tuple[bool, bool, bool, bool, int]:
    """Orders the turns: who ails, who has begun, then from the highest ordinal, the leader last.

    Of those that ail first who is not ready: while it is not, the budget lets nobody else go.
    """
    member = state.member_at(pod.ordinal)
    leads = member is not None and member.leader
    unhealthy = _is_app_unhealthy(state, pod)
    return not unhealthy, unhealthy and pod.ready, pod.ordinal not in current, leads, -pod.ordinal


def _awaited(state: ClusterState, current: tuple[int, ...], *, scaling_down: bool) -> _Step | None:
    """Pods whose turn it was are being replaced, or are new and not well yet."""
    wanted = [ordinal for ordinal in current if ordinal < state.want]
    rest = [ordinal for ordinal in wanted if _needs_replacing(state, ordinal)]
    away = [o for o in wanted if o not in rest and not _is_healthy(state, o)]
    if not away:
        return None
    followers = () if scaling_down else _rest_of_batch(state, away, rest)
    reason = f"waits for {state.pod_name(away[0])}: {_health_problem(state, away[0])}"
    return _Step(RESTARTING, (*away, *followers), reason)


def _rest_of_batch(state: ClusterState, away: list[int], rest: list[int]) -> tuple[int, ...]:
    """Who still goes with those that are away. Nobody, once anything is not as it should be."""
    pods = [state.pods.get(ordinal) for ordinal in away]
    failing = any(pod is not None and pod.problem for pod in pods)
    if failing or not all(has_no_vote(state, ordinal) for ordinal in away):
        return ()
    others = (ordinal for ordinal in range(state.want) if ordinal not in (*away, *rest))
    if not all(_is_healthy(state, ordinal) for ordinal in others):
        return ()
    fit = [ordinal for ordinal in rest if may_join_batch(state, ordinal)]
    return tuple(fit[: max(0, batch_size_max(state) - len(away))])


def _needs_replacing(state: ClusterState, ordinal: int) -> bool:
    """The pod is there, of an older revision, and nobody has told it to end."""
    pod = state.pods.get(ordinal)
    return pod is not None and not pod.deleting and is_outdated(state, pod)


def _step_of_serving(state: ClusterState, queue: list[PodSeen], current: tuple[int, ...]) -> _Step:
    pod, member = queue[0], state.member_at(queue[0].ordinal)
    begun = pod.ordinal in current
    blocker = _first_unhealthy(state, except_for=pod)
    going: tuple[int, ...] = (pod.ordinal,)
    if not _is_app_unhealthy(state, pod):  # then nobody in the queue does
        # Once a drain has begun nobody joins it: it would never end.
        others = [p for p in queue if not begun or p.ordinal in current]
        going = next_batch(state, others, _updated(state))
    if blocker is not None:
        reason = f"waits for {state.pod_name(blocker)}: {_health_problem(state, blocker)}"
        return _Step(WAITING, going if begun else (), reason)
    if not _quorum_allows(state, member):
        return _Step(WAITING, (), _why_quorum_forbids(state))
    owned = sum(m.partitions_owned for m in _members(state, going))
    if owned and len(state.members) > 1:
        if not _has_receiver(state, besides=going):
            return _Step(WAITING, (), "no other member can take partitions")
        return _Step(DRAINING, going, f"{owned} partitions are to be moved")
    if member is not None and member.leader and _transferee(state, member) is not None:
        return _Step(TRANSFERRING, going, "leadership goes to another member")
    return _Step(RESTARTING, going, f"{pod.name} is to be evicted")


def _members(state: ClusterState, ordinals: tuple[int, ...]) -> list[MemberSeen]:
    found = (state.member_at(ordinal) for ordinal in ordinals)
    return [member for member in found if member is not None]


def _updated(state: ClusterState) -> list[MemberSeen]:
    return [m for m in state.staying if not _is_outdated_member(state, m)]


def _quorum_allows(state: ClusterState, member: MemberSeen | None) -> bool:
    """A cluster of a single vote, if that is what was asked for, is led again after its restart.
    If its disk goes with the pod, however, that is its end.
    """
    if member is None or member.role is Role.LEARNER or state.keeps_quorum_without(member):
        return True
    return _has_single_vote(state) and not state.spec.storage.ephemeral


def _has_single_vote(state: ClusterState) -> bool:
    voters = sum(1 for m in state.members.values() if m.role is Role.VOTER)
    return voters == state.spec.voters_for(state.want) == 1


def _why_quorum_forbids(state: ClusterState) -> str:
    if _has_single_vote(state):
        return (
            "the whole state would go with the pod of the only voter, since storage is ephemeral:"
            " it can be replaced once there are 3 replicas and 3 voters"
        )
    return "the other voters are no majority"


def _has_receiver(state: ClusterState, besides: tuple[int, ...]) -> bool:
    """Whether somebody can take partitions; our own cordons end when that is needed."""
    going = _members(state, besides)
    return any(state.may_receive(m) for m in state.staying if m not in going)


# --- pods that a newer revision may cure


def _step_of_unserving(state: ClusterState, queue: list[PodSeen]) -> _Step | None:
    """Replace an outdated pod that serves nothing, if the quorum can do without it."""
    # Of a node that is silent a pod may be deleted for ever; the quorum does not count on it.
    going = [pod for pod in state.observed.pods if pod.deleting]
    if len(state.desired_pods) < state.want or any(state.sidecar(pod) is not None for pod in going):
        return None
    for pod in queue:
        useless = pod not in going and _serves_nothing(state, pod)
        if useless and _is_dispensable(state, state.member_at(pod.ordinal)):
            return _Step(RESTARTING, (pod.ordinal,), f"{pod.name} serves nothing and is replaced")
    return None


def _serves_nothing(state: ClusterState, pod: PodSeen) -> bool:
    member = state.member_at(pod.ordinal)
    if member is None or not state.is_alive(member):
        return member is None or not member.partitions_owned
    return _is_app_unhealthy(state, pod) and not member.partitions_owned and not member.leader


def _is_app_unhealthy(state: ClusterState, pod: PodSeen) -> bool:
    """Its member lives, but its application does not do what it should."""
    member = state.member_at(pod.ordinal)
    if member is None or not state.is_alive(member):
        return False
    return not pod.ready or (_workers_exist(state) and not member.ready)


def _is_dispensable(state: ClusterState, member: MemberSeen | None) -> bool:
    return member is None or state.keeps_quorum_without(member)


# --- who is well


def _first_unhealthy(state: ClusterState, except_for: PodSeen) -> int | None:
    """Whom a step waits for: not for one that needs a turn itself, or both would wait for ever."""
    others = (ordinal for ordinal in range(state.want) if ordinal != except_for.ordinal)
    blocker = (ordinal for ordinal in others if not _is_healthy(state, ordinal))
    return next((ordinal for ordinal in blocker if not _needs_update_first(state, ordinal)), None)


def _needs_update_first(state: ClusterState, ordinal: int) -> bool:
    """Not while it catches up: without another voter a majority might have to wait for it."""
    pod = state.pods.get(ordinal)
    if pod is None or not is_outdated(state, pod) or pod.deleting:
        return False
    return state.has_joined(ordinal) and _is_app_unhealthy(state, pod)


def _is_healthy(state: ClusterState, ordinal: int) -> bool:
    return not _health_problem(state, ordinal)


def _health_problem(state: ClusterState, ordinal: int) -> str:
    """Why a pod is not well, for people; "" if it is."""
    pod, member = state.pods.get(ordinal), state.member_at(ordinal)
    if pod is None or pod.deleting:
        return "its pod is being replaced"
    if pod.problem:
        return str(pod.problem)
    if member is None:
        return "it has not joined"
    if not state.is_alive(member):
        return "its member does not answer"
    if not member.caught_up:
        return "its member is catching up"
    if not pod.ready:
        return "its pod is not ready"
    if not member.ready and _workers_exist(state):
        return "its worker is not attached"
    return ""


def _workers_exist(state: ClusterState) -> bool:
    """An application that never attaches a worker is not waited for."""
    return any(member.ready for member in state.staying)


# --- the plan of a step


def _rolling(state: ClusterState, revision: str, outdated: list[PodSeen], step: _Step) -> Rolling:
    members = _members(state, step.ordinals)
    status = _status(state, revision, len(outdated), step, members)
    stalled = _stalled(state, status)
    skip = bool(stalled) and state.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION)
    recorded = set(step.ordinals) <= set(recorded_ordinals(state.status))
    transferee = _transferee(state, members[0]) if step.phase == TRANSFERRING and members else None
    return Rolling(
        wanted=_wanted(state, outdated, step, members),
        transfer=TransferLeader(transferee.member_id) if transferee and recorded else None,
        replace=_replacement(state, step, skip=skip),
        status=status,
        events=_events(state, status, step, stalled, skip=skip),
        stalled="" if skip else stalled,
    )


def _replacement(state: ClusterState, step: _Step, *, skip: bool) -> EvictPod | DeletePod | None:
    """The next pod to go, if its turn is recorded; `skip`: though it owns partitions."""
    forced = skip and step.phase == DRAINING
    if step.phase != RESTARTING and not forced:
        return None
    current = recorded_ordinals(state.status)
    for ordinal in step.ordinals:
        ready = forced or len(step.ordinals) == 1 or is_drained(state, ordinal)
        if ready and ordinal in current and _needs_replacing(state, ordinal):
            pod = state.pods[ordinal]
            if not forced and _may_be_restarting(state, pod):
                continue
            if state.spec.max_unavailable == 0:
                return DeletePod(pod.name, pod.uid)  # such a budget refuses every eviction
            return EvictPod(pod.name, pod.uid)
    return None


def _may_be_restarting(state: ClusterState, pod: PodSeen) -> bool:
    """Whether its application may hold messages for a sidecar that is back in a moment.

    The kubelet restarts nothing in a pod that ends, so an eviction now would lose them.
    """
    if not pod.application_runs or (state.sidecar(pod) and _is_healthy(state, pod.ordinal)):
        return False
    moments = (pod.unready_since, state.status["roll"].get("lastProgress"))
    return all(state.since_ms(moment) < RESTART_GRACE_MS for moment in moments if moment)


def _wanted(
    state: ClusterState, outdated: list[PodSeen], step: _Step, members: list[MemberSeen]
) -> dict[int, Intent]:
    """Drain those whose turn it is; cordon the outdated while an updated one can receive."""
    wanted: dict[int, Intent] = {}
    if step.phase != WAITING or step.ordinals:
        old = [state.member_at(pod.ordinal) for pod in outdated]
        old_ids = {m.member_id for m in old if m is not None}
        going = {m.member_id for m in members}
        fresh = [m for m in state.staying if m.member_id not in old_ids | going]
        if any(map(state.may_receive, fresh)):
            wanted = dict.fromkeys(old_ids, Intent.CORDON)
        wanted |= dict.fromkeys(going, Intent.DRAIN)
    return wanted


def _transferee(state: ClusterState, member: MemberSeen) -> MemberSeen | None:
    """An updated member if there is one, so that leadership moves once."""
    others = [m for m in state.staying if m.member_id != member.member_id]
    fresh = [m for m in others if not _is_outdated_member(state, m)]
    return state.transferee(fresh) or state.transferee(others)


def _is_outdated_member(state: ClusterState, member: MemberSeen) -> bool:
    pod = state.pods.get(state.ordinal(member))
    return pod is None or is_outdated(state, pod)


def _status(
    state: ClusterState, revision: str, outdated: int, step: _Step, members: list[MemberSeen]
) -> dict[str, Any]:
    status: dict[str, Any] = {
        "phase": step.phase,
        "revision": revision,
        "updated": len(state.desired_pods) - outdated,
        "total": state.want,
        "remaining": sum(member.partitions_owned for member in members),
        "reason": step.reason,
    }
    if step.ordinals:
        status["pod"] = state.pod_name(step.ordinals[0])
    if len(step.ordinals) > 1:
        status["pods"] = [state.pod_name(ordinal) for ordinal in step.ordinals]
    moments = progress(state.status.get("roll"), status, _PROGRESS_KEYS, state.now_ms)
    return {**status, "since": moments.since, "lastProgress": moments.last_progress}


def _stalled(state: ClusterState, status: Mapping[str, Any]) -> str:
    times = state.spec.timeouts
    moving = status["phase"] in (DRAINING, TRANSFERRING)
    limit_ms = stall_after_ms(times.handover_ms) if moving else times.failure_ms
    if state.since_ms(status["lastProgress"]) < limit_ms:
        return ""
    text = f"no progress since {status['lastProgress']}: {status['reason']}"
    behind = state.observed.slot.behind if slot_marker(state) else 0
    return f"{text}; {behind} clusters wait for their turn behind this one" if behind else text


def _events(
    state: ClusterState, status: Mapping[str, Any], step: _Step, stalled: str, *, skip: bool
) -> tuple[Event, ...]:
    before = state.status.get("roll")
    if not before:
        text = f"{status['total'] - status['updated']} pods go to revision {status['revision']}"
        return (Event(EventReason.ROLL_STARTED, text),)
    events = []
    former = [state.pods.get(o) for o in recorded_ordinals(state.status) if o not in step.ordinals]
    done = [pod.name for pod in former if pod is not None and not is_outdated(state, pod)]
    if done:
        text = f"{', '.join(done)} {'have' if len(done) > 1 else 'has'} the newest revision"
        events.append(Event(EventReason.POD_REPLACED, text))
    if skip:
        events.append(Event(EventReason.DRAIN_CHECK_SKIPPED, stalled, warning=True))
    elif stalled:
        events.append(Event(EventReason.ROLL_WAITING, stalled, warning=True))
    return tuple(events)
