"""Leadership transfer, with a few retries.

The transferee may not know yet that it is a voter, or that a configuration change is complete. It
then does not campaign, and Raft aborts the transfer after an election timeout. No transfer starts
during a configuration change. Retries are few, because each failed one blocks proposals for an
election timeout.
"""

import asyncio
from contextlib import suppress
from typing import Protocol

from parti_shard.errors import Reason, refuse
from parti_shard.ids import NO_MEMBER, MemberId
from parti_shard.member.member import Member
from parti_sidecar.running.outcomes import OUTCOME_TIMEOUT_S, Outcomes, not_known

OFFERS_MAX = 3


class TransferSidecar(Protocol):
    """The part of the driver that a leadership transfer uses."""

    def touch(self) -> None: ...
    def leader(self) -> MemberId: ...


async def transfer_leader(
    sidecar: TransferSidecar, member: Member, outcomes: Outcomes, to: MemberId
) -> MemberId:
    """Transfer leadership to a voter (NO_MEMBER: the best one) and return the new leader.

    Raises PartiError: CONFLICT, or DEADLINE_EXCEEDED if no other member took over.
    """
    if to == member.me:
        return to
    if to != NO_MEMBER and to not in member.replica.conf_state.voters:
        refuse(Reason.CONFLICT, "only a voter can lead")
    if not member.leads_others:
        refuse(Reason.CONFLICT, "no other member votes")

    def is_over() -> bool:
        return sidecar.leader() not in (NO_MEMBER, member.me)

    def may_continue() -> bool:
        return is_over() or member.may_offer_leadership

    with suppress(TimeoutError):
        async with asyncio.timeout(OUTCOME_TIMEOUT_S):
            await outcomes.until(may_continue)
            for _ in range(OFFERS_MAX):
                if not is_over():
                    member.transfer_leader(to)
                    sidecar.touch()
                    await outcomes.until(may_continue)
    if not is_over():
        raise not_known("no other leader yet")
    return sidecar.leader()
