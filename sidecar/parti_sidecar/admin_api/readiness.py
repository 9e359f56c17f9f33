"""Asks members directly about their worker and their problems, for `ListMembers`.

A member reports a lost worker to the leader only after a grace period, because the report moves
partitions. Users who list the members should see the loss at once.
"""

import asyncio
from contextlib import suppress

from parti_common.text.problems import unanswered
from parti_proto import admin_pb2
from parti_shard.ids import MemberId
from parti_sidecar.app_api.table_messages import member_name, table_of
from parti_sidecar.peer_api.member_calls import (
    ASK_TIMEOUT_S,
    CALLS_AT_ONCE,
    PATIENT_ASK_S,
    status_at,
)
from parti_sidecar.running.sidecar import RunningSidecar

ALIVE_MS = 2_000


async def ask_members(
    sidecar: RunningSidecar,
    reply: admin_pb2.ListMembersReply,
    own_status: admin_pb2.Status,
    remaining_s: float | None,
) -> None:
    """Fill in each member's `health`, and clear `ready` for those that report no worker.

    A member that does not answer keeps the leader's value of `ready`.
    """
    calls, loop = asyncio.Semaphore(CALLS_AT_ONCE), asyncio.get_running_loop()
    silent = unanswered(member_name(table_of(sidecar), sidecar.me))
    # Limit the wait, so that the caller gets the member list in time even if a member is frozen.
    allowed_s = PATIENT_ASK_S if remaining_s is None else min(PATIENT_ASK_S, remaining_s / 2)
    began_s, usual_s = loop.time(), min(allowed_s, ASK_TIMEOUT_S)

    async def ask(row: admin_pb2.Member) -> None:
        if row.member_id == sidecar.me:
            _fill(row, own_status)
            return
        # A member that keeps reaching the leader gets more time, so that it can name a lack of CPU.
        patient = bool(row.session) and 0 <= row.last_heard_ms < ALIVE_MS
        with suppress(TimeoutError):
            async with asyncio.timeout_at(began_s + (allowed_s if patient else usual_s)), calls:
                if (
                    loop.time() < began_s + usual_s / 2
                ):  # one that is asked later has no fair chance
                    row.health.CopyFrom(silent)
                member = MemberId(row.member_id)
                if status := await status_at(sidecar, member, health=True, patient=patient):
                    _fill(row, status)

    await asyncio.gather(*map(ask, reply.members))


def _fill(row: admin_pb2.Member, status: admin_pb2.Status) -> None:
    row.ready = row.ready and status.worker_attached
    row.ClearField("health")
    if status.HasField("health"):
        row.health.CopyFrom(status.health)
