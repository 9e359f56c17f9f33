"""Choose the pods that a rolling update replaces at the same time. Pure.

A batch contains only learners. Its size is limited by the disruption budget and by the spare
capacity of the updated pods, which receive its partitions. So no partition moves to a pod that is
replaced next, and the first pods are replaced one by one, which tests the new revision.

A learner must not be promoted while it is down. The leader promotes when the policy asks for more
voters (`plan_policy` delays that), when a zone or node has too few, and to replace a dead or
stopping voter. The last case is harmless, since the majority must do without that vote anyway.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from parti_operator import names
from parti_operator.observed import Intent, MemberSeen, PodSeen, Role
from parti_operator.plan.model.cluster_state import ClusterState

# While a batch is drained, updated pods take on at most a quarter more than their own share.
_LOAD_SHARE = 4


def recorded_ordinals(status: Mapping[str, Any]) -> tuple[int, ...]:
    """Return the ordinals of the pods that `status.roll` records as being replaced."""
    roll = status.get("roll") or {}
    found = (names.ordinal(str(name)) for name in roll.get("pods") or [roll.get("pod", "")])
    return tuple(ordinal for ordinal in found if ordinal >= 0)


def next_batch(
    state: ClusterState, queue: Sequence[PodSeen], updated: Iterable[MemberSeen]
) -> tuple[int, ...]:
    """Return the ordinals to replace now: the head of the queue and those that can join it."""
    first = queue[0].ordinal
    room = sum(member.capacity for member in updated if state.may_receive(member)) // _LOAD_SHARE
    going: list[int] = []
    for pod in queue if may_join_batch(state, first) else ():
        member = state.member_at(pod.ordinal)
        if member is None or not may_join_batch(state, pod.ordinal):
            continue
        room -= member.capacity
        if room < 0 or len(going) == batch_size_max(state):
            break
        going.append(pod.ordinal)
    return tuple(going) or (first,)


def batch_size_max(state: ClusterState) -> int:
    """Return the batch size limit; 1 with ephemeral storage, where each pod needs a snapshot."""
    return 1 if state.spec.storage.ephemeral else max(1, state.spec.max_unavailable)


def may_join_batch(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod is a healthy learner that the leader has no reason to promote."""
    member = state.member_at(ordinal)
    if member is None or not has_no_vote(state, ordinal) or not state.has_arrived(ordinal):
        return False
    voters = [m for m in state.members.values() if m.role is Role.VOTER]
    is_spread = all(
        _crowding(member, voters, without=voter) >= _crowding(voter, voters, without=voter)
        for voter in voters
    )
    return is_spread and len(voters) == state.spec.voters_for(state.want)


def _crowding(member: MemberSeen, voters: list[MemberSeen], without: MemberSeen) -> tuple[int, int]:
    """Count the voters in the member's zone and on its node, as the leader does to spread them."""
    rest = [voter for voter in voters if voter is not without]
    on_node = sum(voter.node == member.node for voter in rest) if member.node else 0
    return sum(voter.zone == member.zone for voter in rest), on_node


def has_no_vote(state: ClusterState, ordinal: int) -> bool:
    member = state.member_at(ordinal)
    return member is not None and member.role is Role.LEARNER and not member.leader


def is_drained(state: ClusterState, ordinal: int) -> bool:
    """Return whether the pod's member owns no partitions and is being drained or removed."""
    member = state.member_at(ordinal)
    return (
        member is not None
        and not member.partitions_owned
        and member.intent in (Intent.DRAIN, Intent.REMOVE)
    )
