"""Placement strategies: pure functions that choose an owner for each partition.

`place` is deterministic, so every leader gets the same answer for the same `Problem`. Pinned
partitions go to their member and the others are placed around them. The coordinator decides when
and how fast to act on the result.
"""

from collections.abc import Callable

import msgspec

from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.placement.balanced import Slots, balance
from parti_shard.placement.balanced_by_load import balance_load
from parti_shard.placement.balanced_by_weight import balance_weights
from parti_shard.placement.hash_ring import place_on_bounded_ring, place_on_ring
from parti_shard.state_machine.policy import Strategy

LOAD_OF_WEIGHT = 10  # load is counted per ten seconds; weight 1 is one message a second


class Problem(msgspec.Struct, frozen=True):
    """The input of placement. All lists are parallel, with one element per partition."""

    partitions: list[PartitionId]  # the ones to be placed, ascending
    current: list[MemberId]  # Each partition's current owner; 0 if it has none.
    last: list[MemberId]  # Each partition's previous owner, which is preferred in a tie.
    # The capacity, at least 1, of each member that may own partitions.
    capacity: dict[MemberId, int]
    pins: dict[PartitionId, MemberId] = msgspec.field(default_factory=dict)
    # Each partition's message rate; None if all partitions weigh the same.
    load: list[int] | None = None
    # Partitions that moved recently, so that others are moved first.
    reluctant: frozenset[PartitionId] = frozenset()
    # The total weight of each partition's named items; None without items.
    weights: list[int] | None = None
    # The members that displaced partitions are to return to, including absent ones.
    former: dict[PartitionId, MemberId] = msgspec.field(default_factory=dict)


def place(strategy: Strategy, problem: Problem) -> list[MemberId]:
    """Return the member that should own each partition; 0 if no member may own any."""
    if not problem.capacity:
        return [NO_MEMBER] * len(problem.partitions)
    chosen = [problem.pins.get(partition, NO_MEMBER) for partition in problem.partitions]
    chosen = [member if member in problem.capacity else NO_MEMBER for member in chosen]
    return _STRATEGIES[strategy](problem, chosen)


def _balanced(problem: Problem, chosen: list[MemberId]) -> list[MemberId]:
    former = {s: problem.former[p] for s, p in enumerate(problem.partitions) if p in problem.former}
    slots = Slots(chosen, problem.current, problem.last, problem.capacity, former)
    load, weights = problem.load, problem.weights
    if load is not None and weights is not None:
        load = [own + LOAD_OF_WEIGHT * weight for own, weight in zip(load, weights, strict=True)]
    reluctant = [partition in problem.reluctant for partition in problem.partitions]
    if load is not None and any(load):
        return balance_load(slots, load, reluctant)
    if weights is not None:
        return balance_weights(slots, weights, reluctant)
    return balance(slots, reluctant)


def _consistent_hash(problem: Problem, chosen: list[MemberId]) -> list[MemberId]:
    return place_on_ring(problem.partitions, chosen, sorted(problem.capacity))


def _weighted_consistent_hash(problem: Problem, chosen: list[MemberId]) -> list[MemberId]:
    return place_on_bounded_ring(problem.partitions, chosen, problem.capacity)


def _round_robin(problem: Problem, chosen: list[MemberId]) -> list[MemberId]:
    members = sorted(problem.capacity)
    return [
        pinned or members[partition % len(members)]
        for partition, pinned in zip(problem.partitions, chosen, strict=True)
    ]


_STRATEGIES: dict[Strategy, Callable[[Problem, list[MemberId]], list[MemberId]]] = {
    Strategy.BALANCED: _balanced,
    Strategy.CONSISTENT_HASH: _consistent_hash,
    Strategy.WEIGHTED_CONSISTENT_HASH: _weighted_consistent_hash,
    Strategy.ROUND_ROBIN: _round_robin,
    Strategy.ORDINAL: _balanced,  # around the pins that planning derives from the members' names
}
