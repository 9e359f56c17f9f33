"""What each member may do with partitions now, and why, as the leader sees it."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum

import msgspec

from parti_shard.ids import LogIndex, MemberId, PartitionId, SessionId
from parti_shard.state_machine.commands import Intent, MemberRecord
from parti_shard.state_machine.table_state import TableState


class Standing(IntEnum):
    """A member's part in placement."""

    RECEIVES = 0  # may be given partitions
    UNHEARD = 1  # keeps what it has until it reports to this leader, or its session ends
    CORDONED = 2  # keeps what it has, receives what nobody else can own
    KEEPS = 3  # stays with what it has, receives none
    SHEDS = 4  # what it has moves away

    @property
    def keeps(self) -> bool:
        return self in (Standing.UNHEARD, Standing.CORDONED, Standing.KEEPS)


class Report(msgspec.Struct, frozen=True):
    """What a member said of itself in its newest renewal."""

    session: SessionId
    worker_ready: bool
    draining: bool
    applied_index: LogIndex
    at_ms: int
    deaf: bool = False  # it sends, but has had no lease for long
    not_taken: frozenset[PartitionId] = frozenset()  # its application failed to, several times


def judge(record: MemberRecord, report: Report | None, *, stopped: bool) -> tuple[Standing, str]:
    """Return a member's standing and the reason, as the end of a sentence about it.

    A member that has not reported to this leader yet keeps what it has: not knowing is no reason
    to move anything.
    """
    if not record.session:
        return Standing.KEEPS, "has no open session"
    if stopped:
        return Standing.KEEPS, "waits for its session to expire"
    if record.intent in (Intent.DRAIN, Intent.REMOVE):
        return Standing.SHEDS, "is being drained"
    if record.router_only:
        return Standing.SHEDS, "only routes"
    if report is None or report.session != record.session:
        return Standing.UNHEARD, "has not reported to this leader yet"
    if report.draining:
        return Standing.SHEDS, "is shutting down"
    if not report.worker_ready:
        return Standing.SHEDS, "has no worker"
    if report.deaf:
        return Standing.KEEPS, "gets no lease: answers do not reach it, or its table lags behind"
    if record.intent is Intent.CORDON:
        return Standing.CORDONED, "is cordoned"
    return Standing.RECEIVES, "may own partitions"


def receivers(standings: Mapping[MemberId, Standing]) -> frozenset[MemberId]:
    """Return who may be given partitions.

    A partition without an owner is worse than a cordon that is not kept: where nobody else can own
    partitions, cordoned members do. A member that has not reported yet may be that somebody.
    """
    found = frozenset(m for m, standing in standings.items() if standing is Standing.RECEIVES)
    if found or Standing.UNHEARD in standings.values():
        return found
    return frozenset(m for m, standing in standings.items() if standing is Standing.CORDONED)


def may_be_urgent(table: TableState, standings: Mapping[MemberId, Standing]) -> bool:
    """Whether a plan could hold a manual move, a drain or a split; far cheaper than making one."""
    shedding = {member for member, standing in standings.items() if standing is Standing.SHEDS}
    pinned_away = any(table.owner[partition] != member for partition, member in table.pins.items())
    return pinned_away or bool(table.splits.pending) or not shedding.isdisjoint(table.owner)
