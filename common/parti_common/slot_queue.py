"""Shares a server's places among groups of requests, such as keys. No I/O or clock.

A free place goes to the group that holds the fewest, and equal groups take turns. The last places
are kept for groups that hold none, so that slow groups cannot stop the others (G6). Under overload,
a request that would probably end too late is refused in favor of later ones (G8).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final, Generic, TypeVar

from parti_common.overload import Backlog

Item = TypeVar("Item")

RESERVED_SHARE: Final = 16  # one place of this many; more would waste too much of the capacity
# A request is never shed before it has waited this share of its time. The queue may be long only
# because of other groups.
PROMPT_SHARE: Final = 0.2
NOTICE_MS: Final = 80  # a tick of the caller, and a refusal's way back


def last_start_ms(now_ms: int, deadline_ms: float) -> float:
    """Return when a request stops waiting, so that its refusal arrives before its deadline."""
    return deadline_ms - min((deadline_ms - now_ms) / 5, NOTICE_MS)


class _Group(Generic[Item]):
    __slots__ = ("name", "places", "waiting")

    def __init__(self, name: Hashable) -> None:
        self.name = name
        self.places = 0
        self.waiting: OrderedDict[Item, None] = OrderedDict()


class SlotQueue(Generic[Item]):
    """The requests that wait for one of `places`, of which one group may hold `share_max`."""

    def __init__(self, places: int, share_max: int) -> None:
        self.backlog = Backlog()
        # With its group, its arrival and its deadline; oldest first.
        self.waiting: OrderedDict[Item, tuple[_Group[Item], int, float]] = OrderedDict()
        self.started: dict[Item, _Group[Item]] = {}
        self._places = places
        self._share_max = share_max
        self._reserved = places // RESERVED_SHARE
        self._groups: dict[Hashable, _Group[Item]] = {}
        # The groups with waiting requests, by the number of places that they hold.
        self._turns: dict[int, OrderedDict[_Group[Item], None]] = {}

    def waiting_in(self, name: Hashable) -> int:
        """Return how many requests of a group wait."""
        return len(self._groups[name].waiting) if name in self._groups else 0

    def add(self, item: Item, name: Hashable, now_ms: int, deadline_ms: float, free: int) -> bool:
        """Give a request one of the `free` places and return True, or let it wait."""
        group = self._groups.get(name)
        if group is None:
            group = self._groups[name] = _Group(name)
        if not self.waiting and self._fits(group.places, free):
            group.places += 1
            self.started[item] = group
            return True
        self.waiting[item] = group, now_ms, deadline_ms
        group.waiting[item] = None
        self._enter_turns(group)
        return False

    def take(self, now_ms: int, free: int) -> tuple[Item, bool] | None:
        """Return the next request, and whether it starts or is refused; None if all must wait."""
        if not self._turns or not self._fits(fewest := min(self._turns), free):
            return None
        group = next(iter(self._turns[fewest]))
        item = next(iter(group.waiting))
        if self._is_too_late(item, now_ms):
            self.remove(item)  # its group keeps the turn
            return item, False
        self._leave_turns(group)
        del self.waiting[item], group.waiting[item]
        self.started[item] = group
        group.places += 1
        self._enter_turns(group)
        return item, True

    def remove(self, item: Item) -> None:
        """Forget a request, whether it holds a place, waits, or is unknown."""
        if (group := self.started.pop(item, None)) is not None:
            if group.waiting:
                self._leave_turns(group)
            group.places -= 1
            self._enter_turns(group)
        elif item in self.waiting:
            group = self.waiting.pop(item)[0]
            del group.waiting[item]
            if not group.waiting:
                self._leave_turns(group)
        if group is not None and not group.places and not group.waiting:
            del self._groups[group.name]

    def set_deadline(self, item: Item, deadline_ms: float) -> None:
        """Change the deadline of a waiting request."""
        group, since_ms, _ = self.waiting[item]
        self.waiting[item] = group, since_ms, deadline_ms

    def _fits(self, held: int, free: int) -> bool:
        return held < self._share_max and free > (self._reserved if held else 0)

    def _is_too_late(self, item: Item, now_ms: int) -> bool:
        _, since_ms, deadline_ms = self.waiting[item]
        is_prompt = now_ms - since_ms < PROMPT_SHARE * (deadline_ms - since_ms)
        others = 0 if is_prompt else len(self.waiting) - 1
        last_left_ms = self.waiting[next(reversed(self.waiting))][2] - now_ms
        usable = min(self._places, self._share_max * len(self._groups))
        return self.backlog.refuses(deadline_ms - now_ms, others, last_left_ms, usable)

    def _enter_turns(self, group: _Group[Item]) -> None:
        if group.waiting:
            self._turns.setdefault(group.places, OrderedDict())[group] = None

    def _leave_turns(self, group: _Group[Item]) -> None:
        del self._turns[group.places][group]
        if not self._turns[group.places]:
            del self._turns[group.places]
