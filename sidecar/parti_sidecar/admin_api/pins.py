"""Finds out whether a member can take a partition that was pinned to it, for `Move`."""

from parti_shard.ids import MemberId, PartitionId
from parti_shard.member.member import Member
from parti_shard.placement.eligibility import receivers
from parti_sidecar.peer_api.member_calls import status_at
from parti_sidecar.running.sidecar import RunningSidecar


async def obstacle_to_pin(
    sidecar: RunningSidecar, leader: Member, partition: PartitionId, target: MemberId
) -> str | None:
    """Return why `target` cannot own the partition now, "" if it can, or None if that is unknown.

    The target is asked too, because the leader counts on a dead member until its lease has ended,
    and on a lost worker until its grace period has.
    """
    if target == sidecar.me:
        has_worker = leader.router.worker_attached
    elif (status := await status_at(sidecar, target)) is not None:
        has_worker = status.worker_attached
    else:
        return "does not answer"
    standing_of = leader.coordinator.standing
    judged = {each: found for each in leader.table.members if (found := standing_of(each))}
    if target not in judged:  # this member no longer leads
        return None
    standing, reason = judged[target]
    keeps_it = standing.keeps and leader.table.owner[partition] == target
    if not keeps_it and target not in receivers({each: one for each, (one, _) in judged.items()}):
        return reason
    return "" if has_worker else "has no worker"
