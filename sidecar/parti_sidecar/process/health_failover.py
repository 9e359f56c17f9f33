"""Drives `parti_shard/owner/health_failover.py`: gives it the time and other members' answers."""

import asyncio
import logging
from typing import Final

from parti_common.logs import event
from parti_shard.member.member import Member
from parti_shard.owner.health_failover import members_to_ask
from parti_sidecar.peer_api.status_channels import StatusChannels
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.running.worker_health import peer_health

POLL_S: Final = 0.1

_log = logging.getLogger(__name__)


async def fail_over_when_unhealthy(sidecar: RunningSidecar) -> None:
    """Give up and take partitions as the worker's health requires, until cancelled."""
    peers = StatusChannels(sidecar)
    try:
        while True:
            await asyncio.sleep(POLL_S)
            if (member := sidecar.member) is not None:
                await _decide(sidecar, member, peers)
                _carry_out(sidecar, member)
    finally:
        await peers.close()


async def _decide(sidecar: RunningSidecar, member: Member, peers: StatusChannels) -> None:
    health = member.router.health
    unowned = not health.takes_partitions and member.table.count_free() > 0
    health.tick(sidecar.now_ms(), unowned=unowned)
    if health.should_ask(sidecar.now_ms()):
        statuses = await peers.ask(members_to_ask(member.table, member.me))
        health.answered([peer_health(each) for each in statuses], sidecar.now_ms())
    elif not health.unhealthy_check(sidecar.now_ms()):
        await peers.close()


def _carry_out(sidecar: RunningSidecar, member: Member) -> None:
    if not member.router.follow_health(sidecar.now_ms()):
        return
    sidecar.settle()
    if (failure := member.router.health.given_up_for) is None:
        event(_log, "taking partitions")
    else:
        text = "giving up all partitions, because the worker is unhealthy"
        event(_log, text, level=logging.WARNING, check=failure.check, reason=failure.problem)
