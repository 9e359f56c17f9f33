"""Preconditions of a split. A split cannot be undone, so it is refused in case of doubt."""

import asyncio

from parti_shard.errors import Reason, refuse
from parti_shard.ids import MemberId
from parti_shard.member.member import Member
from parti_shard.state_machine.splits import split_problem
from parti_shard.state_machine.table import Table
from parti_sidecar.peer_api.member_calls import status_at
from parti_sidecar.running.sidecar import RunningSidecar

NAMED_MAX = 5  # the most members that one error message lists


def check_level(table: Table) -> None:
    """Raise PartiError below level 2, whose formats cannot hold a split."""
    if table.level < 2:
        text = (
            f"a split needs level 2, and the cluster is at level {table.level}: `parti level` "
            "says when it rises, `parti level raise` raises it now"
        )
        refuse(Reason.CONFLICT, text)


def check_number(table: Table, partitions: int) -> None:
    """Raise PartiError unless the table can be split into this many partitions now."""
    problem = split_problem(table.partitions, partitions)
    if problem:
        refuse(Reason.INVALID_ARGUMENT, problem)
    check_level(table)
    if table.splits.pending:
        text = (
            f"the split to {table.partitions} partitions is not finished: "
            f"{len(table.splits.pending)} of {table.splits.counts[-2]} are still to be divided"
        )
        refuse(Reason.CONFLICT, text)


async def check_workers(sidecar: RunningSidecar, member: Member) -> None:
    """Raise PartiError unless every worker is known to support splits.

    A worker that ignores splits could lose state or fences that it keeps by partition.
    """
    records = sorted(member.table.members.items(), key=lambda each: each[1].name)
    owners = {each: one.name for each, one in records if one.session and not one.router_only}
    found = await asyncio.gather(
        *(_split_obstacle(sidecar, member, *owner) for owner in owners.items())
    )
    doubts = [doubt for doubt in found if doubt]
    if doubts:
        more = f"; and {len(doubts) - NAMED_MAX} more" if len(doubts) > NAMED_MAX else ""
        text = (
            f"{'; '.join(doubts[:NAMED_MAX])}{more}. A split moves keys to new partitions, so "
            "each worker's on_assigned needs a parameter `lineage`. "
            "Force the split only if the application keeps no state and no fence by partition"
        )
        refuse(Reason.CONFLICT, text)


async def _split_obstacle(
    sidecar: RunningSidecar, member: Member, other: MemberId, name: str
) -> str:
    ignores, attached = not member.router.worker_follows_splits, member.router.worker_attached
    if other != member.me:
        status = await status_at(sidecar, other)
        if status is None:
            return f"{name} could not be asked about its worker"
        ignores, attached = status.worker_ignores_splits, status.worker_attached
    if ignores and not attached:
        return f"{name} has no worker that could be asked"
    return f"the worker of {name} does not follow splits" if ignores else ""
