"""Decide whether another pod may get the newest revision. Pure.

Once a cluster is bootstrapped, every way by which a pod can get it asks `first_wait`, so a new rule
is one row of `WAITS` and its predicate. Only a user's `skip-drain-check` overrides the answer, for
pods that the user deletes. A predicate gets the ordinals of the pods in question, and returns a
message or "".
"""

from collections.abc import Callable
from enum import Flag, auto
from typing import NamedTuple

from parti_operator.observed import Role
from parti_operator.plan.model import pod_health as health
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.roll_record import ERRORS, WAITING
from parti_operator.plan.rollout.error_hold import held_by_errors, unreported_errors
from parti_operator.plan.rollout.release import is_template_pending
from parti_operator.plan.rollout.room import excused
from parti_operator.plan.rollout.stopping import is_on_trial, updated_pods

# The time for a container to restart: the kubelet waits 10 s the second time, and 20 s the third.
RESTART_GRACE_MS = 30_000
Ordinals = tuple[int, ...]


class Pods(Flag):
    """The pods that are to get the revision."""

    HEALTHY = auto()
    UNHEALTHY = auto()
    UNSERVING = auto()  # unhealthy, and replaced without a drain
    CREATED = auto()  # by the StatefulSet controller; during a wait, they get the fallback
    BATCH = auto()  # beyond the first of a batch
    DRAINED_BATCH = auto()  # the same, when they are about to be evicted
    LEADERLESS = auto()  # replaced or created without a leader, when the revision may be the repair
    NONE_LEFT = auto()  # the roll is about to end
    SERVING = HEALTHY | UNHEALTHY
    LED = SERVING | UNSERVING | CREATED | BATCH  # all ways that need a leader
    ALL = LED | LEADERLESS


class Wait(NamedTuple):
    """A cause of waiting, and its effects."""

    cause: str  # as in `status.roll.cause`
    predicate: Callable[[ClusterState, Ordinals], str]
    applies_to: Pods
    applies_to_revert: bool = True
    keeps_drains: bool = False
    can_stall: bool = True  # at the roll's deadline, the release counts as failed


def first_wait(state: ClusterState, pods: Pods, going: Ordinals = ()) -> tuple[Wait, str] | None:
    """Return what keeps the newest revision from these pods, with its message, or None."""
    for wait in WAITS:
        applies = pods & wait.applies_to and (wait.applies_to_revert or is_on_trial(state))
        if applies and (reason := wait.predicate(state, going)):
            return wait, reason
    return None


def _scale_down(state: ClusterState, _: Ordinals) -> str:
    return "waits for the scale-down" if state.is_scaling_down else ""


def _restarting_pod(state: ClusterState, going: Ordinals) -> str:
    """Wait for a pod that may be back so soon that a drain is not worth lifting."""
    roll, first = state.roll, _blockers(state, going)[:1]
    is_long = roll.phase == WAITING and state.since_ms(roll.last_progress) >= RESTART_GRACE_MS
    if not first or is_long or going[0] not in roll.ordinals or health.is_healthy(state, first[0]):
        return ""
    fails = health.failure(state, first[0], starting=False, overdue=False)
    return "" if fails else _first_unavailable(state, first)


def _unavailable_pod(state: ClusterState, going: Ordinals) -> str:
    return _first_unavailable(state, _blockers(state, going))


def _blockers(state: ClusterState, going: Ordinals) -> list[int]:
    """Return the other unavailable pods, except those that would wait for each other forever."""
    others = sorted(set(range(state.want)) - {going[0]} - excused(state))
    unavailable = (ordinal for ordinal in others if health.why_unavailable(state, ordinal))
    return [ordinal for ordinal in unavailable if not health.needs_update_first(state, ordinal)]


def _unproven(state: ClusterState, going: Ordinals) -> str:
    """Wait while an updated pod may still fail, so that a bad revision gets no second pod.

    A pod on a dead node may terminate forever, so terminating pods count only if no other has the
    revision. Once their node is known to be lost, the roll is stopped instead.
    """
    others = [pod for pod in updated_pods(state) if pod.ordinal not in going]
    staying = [pod for pod in others if not pod.deleting]
    return _first_unavailable(state, [pod.ordinal for pod in staying or others])


def _last_pods(state: ClusterState, _: Ordinals) -> str:
    return _first_unavailable(state, [o for o in range(state.want) if health.is_healthy(state, o)])


def _first_unavailable(state: ClusterState, ordinals: list[int]) -> str:
    reasons = ((state.pod_name(o), health.why_unavailable(state, o)) for o in ordinals)
    return next((f"waits for {name}: {why}" for name, why in reasons if why), "")


def _quorum(state: ClusterState, going: Ordinals) -> str:
    """Keep a majority. If the spec asks for a single voter, that one may restart with its disk."""
    member = state.member_at(going[0])
    if member is None or member.role is Role.LEARNER or state.keeps_quorum_without(member):
        return ""
    voters = sum(m.role is Role.VOTER for m in state.members.values())
    if not voters == state.spec.voters_for(state.want) == 1:
        return "the other voters are not a majority"
    loss = "storage is ephemeral, so replacing the only voter would lose the whole state"
    remedy = "it can be replaced once there are 3 replicas and 3 voters"
    return f"{loss}: {remedy}" if state.spec.storage.ephemeral else ""


def _no_receiver(state: ClusterState, going: Ordinals) -> str:
    drains = len(state.members) > 1 and any(m.partitions_owned for m in state.members_at(going))
    return "no other member can take partitions" if drains and not state.has_receiver(going) else ""


def _untried(state: ClusterState, _: Ordinals) -> str:
    """Wait until a healthy pod has the template, also if that changes in the middle of a batch."""
    works = any(health.is_healthy(state, state.ordinal(m)) for m in health.updated_members(state))
    return "" if works and not is_template_pending(state) else "no healthy pod has the template"


def _unloaded(state: ClusterState, _: Ordinals) -> str:
    """Wait until an updated worker has accepted a partition, if there are enough for all."""
    is_due = state.spec.roll_pods_max and state.view and state.view.partitions.owned >= state.want
    serves = any(member.partitions_owned for member in health.updated_members(state))
    return "no updated worker has a partition" if is_due and not serves else ""


def _controller(state: ClusterState, _: Ordinals) -> str:
    """Wait for the new fallback, or the pods of a postponed scale-up would get the old revision."""
    seen = state.observed.stateful_set
    is_behind = seen is not None and seen.current_revision != seen.update_revision
    is_due = state.want < state.requested and all(map(state.is_ready, range(state.want)))
    return "waits for the StatefulSet controller" if is_behind and is_due else ""


# The first row that applies counts.
WAITS = (
    Wait(ERRORS, held_by_errors, Pods.ALL | Pods.NONE_LEFT),  # no hold begins for a revert
    Wait("ErrorsUnreported", unreported_errors, Pods.LED, applies_to_revert=False),
    Wait("ScaleDown", _scale_down, Pods.HEALTHY),
    Wait("PodRestarting", _restarting_pod, Pods.SERVING, keeps_drains=True),
    Wait("PodUnavailable", _unavailable_pod, Pods.SERVING),
    Wait("RevisionUnproven", _unproven, Pods.LED & ~Pods.BATCH, applies_to_revert=False),
    Wait("Quorum", _quorum, Pods.SERVING),
    Wait("NoReceiver", _no_receiver, Pods.SERVING),
    Wait("RevisionUntried", _untried, Pods.BATCH),
    Wait("RevisionUnloaded", _unloaded, Pods.DRAINED_BATCH),
    Wait("MinReadySeconds", _last_pods, Pods.NONE_LEFT),
    Wait("StatefulSetController", _controller, Pods.NONE_LEFT),
)
