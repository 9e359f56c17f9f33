"""Plan scaling up and down, from the desired replica count and the observation alone. Pure.

To scale up, raise the StatefulSet's replicas. Pods join by themselves, and the leader gives them
votes and partitions. A scale-down takes several passes, highest ordinals first:

1. Drain all leaving members at once; the leader moves their partitions.
2. Transfer leadership if a leaving member leads. Then remove the drained members: learners
   together, and voters one at a time, each as soon as the previous one has lost its vote.
3. Lower the replicas to just above the highest ordinal that still votes or owns partitions. A
   member that is being removed keeps sending for its application until its pod terminates; then its
   session ends and it leaves the list.

Changing the target midway needs no special case: `intents` withdraws the intents of members that
stay after all, and `replacing` brings back those whose pods were already terminating.

While no remaining member can take partitions, leaving members are only cordoned, because a drain
would leave their partitions without an owner.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import takewhile
from typing import Any

from parti_operator import names
from parti_operator.actions import TransferLeader
from parti_operator.names import EventReason
from parti_operator.observed import Intent, MemberSeen, Role
from parti_operator.plan.membership.quorum import is_leaderless_for_long
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.progress import progress
from parti_operator.plan.model.records import read_records
from parti_operator.plan.model.values import Event

JOINING = "Joining"
DRAINING = "Draining"
TRANSFERRING = "TransferringLeadership"
REMOVING = "Removing"
SHRINKING = "ShrinkingStatefulSet"
_PROGRESS_KEYS = ("phase", "ordinals", "remaining")


@dataclass(frozen=True, slots=True)
class Scaling:
    """The replica count, intents and status for the current step of scaling."""

    replicas: int  # the replica count to set on the StatefulSet
    wanted: Mapping[int, Intent]
    transfer: TransferLeader | None = None
    status: Mapping[str, Any] | None = None
    events: tuple[Event, ...] = ()
    stalled: str = ""  # message if it has stalled, otherwise ""
    finished: bool = False  # scaling completed in this pass

    @property
    def active(self) -> bool:
        return self.status is not None

    @property
    def coming(self) -> frozenset[int]:
        """The ordinals that a scale-up is adding, which do not count as missing yet."""
        status = self.status or {}
        return frozenset(status.get("ordinals", ()) if status.get("phase") == JOINING else ())


def plan_scaling(state: ClusterState) -> Scaling:
    """Return the next step towards the desired number of members."""
    if not state.exists:
        return Scaling(_replicas_before_bootstrap(state), {})
    if state.view is None:
        return Scaling(_replicas_without_leader(state), {}, status=state.status.get("scaling"))
    if state.leaving or state.have > state.want:
        return _plan_down(state)  # finish a scale-down before any scale-up
    return _plan_up(state)


def _replicas_before_bootstrap(state: ClusterState) -> int:
    """Return the replica count before the bootstrap; it cannot shrink once that is recorded."""
    begun = "bootstrap" in state.status
    return max(state.want, state.kept_replicas, state.have if begun else 0)


def _replicas_without_leader(state: ClusterState) -> int:
    """Return a replica count that covers all known members, even if the StatefulSet was deleted.

    Removed learners are left out, or an election would bring back the pods of a scale-down. After a
    long time without a leader, it also covers retained disks, which may hold missing votes.
    """
    records = read_records(state.status).values()
    removed = {(f"{r.member_id:016x}", Role.LEARNER) for r in records if r.intent is Intent.REMOVE}
    rows = state.status.get("members", ())
    needed = (row for row in rows if (row.get("memberID"), row.get("role")) not in removed)
    known = [names.ordinal(str(row["name"])) + 1 for row in needed]
    if is_leaderless_for_long(state):
        stay = (claim for claim in state.observed.claims if not claim.deleting)
        known += [claim.ordinal + 1 for claim in stay if state.owner_of(claim) == state.cluster_id]
    return max([state.have, state.want, *known])


# --- scaling up


def _plan_up(state: ClusterState) -> Scaling:
    before = state.status.get("scaling")
    cancelled = _is_cancelled(state, before)
    begun = state.have < state.want or cancelled
    missing = _coming(state, before) if begun or _is_joining(before) else []
    if not missing:
        return Scaling(state.want, {}, events=_events_end(state, before), finished=bool(before))
    waiting = ", ".join(state.pod_name(ordinal) for ordinal in missing)
    status = _status(state, JOINING, missing, 0, f"waits for {waiting} to join")
    text = f"scaling to {state.want} members; waiting for {waiting} to join"
    reason = EventReason.SCALING_CANCELLED if cancelled else EventReason.SCALING_UP
    events = (Event(reason, text),) if begun else ()
    return Scaling(state.want, {}, status=status, events=events)


def _coming(state: ClusterState, before: Mapping[str, Any] | None) -> list[int]:
    """Return the ordinals that the scale-up adds and that are not yet joined and ready."""
    known = before.get("ordinals", ()) if before else ()
    return sorted(
        ordinal
        for ordinal in {*known, *range(state.have, state.want)}
        if ordinal < state.want and not state.has_arrived(ordinal)
    )


def _is_joining(before: Mapping[str, Any] | None) -> bool:
    return before is not None and before.get("phase") == JOINING


def _is_cancelled(state: ClusterState, before: Mapping[str, Any] | None) -> bool:
    """Return whether the replicas were raised again to include pods that were leaving."""
    if not before or _is_joining(before):
        return False
    return any(ordinal < state.want for ordinal in before.get("ordinals", ()))


def _events_end(state: ClusterState, before: Mapping[str, Any] | None) -> tuple[Event, ...]:
    if not before:
        return ()
    if _is_cancelled(state, before):
        text = f"scaling back to {state.want} members; none has to leave"
        return (Event(EventReason.SCALING_CANCELLED, text),)
    return (Event(EventReason.SCALED, f"there are {len(state.staying)} members"),)


# --- scaling down


def _plan_down(state: ClusterState) -> Scaling:
    leaving = state.leaving
    ordinals = list(range(state.want, 1 + max([state.have - 1, *map(state.ordinal, leaving)])))
    remaining = sum(member.partitions_owned for member in leaving)
    blocked = "" if _may_drain(state) else "no remaining member can take partitions"
    phase, reason = _phase(state, remaining, blocked)
    status = _status(state, phase, ordinals, remaining, reason)
    stalled = _stalled(state, status)
    skip = bool(stalled) and state.is_annotated(names.SKIP_DRAIN_CHECK_ANNOTATION)
    wanted = dict.fromkeys((m.member_id for m in leaving), Intent.DRAIN)
    if blocked and not skip:
        wanted = dict.fromkeys((m.member_id for m in leaving), Intent.CORDON)
    begun = [m for m in leaving if m.intent is Intent.REMOVE and _may_stop_voting(state, m)]
    going = _next_to_go(state, skip=skip)
    transfer = _hand_over(state) if begun or going else None
    for member in begun if transfer is not None else (*begun, *going):
        wanted[member.member_id] = Intent.REMOVE
    return Scaling(
        replicas=_replicas_down(state, skip=skip),
        wanted=wanted,
        transfer=transfer,
        status=status,
        events=_events_down(state, ordinals, stalled, skip=skip),
        stalled="" if skip else stalled,
    )


def _may_drain(state: ClusterState) -> bool:
    """Return whether leaving members own nothing, or a remaining member can take partitions."""
    owners = any(member.partitions_owned for member in state.leaving)
    return not owners or any(map(state.may_receive, state.staying))


def _phase(state: ClusterState, remaining: int, blocked: str) -> tuple[str, str]:
    if remaining:
        return DRAINING, blocked or f"{remaining} partitions are to be moved"
    if _hand_over(state) is not None:
        return TRANSFERRING, "leadership goes to a member that stays"
    if state.leaving:
        return REMOVING, f"members to remove with their pods: {len(state.leaving)}"
    return SHRINKING, "pods are terminating"


def _stalled(state: ClusterState, status: Mapping[str, Any]) -> str:
    limit_ms = state.spec.derived.stall_after_ms
    if state.since_ms(status["lastProgress"]) < limit_ms:
        return ""
    return f"no progress since {status['lastProgress']}: {status['reason']}"


def _next_to_go(state: ClusterState, *, skip: bool) -> list[MemberSeen]:
    """Return the members to remove next: all drained learners, or else one drained voter.

    Learners go first, so that none of them gets a leaving voter's vote. Members below one that
    still owns partitions wait, because their pods cannot stop and would outlast their sessions.
    """
    excused = state.leaving[:1] if skip else []
    drained = takewhile(lambda m: not m.partitions_owned or m in excused, state.leaving)
    fit = [m for m in drained if m.intent is not Intent.REMOVE and _may_stop_voting(state, m)]
    learners = [member for member in fit if member.role is Role.LEARNER]
    return learners or sorted(fit, key=lambda m: m.leader)[:1]


def _hand_over(state: ClusterState) -> TransferLeader | None:
    """Return a leadership transfer to a remaining voter if the leader is leaving, else None.

    It precedes all removals: pods terminate from the highest ordinal, so a leader blocks the rest.
    """
    if not any(member.leader for member in state.leaving):
        return None
    transferee = state.transferee(state.staying)
    return TransferLeader(transferee.member_id) if transferee is not None else None


def _may_stop_voting(state: ClusterState, member: MemberSeen) -> bool:
    """Return whether the other voters can do without this member.

    If another voter dies meanwhile, a removal is withdrawn, so that the dead one can go first.
    """
    return member.role is Role.LEARNER or member.leader or state.rest_is_live_majority(member)


def _replicas_down(state: ClusterState, *, skip: bool) -> int:
    """Return the lowest replica count that keeps every pod that may not stop yet."""
    counting = [state.ordinal(m) for m in state.leaving if not _may_stop(m, skip=skip)]
    lowest = max([state.want - 1, *counting]) + 1
    return min(state.have, lowest) if state.have else lowest


def _may_stop(member: MemberSeen, *, skip: bool) -> bool:
    """Return whether the pod may stop: its member is being removed, has no vote and is drained.

    With `skip` it need not be drained; its partitions are reassigned when the pod terminates.
    """
    removed = member.role is Role.LEARNER and member.intent is Intent.REMOVE
    return removed and (skip or not member.partitions_owned)


def _status(
    state: ClusterState, phase: str, ordinals: list[int], remaining: int, reason: str
) -> dict[str, Any]:
    status: dict[str, Any] = {
        "phase": phase,
        "ordinals": ordinals,
        "remaining": remaining,
        "reason": reason,
    }
    moments = progress(state.status.get("scaling"), status, _PROGRESS_KEYS, state.now_ms)
    return {**status, "since": moments.since, "lastProgress": moments.last_progress}


def _events_down(
    state: ClusterState, ordinals: list[int], stalled: str, *, skip: bool
) -> tuple[Event, ...]:
    before = state.status.get("scaling")
    text = f"to {state.want} members; pods {ordinals} are drained first"
    if state.want < state.requested:
        text = f"to {state.want} pods while the update advances: pods {ordinals} have no room"
    if not before or before.get("phase") == JOINING:
        return (Event(EventReason.SCALING_DOWN, text),)
    if skip:
        return (Event(EventReason.DRAIN_CHECK_SKIPPED, stalled, warning=True),)
    if stalled:
        return (Event(EventReason.DRAIN_STALLED, stalled, warning=True),)
    return ()
