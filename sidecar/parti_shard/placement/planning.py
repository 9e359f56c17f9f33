"""Compute the required moves from the table and the members' standings, also for dry runs."""

import re
from collections.abc import Mapping
from collections.abc import Set as AbstractSet

import msgspec

from parti_shard.ids import NO_MEMBER, MemberId, PartitionId, SessionId
from parti_shard.levels import FORMER_OWNERS_LEVEL
from parti_shard.placement.eligibility import Standing, receivers
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.commands import Cause
from parti_shard.state_machine.policy import Strategy
from parti_shard.state_machine.table import Phase, Table
from parti_shard.state_machine.table_state import REVOKING

_BALANCING = (Strategy.BALANCED, Strategy.ORDINAL)
_NUMBER = re.compile(r"[0-9]+$")


class PlannedMove(msgspec.Struct, frozen=True, gc=False):
    """A partition's move from `source` (0: unowned) to `target` (0: no member can own it)."""

    partition: PartitionId
    source: MemberId
    target: MemberId
    cause: Cause


class Plan(msgspec.Struct, frozen=True):
    """The moves that placement wants. `targets` has the owner of every partition that it placed."""

    targets: dict[PartitionId, MemberId]
    orphans: list[PlannedMove]
    urgent: list[PlannedMove]  # manual moves, drains, returns and splits; rate-limited
    improving: list[PlannedMove]  # rebalancing; debounced and rate-limited


class PlanInputs(msgspec.Struct, frozen=True):
    """What a plan depends on besides the table."""

    standings: dict[MemberId, Standing]
    # Sessions that are about to expire; their partitions count as unowned.
    ended: AbstractSet[SessionId] = frozenset()
    # Partitions released by owners that cannot own them again.
    released: AbstractSet[PartitionId] = frozenset()
    cooling: frozenset[PartitionId] = frozenset()  # Partitions that moved recently.
    # Partitions with a valid announced move; like revoked ones, they count for their targets.
    announced: AbstractSet[PartitionId] = frozenset()
    load: list[int] | None = None
    weights: list[int] | None = None  # The total weight of the named items in each partition.
    # Partitions that do not return to a member, because its worker could not start them.
    failed: Mapping[MemberId, AbstractSet[PartitionId]] = msgspec.field(default_factory=dict)
    # Members that lost their partitions by a failure. Returns to them count as rebalancing.
    crashed: AbstractSet[MemberId] = frozenset()


def make_plan(table: Table, given: PlanInputs) -> Plan:
    """Return the moves that lead from the current owners to the desired ones."""
    problem, reserved = _problem(table, given)
    placed = place(table.policy.strategy, problem)
    targets = dict(zip(problem.partitions, placed, strict=True))
    for partition in reserved:
        del targets[partition]
    plan = Plan(targets, [], [], [])
    owners, sessions, ended = table.owner, table.session, given.ended
    for partition, target in targets.items():
        if not target or owners[partition] != target or sessions[partition] in ended:
            _classify(table, given, plan, partition, target)
    plan.urgent.extend(_splits(table, given, {move.partition for move in plan.urgent}))
    return plan


def may_split(standing: Standing | None) -> bool:
    """Return whether an owner may split its partitions, by which it gains no keys."""
    has_suspects = standing is not None and standing.has_suspects
    return has_suspects or standing in (Standing.RECEIVES, Standing.CORDONED)


def _splits(table: Table, given: PlanInputs, moving: set[PartitionId]) -> list[PlannedMove]:
    """Return a move of each unsplit parent to its current owner: any grant splits a parent."""
    return [
        PlannedMove(parent, table.owner[parent], table.owner[parent], Cause.SPLIT)
        for parent in sorted(table.splits.pending - moving - given.announced)
        if table.phase[parent] == Phase.OWNED and may_split(given.standings[table.owner[parent]])
    ]


def _problem(table: Table, given: PlanInputs) -> tuple[Problem, list[PartitionId]]:
    """Build the placement input, without the partitions that stay with a non-receiving owner.

    Partitions of a cordoned member that does receive are included as pins, so that new partitions
    are spread evenly.

    Also return the reserved partitions, which stay with a non-receiving owner but count for their
    former one. A rolling update would otherwise fill that member with other members' partitions.
    """
    standings = given.standings
    receives = receivers(standings)
    keep = {member for member, standing in standings.items() if standing.keeps}
    pins = {p: member for p, member in _pins(table, receives | keep).items() if member in receives}
    former = _former_owners(table, given, receives | keep)
    partitions, current, last, reserved = [], [], [], []
    unborn, ended, released = table.splits.unborn, given.ended, given.released
    for partition in map(PartitionId, range(table.partitions)):
        if partition in unborn:
            continue
        owner = table.owner[partition]
        if table.session[partition] in ended or partition in released:
            owner = NO_MEMBER
        elif table.phase[partition] == REVOKING or partition in given.announced:
            owner = table.target[partition]
        elif owner in keep and owner in receives:
            pins[partition] = owner
        elif owner in keep and partition not in pins:
            if standings.get(former.get(partition, NO_MEMBER)) is not Standing.RECEIVES:
                continue
            pins[partition] = former[partition]
            reserved.append(partition)
        partitions.append(partition)
        current.append(owner if owner in receives else NO_MEMBER)
        last.append(table.owner[partition] or table.last_owner(partition))
    problem = Problem(
        partitions=partitions,
        current=current,
        last=last,
        capacity={member: table.members[member].capacity for member in sorted(receives)},
        pins=pins,
        load=[given.load[p] for p in partitions] if given.load else None,
        reluctant=given.cooling,
        weights=_weights(table, given.weights, partitions),
        former=former,
    )
    return problem, reserved


def _pins(table: Table, keeping: AbstractSet[MemberId]) -> Mapping[PartitionId, MemberId]:
    """Return the manual pins, and under them those of the strategy `ordinal`.

    That pins partition N, modulo their number, to the member whose name ends in N, and prefers the
    lowest N. Members that only keep partitions count too, so that no other member takes theirs.
    """
    if table.policy.strategy is not Strategy.ORDINAL:
        return table.pins
    endings = ((_NUMBER.search(table.members[member].name), member) for member in keeping)
    numbered = sorted(((int(found[0]), member) for found, member in endings if found), reverse=True)
    derived = {PartitionId(number % table.partitions): member for number, member in numbered}
    return derived | {p: member for p, member in table.pins.items() if member in keeping}


def _former_owners(
    table: Table, given: PlanInputs, keeping: AbstractSet[MemberId]
) -> dict[PartitionId, MemberId]:
    """Return the former owners of the partitions that are displaced, or are about to be."""
    if table.level < FORMER_OWNERS_LEVEL or table.policy.strategy not in _BALANCING:
        return {}
    former = dict(table.former)
    for partition in map(PartitionId, range(table.partitions)):
        is_lost = table.owner[partition] not in keeping or table.session[partition] in given.ended
        if is_lost and table.last_owner(partition):
            former.setdefault(partition, table.last_owner(partition))
    return {p: member for p, member in former.items() if p not in given.failed.get(member, ())}


def _weights(
    table: Table, sums: list[int] | None, partitions: list[PartitionId]
) -> list[int] | None:
    """Return each partition's item weight. A partition that a split has not divided yet also
    carries the weight of its future partitions.
    """
    # The weights are unknown, or predate a split that has just begun.
    if sums is None or len(sums) != table.partitions:
        return None
    carried = list(sums)
    for child, parent in table.splits.unborn.items():
        carried[parent] += sums[child]
    return [carried[partition] for partition in partitions]


def _classify(
    table: Table, given: PlanInputs, plan: Plan, partition: PartitionId, target: MemberId
) -> None:
    owner = table.owner[partition]
    if table.phase[partition] == Phase.FREE:
        plan.orphans.append(PlannedMove(partition, NO_MEMBER, target, Cause.ORPHAN))
    elif table.session[partition] in given.ended:
        plan.orphans.append(PlannedMove(partition, owner, target, Cause.EXPIRED))
    elif (
        table.phase[partition] == Phase.OWNED
        and owner != target
        and partition not in given.announced
    ):
        cause = _cause(table, given, partition, target)
        move = PlannedMove(partition, owner, target, cause)
        # A roll drains the next member at once, to members that still hold the last one's share.
        returns = table.policy.rebalance and table.former.get(partition) == target
        if cause is not Cause.REBALANCE or (returns and target not in given.crashed):
            plan.urgent.append(move)
        elif partition not in given.cooling:
            plan.improving.append(move)


def _cause(table: Table, given: PlanInputs, partition: PartitionId, target: MemberId) -> Cause:
    if target != NO_MEMBER and table.pins.get(partition) == target:
        return Cause.MANUAL
    if given.standings[table.owner[partition]] is Standing.SHEDS:
        return Cause.DRAIN
    return Cause.REBALANCE
