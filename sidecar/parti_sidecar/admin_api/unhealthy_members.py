"""Finds the unhealthy members that bear on a partition, for `parti explain`.

To the leader, a member that has given up its partitions merely has no worker. The reason is fetched
from the member on demand.
"""

import asyncio

from parti_proto import admin_pb2
from parti_shard.ids import MemberId, PartitionId
from parti_shard.member.member import Member
from parti_sidecar.peer_api.member_calls import CALLS_AT_ONCE, status_at
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.worker_health import unhealthy_text, worker_health


async def explain_unhealthy(
    sidecar: RunningSidecar, leader: Member, partition: PartitionId
) -> list[str]:
    """Return a sentence on the owner if it is unhealthy, and on each member that has given up."""
    if not leader.router.health.failover_ms:
        return []
    table = leader.table
    names = {
        member: record.name
        for member, record in table.members.items()
        if record.session and not record.router_only
        if member == table.owner[partition] or _reports_no_worker(leader, member)
    }
    asked = list(names)[:CALLS_AT_ONCE]
    answers = await asyncio.gather(*(_health_at(sidecar, leader, each) for each in asked))
    return [
        f"{names[member]} {unhealthy_text(health)}."
        for member, health in zip(asked, answers, strict=True)
        if health is not None and health.unhealthy
    ]


def _reports_no_worker(leader: Member, member: MemberId) -> bool:
    report = leader.last_report(member)
    return report is not None and not report.worker_ready


async def _health_at(
    sidecar: RunningSidecar, leader: Member, member: MemberId
) -> admin_pb2.WorkerHealth | None:
    if member == leader.me:
        return worker_health(leader, sidecar.now_ms())
    status = await status_at(sidecar, member)
    return None if status is None else status.worker_health
