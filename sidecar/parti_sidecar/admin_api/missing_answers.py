"""Asks a partition's recent owners which answer their worker owes, for `parti explain`."""

import asyncio

from parti_shard.ids import MemberId, PartitionId
from parti_shard.member.member import Member
from parti_sidecar.peer_api.member_calls import status_at
from parti_sidecar.running.sidecar import RunningSidecar


async def explain_missing_answers(
    sidecar: RunningSidecar, leader: Member, partition: PartitionId
) -> list[str]:
    """Return a sentence on each member in the partition's history whose worker has not answered."""
    members = leader.table.members
    owners = dict.fromkeys(change.member for change in leader.table.history[partition])
    names = {
        each: members[each].name for each in owners if each in members and members[each].session
    }

    async def missing_at(member: MemberId) -> str:
        if member == leader.me:
            return leader.router.missing_answer(partition)
        status = await status_at(sidecar, member, partition)
        return "" if status is None else status.missing_answer

    texts = zip(names.values(), await asyncio.gather(*map(missing_at, names)), strict=True)
    return [f"The worker of {name} {text}." for name, text in texts if text]
