"""Balanced placement by count, with the fewest moves.

Each member's quota is its share by capacity, rounded by largest remainder, so equal capacities
differ by at most one partition. Ties in rounding favour the members that already hold the most. A
member then gives up exactly the partitions beyond its quota, which is the fewest moves possible;
tests compare this with brute force.

The exception is a displaced partition (see `returns`). It goes back to its former owner if that
member's quota has room, and is otherwise the first that its current owner gives up.
"""

from collections import Counter
from collections.abc import Iterator

import msgspec

from parti_shard.ids import MemberId


class Slots(msgspec.Struct, frozen=True):
    """A placement to be completed; lists are parallel, one element per partition."""

    # The member that each partition is pinned to; 0 if it is still to be placed.
    chosen: list[MemberId]
    current: list[MemberId]
    last: list[MemberId]
    capacity: dict[MemberId, int]
    former: dict[int, MemberId]  # the former owner of each displaced partition, by slot


def balance(slots: Slots, reluctant: list[bool]) -> list[MemberId]:
    """Return an owner for each partition; `reluctant` ones are the last to be moved."""
    room = _room(slots)
    placed = list(slots.chosen)
    settled = [slot for slot in range(len(placed)) if slot not in slots.former]
    _keep_current(slots, settled, placed, room, reluctant)
    _return_to_former(slots, placed, room)
    _keep_current(slots, list(slots.former), placed, room, reluctant)
    _return_to_last(slots, placed, room)
    free = _interleaved(room)
    return [member or next(free) for member in placed]


def quotas(
    total: int,
    capacity: dict[MemberId, int],
    pinned: dict[MemberId, int],
    held: dict[MemberId, int],
) -> dict[MemberId, int]:
    """Return how many of `total` partitions each member should own.

    A member with more pinned partitions than its share gets exactly those; the others share the
    rest.
    """
    quota: dict[MemberId, int] = {}
    sharing = dict(capacity)
    while True:
        weight = sum(sharing.values())
        over = [m for m, own in sharing.items() if pinned.get(m, 0) * weight > total * own]
        if not over:
            break
        for member in over:
            quota[member] = pinned[member]
            total -= pinned[member]
            del sharing[member]
    shares = {m: divmod(total * own, weight) for m, own in sharing.items()}
    spare = total - sum(whole for whole, _ in shares.values())
    by_claim = sorted(
        shares, key=lambda m: (-shares[m][1], -(held.get(m, 0) > shares[m][0]), -held.get(m, 0), m)
    )
    for position, member in enumerate(by_claim):
        quota[member] = shares[member][0] + (position < spare)
    return quota


def _room(slots: Slots) -> dict[MemberId, int]:
    """Return how many unpinned partitions each member should own."""
    held: Counter[MemberId] = Counter()
    pinned: Counter[MemberId] = Counter()
    for slot, (chosen, current) in enumerate(zip(slots.chosen, slots.current, strict=True)):
        if chosen:
            pinned[chosen] += 1
            held[chosen] += 1
        elif slots.former.get(slot) in slots.capacity:
            held[slots.former[slot]] += 1
        elif current in slots.capacity:
            held[current] += 1
    quota = quotas(len(slots.chosen), slots.capacity, pinned, held)
    return {member: count - pinned[member] for member, count in sorted(quota.items())}


def _keep_current(
    slots: Slots,
    among: list[int],
    placed: list[MemberId],
    room: dict[MemberId, int],
    reluctant: list[bool],
) -> None:
    for wanted in (True, False):
        for slot in among:
            current = slots.current[slot]
            if reluctant[slot] is wanted and not placed[slot] and room.get(current, 0):
                placed[slot] = current
                room[current] -= 1


def _return_to_former(slots: Slots, placed: list[MemberId], room: dict[MemberId, int]) -> None:
    for slot, former in slots.former.items():
        if not placed[slot] and room.get(former, 0):
            placed[slot] = former
            room[former] -= 1


def _return_to_last(slots: Slots, placed: list[MemberId], room: dict[MemberId, int]) -> None:
    for slot, last in enumerate(slots.last):
        if not placed[slot] and slots.current[slot] not in slots.capacity and room.get(last, 0):
            placed[slot] = last
            room[last] -= 1


def _interleaved(room: dict[MemberId, int]) -> Iterator[MemberId]:
    """Yield members with room round-robin, so that adjacent partitions are spread out."""
    left = {member: count for member, count in room.items() if count}
    while left:
        for member in list(left):
            yield member
            left[member] -= 1
            if not left[member]:
                del left[member]
