"""Decide whether each member may receive, keep or must give up partitions, and why."""

from collections.abc import Mapping
from enum import IntEnum

import msgspec

from parti_shard.ids import LogIndex, MemberId, PartitionId, SessionId
from parti_shard.protocol.suspects import Suspect
from parti_shard.state_machine.commands import Intent, MemberRecord
from parti_shard.state_machine.table_state import TableState


class Standing(IntEnum):
    """Whether a member may receive and keep partitions."""

    RECEIVES = 0  # may be given partitions
    # The member has not reported to this leader yet. It keeps its partitions until it does, or
    # until its session ends.
    UNHEARD = 1
    # The member keeps its partitions and receives only those that no other member can own.
    CORDONED = 2
    KEEPS = 3  # The member keeps its partitions and receives no more.
    SHEDS = 4  # The member's partitions are moved away.
    # The member has suspects. It receives partitions only if not even a cordoned member can.
    LAST_RESORT = 5
    # The member has suspects and no worker. It releases its other partitions by itself.
    AWAITS_WORKER = 6

    @property
    def keeps(self) -> bool:
        return self not in (Standing.RECEIVES, Standing.SHEDS)

    @property
    def has_suspects(self) -> bool:
        return self in (Standing.LAST_RESORT, Standing.AWAITS_WORKER)


class Report(msgspec.Struct, frozen=True):
    """The status that a member reported in its latest renewal."""

    session: SessionId
    worker_ready: bool
    draining: bool
    applied_index: LogIndex
    at_ms: int
    # True if the member's renewals reach the leader, but it has long had no lease.
    deaf: bool = False
    # The partitions that the member's worker repeatedly failed to start.
    not_taken: frozenset[PartitionId] = frozenset()
    # The partitions that may have killed its worker. Their ages count up to `at_ms`.
    suspects: Mapping[PartitionId, Suspect] = msgspec.field(default_factory=dict)


def judge(record: MemberRecord, report: Report | None, *, stopped: bool) -> tuple[Standing, str]:
    """Return a member's standing, and the reason as a phrase to follow the member's name.

    A member that has not reported to this leader yet keeps its partitions: missing information is
    no reason to move anything.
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
    return _judge_report(report, is_cordoned=record.intent is Intent.CORDON)


def _judge_report(report: Report, *, is_cordoned: bool) -> tuple[Standing, str]:
    if report.draining:
        return Standing.SHEDS, "is shutting down"
    if not report.worker_ready:
        return Standing.AWAITS_WORKER if report.suspects else Standing.SHEDS, "has no worker"
    if report.deaf:
        return Standing.KEEPS, "gets no lease: answers do not reach it, or its table lags behind"
    if report.suspects:
        return Standing.LAST_RESORT, "keeps partitions that may have killed its worker"
    if is_cordoned:
        return Standing.CORDONED, "is cordoned"
    return Standing.RECEIVES, "may own partitions"


def receivers(standings: Mapping[MemberId, Standing]) -> frozenset[MemberId]:
    """Return the members that may be granted partitions.

    An unowned partition is worse than an ignored cordon, so cordoned members qualify if no other
    does. They do not while any member has yet to report, because that member may qualify. Members
    with suspects come last.
    """
    found = frozenset(m for m, standing in standings.items() if standing is Standing.RECEIVES)
    if found or Standing.UNHEARD in standings.values():
        return found
    fallback = (
        Standing.CORDONED if Standing.CORDONED in standings.values() else Standing.LAST_RESORT
    )
    return frozenset(m for m, standing in standings.items() if standing is fallback)


def is_last_to_serve(member: MemberId, standings: Mapping[MemberId, Standing]) -> bool:
    """Return whether the member may be able to own partitions, while no other is known to be."""
    able = (Standing.RECEIVES, Standing.CORDONED, Standing.LAST_RESORT)
    has_successor = any(each in able for other, each in standings.items() if other != member)
    return standings.get(member) in (*able, Standing.UNHEARD) and not has_successor


def may_be_urgent(table: TableState, standings: Mapping[MemberId, Standing]) -> bool:
    """Return whether a plan could contain a manual move, drain, return or split, cheaply."""
    if table.policy.rebalance and not receivers(standings).isdisjoint(table.former.values()):
        return True
    shedding = {member for member, standing in standings.items() if standing is Standing.SHEDS}
    pinned_away = any(table.owner[partition] != member for partition, member in table.pins.items())
    return pinned_away or bool(table.splits.pending) or not shedding.isdisjoint(table.owner)
