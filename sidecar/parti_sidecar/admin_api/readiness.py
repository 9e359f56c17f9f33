"""Asks members directly whether their worker is attached, for `ListMembers`.

A member reports a lost worker to the leader only after a grace period, because the report moves
partitions. Users who list the members should see the loss at once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from parti_proto import admin_pb2
from parti_shard.ids import MemberId
from parti_sidecar.peer_api.member_calls import ASK_TIMEOUT_S, CALLS_AT_ONCE, status_at
from parti_sidecar.running.sidecar import RunningSidecar


async def confirm_ready(
    sidecar: RunningSidecar, reply: admin_pb2.ListMembersReply, remaining_s: float | None
) -> None:
    """Clear `ready` for members that report no worker. On timeout, keep the leader's value."""
    calls = asyncio.Semaphore(CALLS_AT_ONCE)

    async def confirm(row: admin_pb2.Member) -> None:
        async with calls:
            row.ready = not await _denies_worker(sidecar, MemberId(row.member_id))

    # Limit the wait, so that the caller gets the member list in time even if a member is frozen.
    allowed_s = ASK_TIMEOUT_S if remaining_s is None else min(ASK_TIMEOUT_S, remaining_s / 2)
    with suppress(TimeoutError):
        async with asyncio.timeout(allowed_s):
            await asyncio.gather(*(confirm(row) for row in reply.members if row.ready))


async def _denies_worker(sidecar: RunningSidecar, member: MemberId) -> bool:
    if member == sidecar.me and sidecar.router is not None:
        return not sidecar.router.worker_attached
    status = await status_at(sidecar, member)
    return status is not None and not status.worker_attached
