"""What applications said of partitions that they could not take.

The leader hears from every member which partitions these are. The words are asked of the members
when somebody wants to read them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from parti_proto import admin_pb2
from parti_shard.ids import MemberId, PartitionId
from parti_shard.member.member import Member
from parti_sidecar.host.host import Host
from parti_sidecar.peer_api.member_calls import status_at

TOLD_MAX = 100  # in a status; the newest

Errors = dict[PartitionId, str]


def fill_assign_failures(status: admin_pb2.Status, member: Member) -> None:
    """Add what the application here could not take."""
    for partition, trouble in list(member.router.assignment_failures().items())[:TOLD_MAX]:
        status.troubles.add(partition=partition, failures=trouble.failures, error=trouble.error)


async def errors_at(host: Host, members: Iterable[MemberId]) -> dict[MemberId, Errors]:
    """What the applications of these members said; nothing of a member that does not answer."""
    asked = list(members)
    told = await asyncio.gather(*(_errors_at(host, member) for member in asked))
    return dict(zip(asked, told, strict=True))


async def _errors_at(host: Host, member: MemberId) -> Errors:
    if member == host.me and host.member is not None:
        return {
            each: trouble.error
            for each, trouble in host.member.router.assignment_failures().items()
        }
    status = await status_at(host, member)
    if status is None:
        return {}
    return {PartitionId(each.partition): each.error for each in status.troubles}
