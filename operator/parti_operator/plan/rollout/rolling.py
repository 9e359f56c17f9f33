"""Plan the rolling update of all pods to the newest revision, the leader last. Pure.

This module decides which pod is replaced. (The StatefulSet controller's own rolling update follows
the ordinals, waits forever behind a broken pod, and ignores the disruption budget.)

Each step drains the pod's member, transfers leadership, evicts the pod, and waits until the new pod
is ready and its member has caught up. Only then is the drain lifted and the next step started.
Voters are replaced one at a time, learners possibly in batches (see `batches`). Even a batch is
evicted one pod per pass, so each eviction is based on a fresh observation. Once a pod is updated,
all outdated ones are cordoned, so partitions move to pods that stay. A newer revision during the
roll only changes which pods are outdated.

A serving pod is replaced only while all others are healthy. An unhealthy outdated pod goes first,
because the new revision may fix it. If it serves nothing (it never started, or has no worker), it
is replaced without a drain as soon as the quorum allows. If it owns partitions or leads, it takes
the steps above next. Either way it waits until all updated pods are available, so a bad revision
gets no second pod. A failing one stops the roll (see `stopping`), and all drains are lifted.

A new pod gets its first partitions only when its drain is lifted. So the next pod is evicted only
after the updated workers have accepted what they were given. If one refuses, the drain is lifted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parti_operator import names
from parti_operator.actions import DeletePod, EvictPod, TransferLeader
from parti_operator.names import EventReason
from parti_operator.observed import Intent, MemberSeen, PodSeen, Role
from parti_operator.plan.membership.quorum import is_leaderless_for_long, sidecar_cannot_start
from parti_operator.plan.membership.restoring import has_other_backup
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import (
    failure,
    health_problem,
    is_healthy,
    is_outdated,
    why_unavailable,
    workers_exist,
)
from parti_operator.plan.model.progress import progress
from parti_operator.plan.model.values import Event
from parti_operator.plan.model.worker_problems import worker_problem
from parti_operator.plan.rollout.batches import (
    batch_size_max,
    has_no_vote,
    is_drained,
    may_join_batch,
    next_batch,
    recorded_ordinals,
)
from parti_operator.plan.rollout.fallback import creates_newest, fallback_of, falls_back
from parti_operator.plan.rollout.release import slot_marker
from parti_operator.plan.rollout.stopping import (
    Stop,
    is_unproven,
    plan_stop,
    recorded_stop,
    stop_text,
)

WAITING = "Waiting"
DRAINING = "Draining"
TRANSFERRING = "TransferringLeadership"
RESTARTING = "Restarting"
# Time allowed for a container to restart; the kubelet waits 10 s before a second restart and 20 s
# before a third.
RESTART_GRACE_MS = 30_000
_PROGRESS_KEYS = ("phase", "revision", "pod", "pods", "updated", "remaining")


@dataclass(frozen=True, slots=True)
class Rolling:
    """The intents, actions and status for the current step of a rolling update."""

    wanted: Mapping[int, Intent]
    transfer: TransferLeader | None = None
    replace: EvictPod | DeletePod | None = None
    status: Mapping[str, Any] | None = None
    events: tuple[Event, ...] = ()
    stalled: str = ""
    finished: bool = False  # the roll completed in this pass
    falls_back: bool = False  # created pods are to get the revision that last served

    @property
    def active(self) -> bool:
        return self.status is not None


@dataclass(frozen=True, slots=True)
class _Step:
    """The roll's current phase, the pods that it is replacing, and what it waits for."""

    phase: str
    ordinals: tuple[int, ...]  # more than one only for a batch of learners
    reason: str
    stop: Stop | None = None


def plan_rolling(state: ClusterState, *, scaling_down: bool) -> Rolling:
    """Return the next step of the rolling update; an empty one if all pods are up to date."""
    before = state.status.get("roll")
    if not state.exists:
        return Rolling({}, replace=_before_bootstrap(state))
    stateful_set = state.observed.stateful_set
    if state.view is None or stateful_set is None or not stateful_set.update_revision:
        return _held(state, before)
    revision = stateful_set.update_revision
    outdated = [pod for pod in state.desired_pods if pod.revision != revision]
    if (stop := plan_stop(state)) is not None:
        return _rolling(state, revision, outdated, _stopped(state, revision, stop))
    step = _next_step(state, outdated, scaling_down=scaling_down)
    if step is None:
        return _ended(state, before)
    return _rolling(state, revision, outdated, step)


def _before_bootstrap(state: ClusterState) -> DeletePod | None:
    """Return the deletion of an outdated pod of a cluster that is not bootstrapped yet.

    Once a bootstrap is recorded, only a pod that is silent or has another backup is deleted, and
    only if its disk survives that.
    """
    record = state.status.get("bootstrap")
    if record is not None and not record.get("claimUID"):
        return None
    if any(sidecar.cluster_id for sidecar in state.observed.sidecars.values()):
        return None  # adopted pods may be serving; the next pass knows their cluster
    for pod in state.desired_pods:
        may_go = record is None or state.sidecar(pod) is None or has_other_backup(state, pod)
        if may_go and is_outdated(state, pod) and not pod.deleting and creates_newest(state):
            return DeletePod(pod.name, pod.uid)
    return None


def _held(state: ClusterState, before: Mapping[str, Any] | None) -> Rolling:
    """Keep the roll's status and intents while the leader or the newest revision is unknown.

    No pod is ready without a leader, so no revision is judged then. Unless it has failed before,
    it may be the repair, and a longer outage lets created pods have it.
    """
    seen, stopped = state.observed.stateful_set, recorded_stop(state) is not None
    repair = None if stopped else _replace_broken_sidecar(state)
    is_outage = is_leaderless_for_long(state) or not state.observed.sidecars
    needs_newest = repair is not None or is_outage or (seen is not None and not seen.falls_back)
    asked = {m.member_id: m.intent for m in state.members.values() if m.intent is not Intent.NONE}
    return Rolling(
        asked if before else {},
        status=before,
        replace=repair if creates_newest(state) else None,
        stalled=str(before.get("reason", "")) if before and "stopped" in before else "",
        falls_back=falls_back(state, needs_newest=needs_newest and not stopped),
    )


def _replace_broken_sidecar(state: ClusterState) -> DeletePod | None:
    """Return the deletion of an outdated pod that cannot start or is a copy, keeping its disk.

    Such a pod serves nothing, and the others may need it for a majority.
    """
    if state.spec.storage.ephemeral:
        return None
    for pod in state.desired_pods:
        broken = sidecar_cannot_start(state, pod) and state.sidecar(pod) is None
        if (broken or state.is_copy) and is_outdated(state, pod) and not pod.deleting:
            return DeletePod(pod.name, pod.uid)
    return None


def _ended(state: ClusterState, before: Mapping[str, Any] | None) -> Rolling:
    keeps = falls_back(state, needs_newest=True)
    if before is None:
        return Rolling({}, falls_back=keeps)
    text = f"all pods have revision {before.get('revision', '')}"
    events = (Event(EventReason.ROLL_COMPLETED, text),)
    return Rolling({}, events=events, finished=True, falls_back=keeps)


def _stopped(state: ClusterState, revision: str, stop: Stop) -> _Step:
    """Return the step of a stopped roll: only new pods that have never served stay drained."""
    pods = (state.pods.get(o) for o in recorded_ordinals(state.status) if o < state.want)
    new = (pod.ordinal for pod in pods if pod is not None and not is_outdated(state, pod))
    unhealthy = tuple(ordinal for ordinal in new if not is_healthy(state, ordinal))
    return _Step(WAITING, unhealthy, stop_text(state, revision, stop), stop)


# --- choosing the next pod


def _next_step(state: ClusterState, outdated: list[PodSeen], *, scaling_down: bool) -> _Step | None:
    """Return the roll's next step, or None if no pod is outdated or being replaced."""
    current = recorded_ordinals(state.status)
    queue = sorted(outdated, key=lambda pod: _sort_key(state, pod, current))
    awaited = _awaited(state, current, scaling_down=scaling_down)
    joined = awaited is None or all(map(state.has_joined, awaited.ordinals))
    urgent = _step_of_unserving(state, queue) if joined and not is_unproven(state) else None
    if urgent is not None or awaited is not None:
        return urgent or awaited
    if not queue:
        return _until_available(state)
    if scaling_down and (is_unproven(state) or not _is_app_unhealthy(state, queue[0])):
        return _Step(WAITING, (), "waits for the scale-down")
    return _step_of_serving(state, _receiver_first(state, queue), current)


def _receiver_first(state: ClusterState, queue: list[PodSeen]) -> list[PodSeen]:
    """Return the queue, led by an unhealthy pod that owns nothing if no other can take partitions.

    Once that pod is repaired, it can take those of the others.
    """
    if _has_receiver(state, besides=(queue[0].ordinal,)):
        return queue
    unhealthy = (pod for pod in queue if _is_app_unhealthy(state, pod))
    idle = [pod for pod in unhealthy if not _members(state, (pod.ordinal,))[0].partitions_owned]
    return [*idle[:1], *(pod for pod in queue if pod not in idle[:1])]


def _until_available(state: ClusterState) -> _Step | None:
    """Return a step that keeps a roll from ending while its last pods wait for minReadySeconds."""
    for ordinal in range(state.want) if "roll" in state.status else ():
        if is_healthy(state, ordinal) and (why := why_unavailable(state, ordinal)):
            return _Step(WAITING, (), f"waits for {state.pod_name(ordinal)}: {why}")
    return None


def _sort_key(state: ClusterState, pod: PodSeen, current: tuple[int, ...]) -> tuple[int, ...]:
    """Sort key: unhealthy pods, pods in progress, then descending ordinal, leader last.

    Among unhealthy pods, those of an abandoned revision come first, so that several bad revisions
    in a row cost the same pod. Unready ones follow, because they use up the disruption budget.
    """
    member = state.member_at(pod.ordinal)
    leads = member is not None and member.leader
    unhealthy = _is_app_unhealthy(state, pod)
    abandoned = _is_abandoned(state, pod) and not is_healthy(state, pod.ordinal)
    health = (not abandoned, not unhealthy, unhealthy and pod.ready)
    return *health, pod.ordinal not in current, leads, -pod.ordinal


def _is_abandoned(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether an outdated pod has a revision whose roll was never completed."""
    seen = state.observed.stateful_set
    return seen is not None and seen.current_revision not in ("", pod.revision)


def _awaited(state: ClusterState, current: tuple[int, ...], *, scaling_down: bool) -> _Step | None:
    """Return a waiting step if pods in progress are terminating or not yet healthy, else None."""
    wanted = [ordinal for ordinal in current if ordinal < state.want]
    rest = [ordinal for ordinal in wanted if _needs_replacing(state, ordinal)]
    away = [o for o in wanted if o not in rest and not is_healthy(state, o)]
    if not away:
        return None
    followers = () if scaling_down else _rest_of_batch(state, away, rest)
    reason = f"waits for {state.pod_name(away[0])}: {health_problem(state, away[0])}"
    return _Step(RESTARTING, (*away, *followers), reason)


def _rest_of_batch(state: ClusterState, away: list[int], rest: list[int]) -> tuple[int, ...]:
    """Return the batch's remaining pods to evict while `away` restart; () after any problem."""
    pods = [state.pods.get(ordinal) for ordinal in away]
    has_problem = any(pod is not None and pod.problem for pod in pods)
    if has_problem or not all(has_no_vote(state, ordinal) for ordinal in away):
        return ()
    others = (ordinal for ordinal in range(state.want) if ordinal not in (*away, *rest))
    if any(why_unavailable(state, ordinal) for ordinal in others):
        return ()
    fit = [ordinal for ordinal in rest if may_join_batch(state, ordinal)]
    return tuple(fit[: max(0, batch_size_max(state) - len(away))])


def _needs_replacing(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod exists, is outdated and is not already terminating."""
    pod = state.pods.get(ordinal)
    return pod is not None and not pod.deleting and is_outdated(state, pod)


def _step_of_serving(state: ClusterState, queue: list[PodSeen], current: tuple[int, ...]) -> _Step:
    pod, member = queue[0], state.member_at(queue[0].ordinal)
    begun = pod.ordinal in current
    blocker = _first_unavailable(state, except_for=pod)
    going: tuple[int, ...] = (pod.ordinal,)
    # Unhealthy pods sort first, so if this pod is healthy, all pods in the queue are.
    if not _is_app_unhealthy(state, pod):
        # A batch that is draining takes no more pods, or its drain might never finish.
        others = [p for p in queue if not begun or p.ordinal in current]
        going = next_batch(state, others, _updated(state))
    if blocker is not None:
        reason = f"waits for {state.pod_name(blocker)}: {why_unavailable(state, blocker)}"
        keeps_draining = begun and _may_be_brief(state, blocker)
        return _Step(WAITING, going if keeps_draining else (), reason)
    if not _quorum_allows(state, member):
        return _Step(WAITING, (), _why_quorum_forbids(state))
    owned = sum(m.partitions_owned for m in _members(state, going))
    if owned and len(state.members) > 1:
        if not _has_receiver(state, besides=going):
            return _Step(WAITING, (), "no other member can take partitions")
        return _Step(DRAINING, going, f"{owned} partitions are to be moved")
    if starting := _still_starting(state):
        return _Step(DRAINING, going, f"waits for {starting} to accept its partitions")
    if member is not None and member.leader and _transferee(state, member) is not None:
        return _Step(TRANSFERRING, going, "leadership goes to another member")
    return _Step(RESTARTING, going, f"{pod.name} is to be evicted")


def _may_be_brief(state: ClusterState, blocker: int) -> bool:
    """Return whether the wait for this pod may end so soon that a drain is not worth lifting."""
    roll = state.status["roll"]
    waited_ms = state.since_ms(roll.get("lastProgress")) if roll.get("phase") == WAITING else 0
    if waited_ms >= RESTART_GRACE_MS or is_healthy(state, blocker):
        return False
    return not failure(state, blocker, starting=False, overdue=False)


def _still_starting(state: ClusterState) -> str:
    """Return the name of an updated pod whose worker may yet refuse a partition, or ""."""
    sidecars = ((m.name, state.observed.sidecars.get(m.name)) for m in _updated(state))
    return next((name for name, each in sidecars if each and each.partitions_starting), "")


def _members(state: ClusterState, ordinals: tuple[int, ...]) -> list[MemberSeen]:
    found = (state.member_at(ordinal) for ordinal in ordinals)
    return [member for member in found if member is not None]


def _updated(state: ClusterState) -> list[MemberSeen]:
    return [m for m in state.staying if not _is_outdated_member(state, m)]


def _quorum_allows(state: ClusterState, member: MemberSeen | None) -> bool:
    """Return whether the member can restart without losing the quorum.

    A cluster configured with a single voter may restart it, unless its storage is ephemeral.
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
            "storage is ephemeral, so replacing the only voter would lose the whole state:"
            " it can be replaced once there are 3 replicas and 3 voters"
        )
    return "the other voters are not a majority"


def _has_receiver(state: ClusterState, besides: tuple[int, ...]) -> bool:
    """Return whether a member outside `besides` can take partitions, ignoring our own cordons."""
    going = _members(state, besides)
    return any(state.may_receive(m) for m in state.staying if m not in going)


# --- unhealthy pods, which a newer revision may fix


def _step_of_unserving(state: ClusterState, queue: list[PodSeen]) -> _Step | None:
    """Return a step that replaces an outdated pod that serves nothing, if the quorum allows."""
    # A pod on an unreachable node may terminate forever, so wait only for those that answer.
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
    """Return whether the pod's member is alive, but the pod is unready or cannot serve."""
    member = state.member_at(pod.ordinal)
    if member is None or not state.is_alive(member):
        return False
    lacks_worker = workers_exist(state) and not member.ready
    return not pod.ready or lacks_worker or bool(worker_problem(state, pod.ordinal))


def _is_dispensable(state: ClusterState, member: MemberSeen | None) -> bool:
    return member is None or state.keeps_quorum_without(member)


# --- pod health


def _first_unavailable(state: ClusterState, except_for: PodSeen) -> int | None:
    """Return the first other unavailable ordinal, which the step must wait for, or None.

    Pods that need the update to recover are skipped, or they would wait for each other forever.
    """
    others = (ordinal for ordinal in range(state.want) if ordinal != except_for.ordinal)
    blocker = (ordinal for ordinal in others if why_unavailable(state, ordinal))
    return next((ordinal for ordinal in blocker if not _needs_update_first(state, ordinal)), None)


def _needs_update_first(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod is outdated and has joined, but its application is unhealthy.

    A member that is still catching up does not count, since a majority might have to wait for it.
    """
    pod = state.pods.get(ordinal)
    if pod is None or not is_outdated(state, pod) or pod.deleting:
        return False
    return state.has_joined(ordinal) and _is_app_unhealthy(state, pod)


# --- actions and status of a step


def _rolling(state: ClusterState, revision: str, outdated: list[PodSeen], step: _Step) -> Rolling:
    members = _members(state, step.ordinals)
    status = _status(state, revision, len(outdated), step, members)
    stalled = _stalled(state, status)
    skip = (
        bool(stalled)
        and step.stop is None
        and state.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION)
    )
    recorded = set(step.ordinals) <= set(recorded_ordinals(state.status))
    transferee = _transferee(state, members[0]) if step.phase == TRANSFERRING and members else None
    return Rolling(
        wanted=_wanted(state, outdated, step, members),
        transfer=TransferLeader(transferee.member_id) if transferee and recorded else None,
        replace=_replacement(state, step, skip=skip),
        status=status,
        events=_events(state, status, step, stalled, skip=skip),
        stalled="" if skip else stalled,
        falls_back=falls_back(state, needs_newest=_creates_pod(state, step)),
    )


def _creates_pod(state: ClusterState, step: _Step) -> bool:
    """Return whether a pod is yet to be created with the newest revision.

    That is the successor of a pod that the step replaces, or a pod that Kubernetes refuses, for
    which the roll would wait forever. It gets the fallback instead while an updated pod may fail.
    """
    if step.stop is not None or is_unproven(state, besides=step.ordinals):
        return False
    if step.phase == WAITING:
        return bool(state.observed.refused_pods)
    pods = (state.pods.get(ordinal) for ordinal in step.ordinals)
    return any(pod is None or is_outdated(state, pod) for pod in pods)


def _replacement(state: ClusterState, step: _Step, *, skip: bool) -> EvictPod | DeletePod | None:
    """Return the eviction of the next pod recorded in the status; `skip` ignores its drain."""
    forced = skip and step.phase == DRAINING
    if (step.phase != RESTARTING and not forced) or not creates_newest(state):
        return None
    current = recorded_ordinals(state.status)
    for ordinal in step.ordinals:
        ready = forced or len(step.ordinals) == 1 or is_drained(state, ordinal)
        if ready and ordinal in current and _needs_replacing(state, ordinal):
            pod = state.pods[ordinal]
            if not forced and _may_be_restarting(state, pod):
                continue
            if state.spec.max_unavailable == 0 or not pod.ready:
                # A budget of 0 rejects every eviction, and a used-up one that of an unready pod.
                # The step has checked the quorum, which the budget would protect.
                return DeletePod(pod.name, pod.uid)
            return EvictPod(pod.name, pod.uid)
    return None


def _may_be_restarting(state: ClusterState, pod: PodSeen) -> bool:
    """Return whether to delay the eviction because the sidecar may just be restarting.

    The application may hold messages for it. The kubelet restarts no container in a terminating
    pod, so an eviction now would lose them.
    """
    if not pod.application_runs or (state.sidecar(pod) and is_healthy(state, pod.ordinal)):
        return False
    moments = (pod.unready_since, state.status["roll"].get("lastProgress"))
    return all(state.since_ms(moment) < RESTART_GRACE_MS for moment in moments if moment)


def _wanted(
    state: ClusterState, outdated: list[PodSeen], step: _Step, members: list[MemberSeen]
) -> dict[int, Intent]:
    """Return which members to drain (those being replaced) and which to cordon (the other outdated
    ones, if an updated member can take partitions).
    """
    wanted: dict[int, Intent] = {}
    if step.stop is not None:
        return dict.fromkeys((member.member_id for member in members), Intent.DRAIN)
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
    """Return the voter to take over leadership, preferring updated ones so that it moves once."""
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
    if step.stop is not None:
        status["stopped"] = step.stop
    if fallback := fallback_of(state):
        status["fallback"] = fallback
    moments = progress(state.status.get("roll"), status, _PROGRESS_KEYS, state.now_ms)
    return {**status, "since": moments.since, "lastProgress": moments.last_progress}


def _stalled(state: ClusterState, status: Mapping[str, Any]) -> str:
    moving = status["phase"] in (DRAINING, TRANSFERRING)
    limit_ms = state.spec.derived.stall_after_ms if moving else state.spec.timeouts.failure_ms
    if status["phase"] == WAITING:
        limit_ms += state.spec.min_ready_ms
    if "stopped" in status:
        text = str(status["reason"])
    elif state.since_ms(status["lastProgress"]) >= limit_ms:
        text = f"no progress since {status['lastProgress']}: {status['reason']}"
    else:
        return ""
    behind = state.observed.slot.behind if slot_marker(state) else 0
    return f"{text}; {behind} clusters wait for a rollout slot behind this one" if behind else text


def _events(
    state: ClusterState, status: Mapping[str, Any], step: _Step, stalled: str, *, skip: bool
) -> tuple[Event, ...]:
    before = state.status.get("roll")
    if not before:
        text = f"{status['total'] - status['updated']} pods move to revision {status['revision']}"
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
