"""Balanced placement by measured load: few moves, and none for a small gain.

Unowned partitions are placed first, heaviest first, each on the member with the least load per
capacity. Then, while the heaviest member carries more than 115 % of its fair share, a partition
moves to the lightest member. It is the largest one that leaves the source at or above its share and
the target within 115 %, because all moves cost the same. A budget limits the moves per plan.

A member below 75 % of its share, such as a new one, is filled to 95 % outside that budget. A
partition that outweighs a member's share is left out of the shares, together with one member. Its
neighbours therefore move away, and it stays alone.

Each partition weighs its load plus a tenth of the mean, so that idle partitions spread too. That
addition is at least `IDLE_MESSAGES`, so that random light traffic moves nothing.
"""

from bisect import bisect_right, insort
from heapq import heapify, heapreplace, nlargest

from parti_shard.ids import MemberId
from parti_shard.placement.balanced import Slots
from parti_shard.placement.returns import with_returns

HOT_PERCENT = 115
COLD_PERCENT = 75
FILLED_PERCENT = 95
BUDGET_PERCENT = 9  # One plan moves at most this percentage of all partitions.
IDLE_SHARE = 10  # an idle partition weighs the mean load divided by this
IDLE_MESSAGES = 10
_SCALE = 1_000


def balance_load(slots: Slots, load: list[int], reluctant: list[bool]) -> list[MemberId]:
    """Return an owner for each partition. Pinned and `reluctant` ones keep their owners."""
    floor = max(_SCALE * sum(load) // (len(load) * IDLE_SHARE), _SCALE * IDLE_MESSAGES)
    weights = [_SCALE * value + floor for value in load]
    return with_returns(_balance, slots, weights, reluctant)


def _balance(slots: Slots, weights: list[int], reluctant: list[bool]) -> list[MemberId]:
    placed = [
        chosen or (current if current in slots.capacity else MemberId(0))
        for chosen, current in zip(slots.chosen, slots.current, strict=True)
    ]
    carried = dict.fromkeys(slots.capacity, 0)
    for member, weight in zip(placed, weights, strict=True):
        if member:
            carried[member] += weight
    _place_orphans(slots, placed, weights, carried)
    movable: dict[MemberId, list[tuple[int, int]]] = {member: [] for member in slots.capacity}
    for slot in sorted(range(len(placed)), key=weights.__getitem__):
        if not slots.chosen[slot] and not reluctant[slot]:
            movable[placed[slot]].append((weights[slot], slot))
    _even_out(placed, carried, _fair_shares(weights, slots.capacity), movable)
    return placed


def _place_orphans(
    slots: Slots, placed: list[MemberId], weights: list[int], carried: dict[MemberId, int]
) -> None:
    orphans = [slot for slot, member in enumerate(placed) if not member]
    orphans.sort(key=lambda slot: (-weights[slot], slot))
    scale = max(slots.capacity.values())
    heap = [(carried[m] * scale // own, m) for m, own in slots.capacity.items()]
    heapify(heap)
    for slot in orphans:
        _, member = heap[0]
        placed[slot] = member
        carried[member] += weights[slot]
        heapreplace(heap, (carried[member] * scale // slots.capacity[member], member))


def _fair_shares(weights: list[int], capacity: dict[MemberId, int]) -> dict[MemberId, int]:
    """Return each member's share, leaving out partitions that need a member to themselves."""
    total, sizes = sum(weights), sorted(capacity.values())
    for weight in nlargest(len(sizes) - 1, weights):
        if weight * sum(sizes) <= total * sizes[-1]:
            break
        total -= weight
        sizes.pop()
    shared = sum(sizes)
    return {member: max(total * own // shared, 1) for member, own in capacity.items()}


def _even_out(
    placed: list[MemberId],
    carried: dict[MemberId, int],
    fair: dict[MemberId, int],
    movable: dict[MemberId, list[tuple[int, int]]],
) -> None:
    """Move partitions from the most to the least loaded member until no member is far above its
    fair share and none that is being filled is far below it.
    """

    def fullness(member: MemberId) -> tuple[int, MemberId]:
        return carried[member] * _SCALE // fair[member], member

    filling = {member for member in carried if carried[member] * 100 < fair[member] * COLD_PERCENT}
    # Members none of whose partitions fits on the least loaded member.
    stuck: set[MemberId] = set()
    budget = max(len(placed) * BUDGET_PERCENT // 100, 1)
    while budget and len(stuck) < len(carried):
        hot, cold = max(carried.keys() - stuck, key=fullness), min(carried, key=fullness)
        fills = cold in filling and carried[cold] * 100 < fair[cold] * FILLED_PERCENT
        if fills:  # Move at most the weight that makes both members equally full.
            excess = carried[hot] * fair[cold] - carried[cold] * fair[hot]
            gap = excess // (fair[hot] + fair[cold])
        elif carried[hot] * 100 > fair[hot] * HOT_PERCENT:
            gap = carried[hot] - fair[hot]
        else:
            return
        gap = min(gap, fair[cold] * HOT_PERCENT // 100 - carried[cold])
        position = bisect_right(movable[hot], (gap, len(placed))) - 1
        if position < 0:
            stuck.add(hot)
            continue
        budget -= not fills
        weight, slot = movable[hot].pop(position)
        insort(movable[cold], (weight, slot))
        placed[slot] = cold
        carried[hot] -= weight
        carried[cold] += weight
