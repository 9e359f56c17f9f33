"""Finds out from a partition's owner what its announced move waits for, for `parti explain`."""

from parti_shard.ids import PartitionId
from parti_shard.leader.explain import explain_wait
from parti_shard.member.member import Member
from parti_sidecar.peer_api.member_calls import status_at
from parti_sidecar.running.sidecar import RunningSidecar


def local_wait(sidecar: RunningSidecar, partition: int) -> str:
    """Return what the partition's announced move waits for at this member; empty if nothing."""
    router = sidecar.router
    return (
        "" if router is None else router.moves.waits_for(PartitionId(partition), sidecar.now_ms())
    )


async def explain_move(
    sidecar: RunningSidecar, leader: Member, partition: PartitionId
) -> list[str]:
    """Return the sentence on the partition's announced move, if it has one."""
    if partition not in leader.table.announced:
        return []
    owner = leader.table.owner[partition]
    if owner == sidecar.me:
        reason = local_wait(sidecar, partition)
    else:
        status = await status_at(sidecar, owner, partition)
        reason = "its owner, which does not answer" if status is None else status.move_waits_for
    return [explain_wait(leader.coordinator, partition, reason, sidecar.now_ms())]
