"""Which pods a roll replaces at the same time. Pure.

Only pods without a vote go together, no more than the disruption budget lets go, and only as many
as the updated ones have room for. What they own goes to these, so no partition moves to a pod that
is replaced next, and the first pods go alone: they show whether the new revision works.

A pod without a vote must not get one while it is away. The leader gives votes when the policy asks
for more (`plan_policy` waits with that), when a zone has too few, and in the place of a dead voter:
that one costs nothing, since the majority lived without it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from parti_operator import names
from parti_operator.observed import Intent, MemberSeen, PodSeen, Role
from parti_operator.plan.model.cluster_state import ClusterState

_LOAD_SHARE = 4  # the updated ones take a quarter more than their own share at most


def recorded_ordinals(status: Mapping[str, Any]) -> tuple[int, ...]:
    """The ordinals whose turn it is by a status."""
    roll = status.get("roll") or {}
    found = (names.ordinal(str(name)) for name in roll.get("pods") or [roll.get("pod", "")])
    return tuple(ordinal for ordinal in found if ordinal >= 0)


def next_batch(
    state: ClusterState, queue: Sequence[PodSeen], updated: Iterable[MemberSeen]
) -> tuple[int, ...]:
    """The ordinals that go now: the first of the queue, and those that may go with it."""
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
    """With ephemeral storage each comes back as a new member, and needs the whole state anew."""
    return 1 if state.spec.storage.ephemeral else max(1, state.spec.max_unavailable)


def may_join_batch(state: ClusterState, ordinal: int) -> bool:
    """It is well, has no vote, and the leader has no reason to give it one."""
    member = state.member_at(ordinal)
    if member is None or not has_no_vote(state, ordinal) or not state.has_arrived(ordinal):
        return False
    voters = [m for m in state.members.values() if m.role is Role.VOTER]
    votes = Counter(voter.zone for voter in voters)
    is_spread = votes[member.zone] + 2 > max(votes.values(), default=0)
    return is_spread and len(voters) == state.spec.voters_for(state.want)


def has_no_vote(state: ClusterState, ordinal: int) -> bool:
    member = state.member_at(ordinal)
    return member is not None and member.role is Role.LEARNER and not member.leader


def is_drained(state: ClusterState, ordinal: int) -> bool:
    """It owns nothing and is given nothing any more."""
    member = state.member_at(ordinal)
    return (
        member is not None
        and not member.partitions_owned
        and member.intent in (Intent.DRAIN, Intent.REMOVE)
    )
