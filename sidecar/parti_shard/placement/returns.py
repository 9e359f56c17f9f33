"""Return displaced partitions to their former owners, in placement by weight or by load.

A partition is *displaced* if a stop, a drain or a failure took it from a member, its former owner.
The table forgets that member when the partition returns, and rebalancing displaces nothing. So a
partition returns at most once, and returns and rebalancing cannot oscillate.

While a member is away, the others are evened out with its partitions rather than with their own,
which would have no reason to move back.
"""

from collections import Counter
from collections.abc import Callable

from msgspec.structs import replace

from parti_shard.ids import MemberId
from parti_shard.placement.balanced import Slots

# Takes the slots, their weights, and which of them must not move; returns the owners.
Balancer = Callable[[Slots, list[int], list[bool]], list[MemberId]]

# Balancing tolerates some excess, so all partitions return if they give a member at most this
# percentage of its share, plus one partition. Otherwise they return only up to its share.
FULL_PERCENT = 110
HEAVY_PERCENT = 50  # a member makes room for a displaced partition of this percentage of its share


def with_returns(
    balancer: Balancer, slots: Slots, weights: list[int], reluctant: list[bool]
) -> list[MemberId]:
    """Return an owner for each partition, chosen in three steps.

    First, displaced partitions return to former owners that have room. Then the balancer may move
    only the remaining displaced ones. Last, it may move others to even out the rest.
    """
    if not slots.former:
        return balancer(slots, weights, reluctant)
    per_capacity = sum(weights) / sum(slots.capacity.values())
    shares = {member: per_capacity * own for member, own in slots.capacity.items()}
    slots = replace(slots, chosen=_returned(slots, weights, shares))
    fixed = [stays or slot not in slots.former for slot, stays in enumerate(reluctant)]
    placed = balancer(slots, weights, fixed)
    # The balancer was free to move a light partition away from each of these members, but did not.
    # So they exceed the others by less than that partition, and may keep what they have.
    even_enough = {
        placed[slot]
        for slot in slots.former
        if not slots.chosen[slot] and 0 < weights[slot] * 100 < shares[placed[slot]] * HEAVY_PERCENT
    }
    fixed = [stays or owner in even_enough for owner, stays in zip(placed, reluctant, strict=True)]
    return balancer(replace(slots, current=placed), weights, fixed)


def _returned(slots: Slots, weights: list[int], shares: dict[MemberId, float]) -> list[MemberId]:
    """Return the member that each partition must get, if any: its pin, or its former owner.

    A former owner takes back its lightest partitions first, as long as it has room.
    """
    chosen = list(slots.chosen)
    carried: Counter[MemberId] = Counter()
    for slot, weight in enumerate(weights):
        if chosen[slot] or slot not in slots.former:
            carried[chosen[slot] or slots.current[slot]] += weight
    displaced: dict[MemberId, list[int]] = {member: [] for member in shares}
    for slot in sorted(slots.former, key=weights.__getitem__):
        # Partitions without weight are placed by count.
        if weights[slot] and not chosen[slot] and slots.former[slot] in shares:
            displaced[slots.former[slot]].append(slot)
    for member, own in displaced.items():
        without_heaviest = carried[member] + sum(weights[slot] for slot in own[:-1])
        all_fit = without_heaviest * 100 < shares[member] * FULL_PERCENT
        for slot in own:
            carried[member] += weights[slot]
            if all_fit or carried[member] <= shares[member]:
                chosen[slot] = member
    return chosen
