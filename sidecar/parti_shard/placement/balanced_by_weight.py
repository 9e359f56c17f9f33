"""Balanced placement by the declared weights of items.

Partitions with items are placed first, by weight. The others then even out the counts, so that a
few items do not push all other keys onto one member. Weights have no noise, so the tolerance is
narrower than for measured load. Every move leaves both members lighter than the source was, so
placement converges and never oscillates.
"""

from bisect import bisect_left, insort

from msgspec.structs import replace

from parti_shard.ids import NO_MEMBER, MemberId
from parti_shard.placement.balanced import Slots, balance
from parti_shard.placement.returns import with_returns

UNEVEN_PERCENT = 105  # nothing moves from members within this percentage of the lightest
MOVES_MAX = 2_048  # The most moves in one plan, because planning blocks the leader's event loop.

_Pieces = dict[MemberId, list[tuple[int, int]]]  # the weight and the slot of each partition


def balance_weights(slots: Slots, weights: list[int], reluctant: list[bool]) -> list[MemberId]:
    """Return an owner for each partition; `reluctant` ones with items stay where they are."""
    placed = with_returns(_place_weighted, slots, weights, reluctant)
    return balance(replace(slots, chosen=placed), reluctant)


def _place_weighted(slots: Slots, weights: list[int], reluctant: list[bool]) -> list[MemberId]:
    """Return an owner for each partition with items or a pin, and 0 for the others."""
    carried = dict.fromkeys(slots.capacity, 0)
    movable: _Pieces = {member: [] for member in slots.capacity}
    placed = list(slots.chosen)
    orphans = []
    for slot, weight in enumerate(weights):
        if not weight:
            continue
        member = placed[slot] or slots.current[slot]
        if member not in slots.capacity:
            orphans.append(slot)
            continue
        carried[member] += weight
        if placed[slot] or reluctant[slot]:
            placed[slot] = member
        else:
            movable[member].append((weight, slot))
    loads = _MemberLoads(slots.capacity, carried, movable)
    for slot in sorted(orphans, key=lambda slot: -weights[slot]):
        loads.put(loads.lightest(), weights[slot], slot)
    loads.even_out()
    for member, pieces in loads.movable.items():
        for _, slot in pieces:
            placed[slot] = member
    return placed


class _MemberLoads:
    """The weight on each member, and the members sorted by weight per capacity."""

    def __init__(
        self, capacity: dict[MemberId, int], carried: dict[MemberId, int], movable: _Pieces
    ) -> None:
        self._capacity = capacity
        self._carried = carried
        self._order = sorted(map(self._rank, capacity))
        self.movable = {member: sorted(pieces) for member, pieces in movable.items()}

    def lightest(self) -> MemberId:
        return self._order[0][-1]

    def add(self, member: MemberId, weight: int) -> None:
        del self._order[bisect_left(self._order, self._rank(member))]
        self._carried[member] += weight
        insort(self._order, self._rank(member))

    def put(self, member: MemberId, weight: int, slot: int) -> None:
        self.add(member, weight)
        insort(self.movable[member], (weight, slot))

    def even_out(self) -> None:
        for _ in range(MOVES_MAX):
            taker = self.lightest()
            giver, position = self._next_move(taker)
            if not giver:
                return
            weight, slot = self.movable[giver].pop(position)
            self.add(giver, -weight)
            self.put(taker, weight, slot)

    def _next_move(self, taker: MemberId) -> tuple[MemberId, int]:
        """Return the heaviest member that has a partition worth moving, and that one's index."""
        for level, _, giver in reversed(self._order):
            if level * 100 <= self._level(taker) * UNEVEN_PERCENT:
                break
            after, position = min(self._offers(giver, taker), default=(level, 0))
            if after < level:
                return giver, position
        return NO_MEMBER, 0

    def _offers(self, giver: MemberId, taker: MemberId) -> list[tuple[float, int]]:
        """Return (higher load after the move, index) for the two partitions that equalize best."""
        pieces, gives, takes = self.movable[giver], self._capacity[giver], self._capacity[taker]
        ideal = (self._carried[giver] * takes - self._carried[taker] * gives) // (gives + takes)
        above = bisect_left(pieces, (ideal + 1, 0))
        return [
            (max(self._level(giver, -pieces[at][0]), self._level(taker, pieces[at][0])), at)
            for at in (above - 1, above)
            if 0 <= at < len(pieces)
        ]

    def _level(self, member: MemberId, more: int = 0) -> float:
        return (self._carried[member] + more) / self._capacity[member]

    def _rank(self, member: MemberId) -> tuple[float, int, MemberId]:
        return self._level(member), -self._capacity[member], member
