"""Sets members' intents at the leader, and refuses those that would leave no member to serve.

Only the leader knows which members have a worker, so the table's rules cannot decide this. The
decision is still free of races. Changes take turns, and each checked one first waits for the whole
log, because a change whose caller has given up may still commit.
"""

import asyncio
from typing import Final

from parti_common.text.problems import ProblemKind, has_problem
from parti_shard.errors import Reason, refuse
from parti_shard.ids import LogIndex, MemberId
from parti_shard.member.member import Member
from parti_shard.placement.eligibility import Standing, is_last_to_serve
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import Intent, Require, SetIntent
from parti_shard.state_machine.table import Table
from parti_sidecar.running.sidecar import RunningSidecar
from parti_sidecar.traffic.survey import Survey

# How long a new leader waits for the members' first reports, before it decides without them.
REPORTS_WAIT_S: Final = 3.0
NAMED_MAX: Final = 3
_POLL_S: Final = 0.02
_NO_CHANGE: Final = Require(LogIndex(1 << 60))


class IntentChanges:
    """The leader's changes of intents, one at a time."""

    def __init__(self, sidecar: RunningSidecar, survey: Survey) -> None:
        self._sidecar = sidecar
        self._survey = survey
        self._turn = asyncio.Lock()

    async def apply(self, command: SetIntent, expected_config_index: int, *, force: bool) -> None:
        """Commit the intent. Raises PartiError; `force` lets the last serving member go."""
        async with self._turn:
            is_checked = command.intent >= Intent.DRAIN and not force
            if is_checked:
                await self._sidecar.propose(_NO_CHANGE)
            if command.intent is Intent.REMOVE:
                _check_others_stay(command.member, self._leader().table)
            if is_checked and (obstacle := await self._why_needed(command)):
                refuse(Reason.CONFLICT, obstacle)
            await self._sidecar.propose(command, expected_config_index=expected_config_index)

    async def _why_needed(self, command: SetIntent) -> str:
        """Return why the cluster cannot do without the member, with the remedy; else ""."""
        leaving, now_s = command.member, asyncio.get_running_loop().time
        until_s = now_s() + REPORTS_WAIT_S
        while True:
            leader = self._leader()
            judged = leader.coordinator.judge_now()
            standings = {member: standing for member, (standing, _) in judged.items()}
            if not is_last_to_serve(leaving, standings):
                if _is_last_in_service(leaving, leader.table) and await self._needs_workers():
                    break
                return ""
            if Standing.UNHEARD not in standings.values() or now_s() >= until_s:
                break
            await asyncio.sleep(_POLL_S)
        others = [
            f"{record.name} {judged[member][1]}"
            for member, record in leader.table.members.items()
            if member != leaving and not is_sender(record.name)
        ]
        more = f", and {len(others) - NAMED_MAX} more" if len(others) > NAMED_MAX else ""
        why = f" ({', '.join(sorted(others)[:NAMED_MAX])}{more})" if others else ""
        return (
            f"{leader.table.members[leaving].name} is the last member that can serve partitions"
            f"{why}, so every call would fail without it. First uncordon, repair or add another"
            f" member, or use `parti {command.intent.name.lower()} --force`"
        )

    async def _needs_workers(self) -> bool:
        """Return whether the cluster is used for more than its store."""
        if any(self._leader().table.epoch):
            return True
        members = (await self._survey.cluster()).members
        return any(has_problem(each, ProblemKind.NO_OWNER) for each in members)

    def _leader(self) -> Member:
        member = self._sidecar.member
        if member is None or not member.is_leader:
            refuse(Reason.NO_LEADER, "this member does not lead any more")
        return member


def _is_last_in_service(leaving: MemberId, table: Table) -> bool:
    """Return whether no other member would serve, even if all workers were repaired."""
    in_service = [
        member
        for member, record in table.members.items()
        if record.session and record.intent < Intent.DRAIN and not record.router_only
    ]
    return in_service == [leaving]


def _check_others_stay(leaving: MemberId, table: Table) -> None:
    """Refuse to remove the last member: none would be left to take over or to commit the change."""
    others = (record for member, record in table.members.items() if member != leaving)
    if all(record.intent is Intent.REMOVE or is_sender(record.name) for record in others):
        text = (
            f"{table.members[leaving].name} is the last remaining member and cannot be removed:"
            " let another join first, or shut the cluster down: stop its processes and delete their"
            " data"
        )
        refuse(Reason.CONFLICT, text)
