"""Finds out from a partition's owner what its announced move waits for, for `parti explain`."""

from __future__ import annotations

from parti_shard.ids import PartitionId
from parti_shard.leader.explain import explain_wait
from parti_shard.member.member import Member
from parti_sidecar.host.host import Host
from parti_sidecar.peer_api.member_calls import status_at


def local_wait(host: Host, partition: int) -> str:
    """Return what the partition's announced move waits for at this member; empty if nothing."""
    router = host.router
    return "" if router is None else router.moves.waits_for(PartitionId(partition), host.now_ms())


async def explain_move(host: Host, leader: Member, partition: PartitionId) -> list[str]:
    """Return the sentence on the partition's announced move, if it has one."""
    if partition not in leader.table.announced:
        return []
    owner = leader.table.owner[partition]
    if owner == host.me:
        reason = local_wait(host, partition)
    else:
        status = await status_at(host, owner, partition)
        reason = "its owner, which does not answer" if status is None else status.move_waits_for
    return [explain_wait(leader.coordinator, partition, reason, host.now_ms())]
