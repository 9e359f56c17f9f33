"""Hands over a member's partitions, vote and leadership before its process exits.

`prepare` keeps the session, so the member still routes its application's messages. It repeats until
nothing is left, because an election may make the member the leader again. `leave` tries once and
then closes the session; if the transfer fails, the others elect a leader later.

The leader moves the vote as soon as it hears of the drain. The member only waits for that, at most
until VOTE_WAIT_MS after the drain began. It then stops as a voter, which is safe.

When a whole cluster is stopped, idle voters would leave first and end the leases of the members
that still hand over. So `keep_quorum` holds back the voters that are needed. If the quorum is lost
anyway, a member with no leader and no lease is "stranded": it waits STRANDED_MS and then gives up.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Protocol

from parti_common.logs import event
from parti_shard.errors import PartiError
from parti_shard.ids import NO_MEMBER
from parti_shard.member.member import Member
from parti_shard.member.own_vote import has_handovers, is_vote_needed, may_hand_over_vote
from parti_sidecar.membership.leader_transfer import TransferSidecar, transfer_leader
from parti_sidecar.running.outcomes import Outcomes

HAND_OVER_AGAIN_S = 0.5
# A draining member gives up after it has had no leader and no lease for this long, which is longer
# than an election takes.
STRANDED_MS = 3_000
VOTE_WAIT_MS = 5_000  # or half of `drain_ms`, if that is less
# A needed voter stays this long before and after other members' handovers, so that these can reach
# the table, and their members can close their sessions.
QUORUM_MARGIN_MS = 1_000

_log = logging.getLogger(__name__)


class LeavingSidecar(TransferSidecar, Protocol):
    """The part of the driver that draining uses."""

    def now_ms(self) -> int: ...
    def leading_member(self) -> Member: ...


class Leaving:
    """Drains one member. The methods have no timeout; callers must set one."""

    def __init__(
        self, sidecar: LeavingSidecar, member: Member, outcomes: Outcomes, drain_ms: int
    ) -> None:
        self._sidecar = sidecar
        self._member = member
        self._outcomes = outcomes
        self._alone_since_ms: int | None = None
        self._is_stopping = False
        self._vote_wait_ms = min(VOTE_WAIT_MS, drain_ms // 2)
        self._vote_until_ms = 0
        self._was_vote_needed = False  # when the drain began

    async def prepare(self) -> str:
        """Hand over partitions and leadership until done or until the quorum is lost; describe what
        remains.
        """
        await self.hand_over_partitions()
        await self._wait_for_vote()
        while not self._member.drained and not self._is_stranded():
            if not await self._hand_over_leadership():
                await asyncio.sleep(HAND_OVER_AGAIN_S)
            await self.hand_over_partitions()
        return remaining(self._member)

    async def leave(self) -> str:
        """Hand over partitions and leadership, close the session, and describe what remains.

        Origins stop waiting for this member's answers when its session ends, so the caller must
        first make sure that they have read them.
        """
        member = self._member
        await self.hand_over_partitions()
        await self._wait_for_vote()
        if member.leads_others:
            await self._hand_over_leadership()
        member.close_session(self._sidecar.now_ms())
        self._sidecar.touch()
        await self._until(lambda: member.session.is_closed)
        # The leader may have promoted this member just before it heard of the drain.
        if not await self._wait_for_vote():
            event(_log, "the vote was not handed over", level=logging.WARNING)
        return remaining(member)

    async def keep_quorum(self) -> None:
        """After `leave`, wait while other members hand over partitions and need this vote."""
        # If the vote has become necessary during the drain, other voters are stopping too.
        until_ms = self._sidecar.now_ms() + (0 if self._was_vote_needed else QUORUM_MARGIN_MS)

        def may_stop() -> bool:
            nonlocal until_ms
            now_ms = self._sidecar.now_ms()
            if has_handovers(self._member.table):
                until_ms = now_ms + QUORUM_MARGIN_MS
            return now_ms >= until_ms or not self._is_vote_needed()

        if not may_stop():
            event(_log, "keeping the quorum while other members hand over")
            await self._until(may_stop)

    async def stranded(self) -> None:
        """Wait until this member has had neither a leader nor a lease for STRANDED_MS."""
        await self._outcomes.until(self._is_stranded)

    async def hand_over_partitions(self) -> None:
        """Release all partitions; routing and Raft continue."""
        self._is_stopping = True
        self.begin()
        await self.partitions_handed_over()

    def begin(self) -> None:
        """Begin to release all partitions."""
        member = self._member
        if not member.session.draining:
            member.session.draining = True
            self._vote_until_ms = self._sidecar.now_ms() + self._vote_wait_ms
            self._was_vote_needed = self._is_vote_needed()
            event(_log, "handing over partitions", owned=member.table.owner.count(member.me))
        self._sidecar.touch()

    def cancel(self) -> None:
        """Take partitions again after `begin`, unless this process has been told to stop."""
        if self._member.session.draining and not self._is_stopping:
            self._member.session.draining = False
            self._member.router.moves.sidecar_resumed()
            event(_log, "taking partitions again, because the sidecar was not stopped")
            self._sidecar.touch()

    async def partitions_handed_over(self) -> None:
        """Wait until the member owns nothing or is stranded."""
        await self._until(lambda: not self._member.owns_anything)

    async def _wait_for_vote(self) -> bool:
        """Wait while this member's vote may be handed over; return False if it gives up."""
        member = self._member

        def is_settled() -> bool:
            return not may_hand_over_vote(member.me, member.replica.conf_state, member.table)

        await self._until(lambda: is_settled() or self._sidecar.now_ms() >= self._vote_until_ms)
        return is_settled()

    def _is_vote_needed(self) -> bool:
        member = self._member
        return is_vote_needed(member.me, member.replica.conf_state, member.table)

    async def _until(self, condition: Callable[[], bool]) -> None:
        await self._outcomes.until(lambda: condition() or self._is_stranded())

    def _is_stranded(self) -> bool:
        now_ms = self._sidecar.now_ms()
        if self._sidecar.leader() != NO_MEMBER or self._member.lease_remaining_ms(now_ms) > 0:
            self._alone_since_ms = None
            return False
        if self._alone_since_ms is None:
            self._alone_since_ms = now_ms
        return now_ms - self._alone_since_ms >= STRANDED_MS

    async def _hand_over_leadership(self) -> bool:
        try:
            member = self._sidecar.leading_member()
            await transfer_leader(self._sidecar, member, self._outcomes, NO_MEMBER)
        except PartiError as error:
            event(_log, "leadership was not handed over", reason=error.failure.message)
            return False
        return True


def remaining(member: Member) -> str:
    """Describe what the member has not handed over yet; empty if nothing."""
    left = []
    owned = member.table.owner.count(member.me)
    if owned:
        left.append(f"it owns {owned} partitions")
    if member.leads_others:
        left.append("it leads")
    return " and ".join(left)
