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
from parti_operator.plan.batches import (
    has_no_vote,
    is_drained,
    may_go_along,
    recorded_turns,
    together,
    together_max,
)
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.progress import progress, stall_after_ms
from parti_operator.plan.quorum import sidecar_cannot_start
from parti_operator.plan.release import turn_begun
from parti_operator.plan.values import Occurrence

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
    events: tuple[Occurrence, ...] = ()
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


def plan_rolling(look: Look, *, scaling_down: bool) -> Rolling:
    """One look at the revisions of the pods."""
    before = look.status.get("roll")
    if not look.exists:
        return Rolling({}, replace=_before_bootstrap(look))
    stateful_set = look.observed.stateful_set
    if look.view is None or stateful_set is None or not stateful_set.update_revision:
        return _held(look, before)
    revision = stateful_set.update_revision
    outdated = [pod for pod in look.desired_pods if pod.revision != revision]
    step = _next_step(look, outdated, scaling_down=scaling_down)
    if step is None:
        return _ended(before)
    return _rolling(look, revision, outdated, step)


def is_outdated(look: Look, pod: PodSeen) -> bool:
    stateful_set = look.observed.stateful_set
    newest = stateful_set.update_revision if stateful_set else ""
    return bool(newest) and pod.revision != newest


def _before_bootstrap(look: Look) -> DeletePod | None:
    """Without a cluster there is nothing to be careful with, unless one may just begin.

    Then a sidecar that does not answer may still need the newer revision. Its disk has to stay.
    """
    record = look.status.get("bootstrap")
    if record is not None and not record.get("claimUID"):
        return None
    for pod in look.desired_pods:
        may_go = record is None or look.sidecar(pod) is None
        if may_go and is_outdated(look, pod) and not pod.deleting:
            return DeletePod(pod.name, pod.uid)
    return None


def _held(look: Look, before: Mapping[str, Any] | None) -> Rolling:
    """Nothing is known: what was drained or cordoned stays so."""
    replace = _mend(look)
    if before is None:
        return Rolling({}, replace=replace)
    asked = {m.member_id: m.intent for m in look.members.values() if m.intent is not Intent.NONE}
    return Rolling(asked, status=before, replace=replace)


def _mend(look: Look) -> DeletePod | None:
    """A sidecar that cannot run gives nothing up, and may be what the others need for a majority:
    its pod gets the newest revision, on the disk that it has.
    """
    if look.spec.storage.ephemeral:
        return None
    for pod in look.desired_pods:
        broken = sidecar_cannot_start(look, pod)
        if broken and look.sidecar(pod) is None and is_outdated(look, pod) and not pod.deleting:
            return DeletePod(pod.name, pod.uid)
    return None


def _ended(before: Mapping[str, Any] | None) -> Rolling:
    if before is None:
        return Rolling({})
    text = f"all pods have revision {before.get('revision', '')}"
    return Rolling({}, events=(Occurrence(EventReason.ROLL_COMPLETED, text),), finished=True)


# --- whose turn it is


def _next_step(look: Look, outdated: list[PodSeen], *, scaling_down: bool) -> _Step | None:
    """The step to take; None if the roll is over or there is none."""
    turns = recorded_turns(look.status)
    queue = sorted(outdated, key=lambda pod: _place(look, pod, turns))
    awaited = _awaited(look, turns, scaling_down=scaling_down)
    joined = awaited is None or all(map(look.has_joined, awaited.ordinals))
    cure = _cure(look, queue) if joined else None
    if cure is not None or awaited is not None:
        return cure or awaited
    if not queue:
        return None
    if scaling_down and not _is_ailing(look, queue[0]):
        return _Step(WAITING, (), "waits for the scale-down")
    return _step_of_serving(look, queue, turns)


def _place(look: Look, pod: PodSeen, turns: tuple[int, ...]) -> tuple[bool, bool, bool, bool, int]:
    """Orders the turns: who ails, who has begun, then from the highest ordinal, the leader last.

    Of those that ail first who is not ready: while it is not, the budget lets nobody else go.
    """
    member = look.member_at(pod.ordinal)
    leads = member is not None and member.leader
    ails = _is_ailing(look, pod)
    return not ails, ails and pod.ready, pod.ordinal not in turns, leads, -pod.ordinal


def _awaited(look: Look, turns: tuple[int, ...], *, scaling_down: bool) -> _Step | None:
    """Pods whose turn it was are being replaced, or are new and not well yet."""
    wanted = [ordinal for ordinal in turns if ordinal < look.want]
    rest = [ordinal for ordinal in wanted if _is_to_go(look, ordinal)]
    away = [o for o in wanted if o not in rest and not _is_well(look, o)]
    if not away:
        return None
    followers = () if scaling_down else _followers(look, away, rest)
    reason = f"waits for {look.pod_name(away[0])}: {_ailment(look, away[0])}"
    return _Step(RESTARTING, (*away, *followers), reason)


def _followers(look: Look, away: list[int], rest: list[int]) -> tuple[int, ...]:
    """Who still goes with those that are away. Nobody, once anything is not as it should be."""
    pods = [look.pods.get(ordinal) for ordinal in away]
    failing = any(pod is not None and pod.trouble for pod in pods)
    if failing or not all(has_no_vote(look, ordinal) for ordinal in away):
        return ()
    others = (ordinal for ordinal in range(look.want) if ordinal not in (*away, *rest))
    if not all(_is_well(look, ordinal) for ordinal in others):
        return ()
    fit = [ordinal for ordinal in rest if may_go_along(look, ordinal)]
    return tuple(fit[: max(0, together_max(look) - len(away))])


def _is_to_go(look: Look, ordinal: int) -> bool:
    """The pod is there, of an older revision, and nobody has told it to end."""
    pod = look.pods.get(ordinal)
    return pod is not None and not pod.deleting and is_outdated(look, pod)


def _step_of_serving(look: Look, queue: list[PodSeen], turns: tuple[int, ...]) -> _Step:
    pod, member = queue[0], look.member_at(queue[0].ordinal)
    begun = pod.ordinal in turns
    ill = _first_ill(look, except_for=pod)
    going: tuple[int, ...] = (pod.ordinal,)
    if not _is_ailing(look, pod):  # then nobody in the queue does
        # Once a drain has begun nobody joins it: it would never end.
        others = [p for p in queue if not begun or p.ordinal in turns]
        going = together(look, others, _updated(look))
    if ill is not None:
        reason = f"waits for {look.pod_name(ill)}: {_ailment(look, ill)}"
        return _Step(WAITING, going if begun else (), reason)
    if not _quorum_allows(look, member):
        return _Step(WAITING, (), _why_quorum_forbids(look))
    owned = sum(m.partitions_owned for m in _members(look, going))
    if owned and len(look.members) > 1:
        if not _has_receiver(look, besides=going):
            return _Step(WAITING, (), "no other member can take partitions")
        return _Step(DRAINING, going, f"{owned} partitions are to be moved")
    if member is not None and member.leader and _heir(look, member) is not None:
        return _Step(TRANSFERRING, going, "leadership goes to another member")
    return _Step(RESTARTING, going, f"{pod.name} is to be evicted")


def _members(look: Look, ordinals: tuple[int, ...]) -> list[MemberSeen]:
    found = (look.member_at(ordinal) for ordinal in ordinals)
    return [member for member in found if member is not None]


def _updated(look: Look) -> list[MemberSeen]:
    return [m for m in look.staying if not _is_outdated_member(look, m)]


def _quorum_allows(look: Look, member: MemberSeen | None) -> bool:
    """A cluster of a single vote, if that is what was asked for, is led again after its restart.
    If its disk goes with the pod, however, that is its end.
    """
    if member is None or member.role is Role.LEARNER or look.keeps_quorum_without(member):
        return True
    return _has_single_vote(look) and not look.spec.storage.ephemeral


def _has_single_vote(look: Look) -> bool:
    voters = sum(1 for m in look.members.values() if m.role is Role.VOTER)
    return voters == look.spec.voters_for(look.want) == 1


def _why_quorum_forbids(look: Look) -> str:
    if _has_single_vote(look):
        return (
            "the whole state would go with the pod of the only voter, since storage is ephemeral:"
            " it can be replaced once there are 3 replicas and 3 voters"
        )
    return "the other voters are no majority"


def _has_receiver(look: Look, besides: tuple[int, ...]) -> bool:
    """Whether somebody can take partitions; our own cordons end when that is needed."""
    going = _members(look, besides)
    return any(look.may_receive(m) for m in look.staying if m not in going)


# --- pods that a newer revision may cure


def _cure(look: Look, queue: list[PodSeen]) -> _Step | None:
    """Replace an outdated pod that serves nothing, if the quorum can do without it."""
    # Of a node that is silent a pod may be deleted for ever; the quorum does not count on it.
    going = [pod for pod in look.observed.pods if pod.deleting]
    if len(look.desired_pods) < look.want or any(look.sidecar(pod) is not None for pod in going):
        return None
    for pod in queue:
        cured = pod not in going and _serves_nothing(look, pod)
        if cured and _is_dispensable(look, look.member_at(pod.ordinal)):
            return _Step(RESTARTING, (pod.ordinal,), f"{pod.name} serves nothing and is replaced")
    return None


def _serves_nothing(look: Look, pod: PodSeen) -> bool:
    member = look.member_at(pod.ordinal)
    if member is None or not look.is_alive(member):
        return member is None or not member.partitions_owned
    return _is_ailing(look, pod) and not member.partitions_owned and not member.leader


def _is_ailing(look: Look, pod: PodSeen) -> bool:
    """Its member lives, but its application does not do what it should."""
    member = look.member_at(pod.ordinal)
    if member is None or not look.is_alive(member):
        return False
    return not pod.ready or (_workers_exist(look) and not member.ready)


def _is_dispensable(look: Look, member: MemberSeen | None) -> bool:
    return member is None or look.keeps_quorum_without(member)


# --- who is well


def _first_ill(look: Look, except_for: PodSeen) -> int | None:
    """Whom a step waits for: not for one that needs a turn itself, or both would wait for ever."""
    others = (ordinal for ordinal in range(look.want) if ordinal != except_for.ordinal)
    ill = (ordinal for ordinal in others if not _is_well(look, ordinal))
    return next((ordinal for ordinal in ill if not _waits_for_cure(look, ordinal)), None)


def _waits_for_cure(look: Look, ordinal: int) -> bool:
    """Not while it catches up: without another voter a majority might have to wait for it."""
    pod = look.pods.get(ordinal)
    if pod is None or not is_outdated(look, pod) or pod.deleting:
        return False
    return look.has_joined(ordinal) and _is_ailing(look, pod)


def _is_well(look: Look, ordinal: int) -> bool:
    return not _ailment(look, ordinal)


def _ailment(look: Look, ordinal: int) -> str:
    """Why a pod is not well, for people; "" if it is."""
    pod, member = look.pods.get(ordinal), look.member_at(ordinal)
    if pod is None or pod.deleting:
        return "its pod is being replaced"
    if pod.trouble:
        return str(pod.trouble)
    if member is None:
        return "it has not joined"
    if not look.is_alive(member):
        return "its member does not answer"
    if not member.caught_up:
        return "its member is catching up"
    if not pod.ready:
        return "its pod is not ready"
    if not member.ready and _workers_exist(look):
        return "its worker is not attached"
    return ""


def _workers_exist(look: Look) -> bool:
    """An application that never attaches a worker is not waited for."""
    return any(member.ready for member in look.staying)


# --- the plan of a step


def _rolling(look: Look, revision: str, outdated: list[PodSeen], step: _Step) -> Rolling:
    members = _members(look, step.ordinals)
    status = _status(look, revision, len(outdated), step, members)
    stalled = _stalled(look, status)
    skip = bool(stalled) and look.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION)
    recorded = set(step.ordinals) <= set(recorded_turns(look.status))
    heir = _heir(look, members[0]) if step.phase == TRANSFERRING and members else None
    return Rolling(
        wanted=_wanted(look, outdated, step, members),
        transfer=TransferLeader(heir.member_id) if heir and recorded else None,
        replace=_replacement(look, step, skip=skip),
        status=status,
        events=_events(look, status, step, stalled, skip=skip),
        stalled="" if skip else stalled,
    )


def _replacement(look: Look, step: _Step, *, skip: bool) -> EvictPod | DeletePod | None:
    """The next pod to go, if its turn is recorded; `skip`: though it owns partitions."""
    forced = skip and step.phase == DRAINING
    if step.phase != RESTARTING and not forced:
        return None
    turns = recorded_turns(look.status)
    for ordinal in step.ordinals:
        ready = forced or len(step.ordinals) == 1 or is_drained(look, ordinal)
        if ready and ordinal in turns and _is_to_go(look, ordinal):
            pod = look.pods[ordinal]
            if not forced and _may_be_restarting(look, pod):
                continue
            if look.spec.max_unavailable == 0:
                return DeletePod(pod.name, pod.uid)  # such a budget refuses every eviction
            return EvictPod(pod.name, pod.uid)
    return None


def _may_be_restarting(look: Look, pod: PodSeen) -> bool:
    """Whether its application may hold messages for a sidecar that is back in a moment.

    The kubelet restarts nothing in a pod that ends, so an eviction now would lose them.
    """
    if not pod.application_runs or (look.sidecar(pod) and _is_well(look, pod.ordinal)):
        return False
    moments = (pod.unready_since, look.status["roll"].get("lastProgress"))
    return all(look.since_ms(moment) < RESTART_GRACE_MS for moment in moments if moment)


def _wanted(
    look: Look, outdated: list[PodSeen], step: _Step, members: list[MemberSeen]
) -> dict[int, Intent]:
    """Drain those whose turn it is; cordon the outdated while an updated one can receive."""
    wanted: dict[int, Intent] = {}
    if step.phase != WAITING or step.ordinals:
        old = [look.member_at(pod.ordinal) for pod in outdated]
        old_ids = {m.member_id for m in old if m is not None}
        going = {m.member_id for m in members}
        fresh = [m for m in look.staying if m.member_id not in old_ids | going]
        if any(map(look.may_receive, fresh)):
            wanted = dict.fromkeys(old_ids, Intent.CORDON)
        wanted |= dict.fromkeys(going, Intent.DRAIN)
    return wanted


def _heir(look: Look, member: MemberSeen) -> MemberSeen | None:
    """An updated member if there is one, so that leadership moves once."""
    others = [m for m in look.staying if m.member_id != member.member_id]
    fresh = [m for m in others if not _is_outdated_member(look, m)]
    return look.heir(fresh) or look.heir(others)


def _is_outdated_member(look: Look, member: MemberSeen) -> bool:
    pod = look.pods.get(look.ordinal(member))
    return pod is None or is_outdated(look, pod)


def _status(
    look: Look, revision: str, outdated: int, step: _Step, members: list[MemberSeen]
) -> dict[str, Any]:
    status: dict[str, Any] = {
        "phase": step.phase,
        "revision": revision,
        "updated": len(look.desired_pods) - outdated,
        "total": look.want,
        "remaining": sum(member.partitions_owned for member in members),
        "reason": step.reason,
    }
    if step.ordinals:
        status["pod"] = look.pod_name(step.ordinals[0])
    if len(step.ordinals) > 1:
        status["pods"] = [look.pod_name(ordinal) for ordinal in step.ordinals]
    moments = progress(look.status.get("roll"), status, _PROGRESS_KEYS, look.now_ms)
    return {**status, "since": moments.since, "lastProgress": moments.last_progress}


def _stalled(look: Look, status: Mapping[str, Any]) -> str:
    times = look.spec.timeouts
    moving = status["phase"] in (DRAINING, TRANSFERRING)
    limit_ms = stall_after_ms(times.handover_ms) if moving else times.failure_ms
    if look.since_ms(status["lastProgress"]) < limit_ms:
        return ""
    text = f"no progress since {status['lastProgress']}: {status['reason']}"
    behind = look.observed.turn.behind if turn_begun(look) else 0
    return f"{text}; {behind} clusters wait for their turn behind this one" if behind else text


def _events(
    look: Look, status: Mapping[str, Any], step: _Step, stalled: str, *, skip: bool
) -> tuple[Occurrence, ...]:
    before = look.status.get("roll")
    if not before:
        text = f"{status['total'] - status['updated']} pods go to revision {status['revision']}"
        return (Occurrence(EventReason.ROLL_STARTED, text),)
    events = []
    former = [look.pods.get(o) for o in recorded_turns(look.status) if o not in step.ordinals]
    done = [pod.name for pod in former if pod is not None and not is_outdated(look, pod)]
    if done:
        text = f"{', '.join(done)} {'have' if len(done) > 1 else 'has'} the newest revision"
        events.append(Occurrence(EventReason.POD_REPLACED, text))
    if skip:
        events.append(Occurrence(EventReason.DRAIN_CHECK_SKIPPED, stalled, warning=True))
    elif stalled:
        events.append(Occurrence(EventReason.ROLL_WAITING, stalled, warning=True))
    return tuple(events)
