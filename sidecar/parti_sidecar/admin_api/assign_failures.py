"""Collects the errors of workers that failed to accept an assigned partition.

Members report only the partition numbers to the leader. The error texts are fetched from the
members on demand.
"""

import asyncio
from collections.abc import Iterable

from parti_proto import admin_pb2
from parti_shard.ids import MemberId, PartitionId
from parti_shard.member.member import Member
from parti_sidecar.peer_api.member_calls import status_at
from parti_sidecar.running.sidecar import RunningSidecar

REPORTED_MAX = 100  # a status lists only the newest failures

Errors = dict[PartitionId, str]


def fill_assign_failures(status: admin_pb2.Status, member: Member) -> None:
    """Add the local worker's failed and undecided partition assignments to `status`."""
    status.partitions_starting = member.router.partitions_starting()
    for partition, failed in list(member.router.assignment_failures().items())[:REPORTED_MAX]:
        status.troubles.add(partition=partition, failures=failed.failures, error=failed.error)


async def errors_at(sidecar: RunningSidecar, members: Iterable[MemberId]) -> dict[MemberId, Errors]:
    """Fetch the assignment errors of these members; empty for a member that does not answer."""
    asked = list(members)
    errors = await asyncio.gather(*(_errors_at(sidecar, member) for member in asked))
    return dict(zip(asked, errors, strict=True))


async def _errors_at(sidecar: RunningSidecar, member: MemberId) -> Errors:
    if member == sidecar.me and sidecar.member is not None:
        return {
            each: failed.error
            for each, failed in sidecar.member.router.assignment_failures().items()
        }
    status = await status_at(sidecar, member)
    if status is None:
        return {}
    return {PartitionId(each.partition): each.error for each in status.troubles}
