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
from parti_operator.plan.cluster_state import Look

_LOAD_SHARE = 4  # the updated ones take a quarter more than their own share at most


def recorded_turns(status: Mapping[str, Any]) -> tuple[int, ...]:
    """The ordinals whose turn it is by a status."""
    roll = status.get("roll") or {}
    found = (names.ordinal(str(name)) for name in roll.get("pods") or [roll.get("pod", "")])
    return tuple(ordinal for ordinal in found if ordinal >= 0)


def together(
    look: Look, queue: Sequence[PodSeen], updated: Iterable[MemberSeen]
) -> tuple[int, ...]:
    """The ordinals that go now: the first of the queue, and those that may go with it."""
    first = queue[0].ordinal
    room = sum(member.capacity for member in updated if look.may_receive(member)) // _LOAD_SHARE
    going: list[int] = []
    for pod in queue if may_go_along(look, first) else ():
        member = look.member_at(pod.ordinal)
        if member is None or not may_go_along(look, pod.ordinal):
            continue
        room -= member.capacity
        if room < 0 or len(going) == together_max(look):
            break
        going.append(pod.ordinal)
    return tuple(going) or (first,)


def together_max(look: Look) -> int:
    """With ephemeral storage each comes back as a new member, and needs the whole state anew."""
    return 1 if look.spec.storage.ephemeral else max(1, look.spec.max_unavailable)


def may_go_along(look: Look, ordinal: int) -> bool:
    """It is well, has no vote, and the leader has no reason to give it one."""
    member = look.member_at(ordinal)
    if member is None or not has_no_vote(look, ordinal) or not look.has_arrived(ordinal):
        return False
    voters = [m for m in look.members.values() if m.role is Role.VOTER]
    votes = Counter(voter.zone for voter in voters)
    is_spread = votes[member.zone] + 2 > max(votes.values(), default=0)
    return is_spread and len(voters) == look.spec.voters_for(look.want)


def has_no_vote(look: Look, ordinal: int) -> bool:
    member = look.member_at(ordinal)
    return member is not None and member.role is Role.LEARNER and not member.leader


def is_drained(look: Look, ordinal: int) -> bool:
    """It owns nothing and is given nothing any more."""
    member = look.member_at(ordinal)
    return (
        member is not None
        and not member.partitions_owned
        and member.intent in (Intent.DRAIN, Intent.REMOVE)
    )
