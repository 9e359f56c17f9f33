"""Choose the next step of a rolling update, which replaces the leader last. Pure.

This module decides which pod is replaced. (The StatefulSet controller's own rolling update follows
the ordinals, waits forever behind a broken pod, and ignores the disruption budget.)

Each step drains the pod's member, transfers leadership, evicts the pod, and waits until the new pod
is ready and its member has caught up. Only then is the drain lifted and the next step started.
Voters are replaced one at a time, learners possibly in batches (see `batches`). Even a batch is
evicted one pod per pass, so each eviction is based on a fresh observation. Once a pod is updated,
the outdated ones are cordoned, so partitions move to pods that stay. A newer revision during the
roll only changes which pods are outdated.

A serving pod is replaced only while all others are healthy, or are excused (see `room`). An
unhealthy outdated pod goes first, because the new revision may fix it. If it serves nothing (it
never started, or has no worker), it is replaced without a drain as soon as the quorum allows. If it
owns partitions or leads, it takes the steps above next. Either way it waits until all updated pods
are available, so a bad revision gets no second pod. A failing one stops the roll (see `stopping`),
and all drains are lifted.

A new pod gets its first partitions only when its drain is lifted. So the next pod is evicted only
after the updated workers have accepted what they were given. If one refuses, the drain is lifted.
"""

from __future__ import annotations

from dataclasses import dataclass

from parti_operator.observed import MemberSeen, PodSeen, Role
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import (
    failure,
    health_problem,
    is_healthy,
    is_outdated,
    why_unavailable,
    workers_exist,
)
from parti_operator.plan.model.worker_problems import worker_problem
from parti_operator.plan.rollout.batches import (
    batch_size_max,
    has_no_vote,
    is_untested,
    may_join_batch,
    may_spread,
    next_batch,
    recorded_ordinals,
)
from parti_operator.plan.rollout.room import excused
from parti_operator.plan.rollout.stopping import (
    Stop,
    is_unproven,
    stop_text,
)

WAITING = "Waiting"
DRAINING = "Draining"
TRANSFERRING = "TransferringLeadership"
RESTARTING = "Restarting"
# Time allowed for a container to restart; the kubelet waits 10 s before a second restart and 20 s
# before a third.
RESTART_GRACE_MS = 30_000


@dataclass(frozen=True, slots=True)
class Step:
    """The roll's current phase, the pods that it is replacing, and what it waits for."""

    phase: str
    ordinals: tuple[int, ...]  # more than one only for a batch of learners
    reason: str
    stop: Stop | None = None


def stopped_step(state: ClusterState, revision: str, stop: Stop) -> Step:
    """Return the step of a stopped roll: only new pods that have never served stay drained."""
    pods = (state.pods.get(o) for o in recorded_ordinals(state.status) if o < state.want)
    new = (pod.ordinal for pod in pods if pod is not None and not is_outdated(state, pod))
    unhealthy = tuple(ordinal for ordinal in new if not is_healthy(state, ordinal))
    return Step(WAITING, unhealthy, stop_text(state, revision, stop), stop)


# --- choosing the next pod


def next_step(state: ClusterState, outdated: list[PodSeen], *, scaling_down: bool) -> Step | None:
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
        return Step(WAITING, (), "waits for the scale-down")
    return _step_of_serving(state, _receiver_first(state, queue), current)


def _receiver_first(state: ClusterState, queue: list[PodSeen]) -> list[PodSeen]:
    """Return the queue, led by an unhealthy pod that owns nothing if no other can take partitions.

    Once that pod is repaired, it can take those of the others.
    """
    if _has_receiver(state, besides=(queue[0].ordinal,)):
        return queue
    unhealthy = (pod for pod in queue if _is_app_unhealthy(state, pod))
    idle = [pod for pod in unhealthy if not members_at(state, (pod.ordinal,))[0].partitions_owned]
    return [*idle[:1], *(pod for pod in queue if pod not in idle[:1])]


def _until_available(state: ClusterState) -> Step | None:
    """Return a step that keeps a roll from ending while its last pods wait for minReadySeconds.

    A postponed scale-up also waits for the new fallback, or its pods would get the old revision.
    """
    for ordinal in range(state.want) if "roll" in state.status else ():
        if is_healthy(state, ordinal) and (why := why_unavailable(state, ordinal)):
            return Step(WAITING, (), f"waits for {state.pod_name(ordinal)}: {why}")
    seen = state.observed.stateful_set
    is_behind = seen is not None and seen.current_revision != seen.update_revision
    if is_behind and state.want < state.requested and all(map(state.is_ready, range(state.want))):
        return Step(WAITING, (), "waits for the StatefulSet controller")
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


def _awaited(state: ClusterState, current: tuple[int, ...], *, scaling_down: bool) -> Step | None:
    """Return a waiting step if pods in progress are terminating or not yet healthy, else None."""
    wanted = [ordinal for ordinal in current if ordinal < state.want]
    rest = [ordinal for ordinal in wanted if needs_replacing(state, ordinal)]
    skipped = {*rest, *excused(state)}
    away = [o for o in wanted if o not in skipped and not is_healthy(state, o)]
    if not away:
        return None
    followers = () if scaling_down else _rest_of_batch(state, away, rest)
    reason = f"waits for {state.pod_name(away[0])}: {health_problem(state, away[0])}"
    return Step(RESTARTING, (*away, *followers), reason)


def _rest_of_batch(state: ClusterState, away: list[int], rest: list[int]) -> tuple[int, ...]:
    """Return the batch's remaining pods to evict while `away` restart; () after any problem."""
    pods = [state.pods.get(ordinal) for ordinal in away]
    has_problem = any(pod is not None and pod.problem for pod in pods)
    if has_problem or not may_spread(state) or not all(has_no_vote(state, o) for o in away):
        return ()
    others = (ordinal for ordinal in range(state.want) if ordinal not in (*away, *rest))
    if any(why_unavailable(state, ordinal) for ordinal in others):
        return ()
    fit = [ordinal for ordinal in rest if may_join_batch(state, ordinal)]
    return tuple(fit[: max(0, batch_size_max(state) - len(away))])


def needs_replacing(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod exists, is outdated and is not already terminating."""
    pod = state.pods.get(ordinal)
    return pod is not None and not pod.deleting and is_outdated(state, pod)


def _step_of_serving(state: ClusterState, queue: list[PodSeen], current: tuple[int, ...]) -> Step:
    pod, member = queue[0], state.member_at(queue[0].ordinal)
    begun = pod.ordinal in current
    blocker = _first_unavailable(state, except_for=pod)
    going: tuple[int, ...] = (pod.ordinal,)
    # Unhealthy pods sort first, so if this pod is healthy, all pods in the queue are.
    if not _is_app_unhealthy(state, pod) and not excused(state):
        # A batch that is draining takes no more pods, or its drain might never finish.
        others = [p for p in queue if not begun or p.ordinal in current]
        going = next_batch(state, others, _updated(state))
    if blocker is not None:
        reason = f"waits for {state.pod_name(blocker)}: {why_unavailable(state, blocker)}"
        keeps_draining = begun and _may_be_brief(state, blocker)
        return Step(WAITING, going if keeps_draining else (), reason)
    if not _quorum_allows(state, member):
        return Step(WAITING, (), _why_quorum_forbids(state))
    owned = sum(m.partitions_owned for m in members_at(state, going))
    if owned and len(state.members) > 1:
        if not _has_receiver(state, besides=going):
            return Step(WAITING, (), "no other member can take partitions")
        return Step(DRAINING, going, f"{owned} partitions are to be moved")
    if starting := _still_starting(state):
        return Step(DRAINING, going, f"waits for {starting} to accept its partitions")
    if member is not None and member.leader and transferee_of(state, member) is not None:
        return Step(TRANSFERRING, going, "leadership goes to another member")
    if is_untested(state, _updated(state)):
        going = going[:1]
    return Step(RESTARTING, going, f"{pod.name} is to be evicted")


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


def members_at(state: ClusterState, ordinals: tuple[int, ...]) -> list[MemberSeen]:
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
    going = members_at(state, besides)
    return any(state.may_receive(m) for m in state.staying if m not in going)


# --- unhealthy pods, which a newer revision may fix


def _step_of_unserving(state: ClusterState, queue: list[PodSeen]) -> Step | None:
    """Return a step that replaces an outdated pod that serves nothing, if the quorum allows."""
    # A pod on an unreachable node may terminate forever, so wait only for those that answer.
    going = [pod for pod in state.observed.pods if pod.deleting]
    missing = set(range(state.want)) - state.pods.keys() - excused(state)
    if missing or any(state.sidecar(pod) is not None for pod in going):
        return None
    for pod in queue:
        useless = pod not in going and _serves_nothing(state, pod)
        if useless and _is_dispensable(state, state.member_at(pod.ordinal)):
            return Step(RESTARTING, (pod.ordinal,), f"{pod.name} serves nothing and is replaced")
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
    skipped = {except_for.ordinal, *excused(state)}
    others = (ordinal for ordinal in range(state.want) if ordinal not in skipped)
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


# --- leadership


def transferee_of(state: ClusterState, member: MemberSeen) -> MemberSeen | None:
    """Return the voter to take over leadership, preferring updated ones so that it moves once."""
    others = [m for m in state.staying if m.member_id != member.member_id]
    fresh = [m for m in others if not _is_outdated_member(state, m)]
    return state.transferee(fresh) or state.transferee(others)


def _is_outdated_member(state: ClusterState, member: MemberSeen) -> bool:
    pod = state.pods.get(state.ordinal(member))
    return pod is None or is_outdated(state, pod)
