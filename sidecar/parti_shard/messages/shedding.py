"""Refuse messages that have waited too long in a sidecar to end in time (G8); record their keys.

A worker sheds the messages that wait in it. But if its credits limit how many handlers run, the
whole backlog waits in sidecars, and each message would reach its handler just before its deadline.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import MemberId, PartitionId
from parti_shard.messages.arrival import Arrival

SHED: Final = Failure(
    Reason.DEADLINE_EXCEEDED,
    Executed.NO,
    "its partition is overloaded: it waited too long to end before its deadline. See `parti top`.",
)
SHED_KEPT_MAX: Final = 256
SHED_KEPT_MS: Final = 10_000


class Cutoff:
    """Decides when the queue of one partition refuses messages that have used half of their time.

    It begins only when such a message was passed on and then missed its deadline or was shed, so a
    backlog that fits its deadlines is served whole. It ends one timeout after its last refusal.
    """

    __slots__ = ("_needed_ms", "_until_ms")

    def __init__(self) -> None:
        self._needed_ms = 0
        self._until_ms = 0

    def missed(self, item: Arrival, now_ms: int) -> None:
        """Note that a message which had waited here for half of its time got no timely answer."""
        earlier_ms = self._needed_ms if now_ms < self._until_ms else 0
        self._needed_ms = max(earlier_ms, item.deadline_ms - item.half_time_ms)
        self._until_ms = now_ms + 2 * self._needed_ms

    def refuses(self, item: Arrival, now_ms: int) -> bool:
        """Decide on a message that has waited for half of its time, and has others behind it."""
        if now_ms >= self._until_ms or item.deadline_ms - now_ms >= self._needed_ms:
            return False
        self._until_ms = now_ms + 2 * self._needed_ms
        return True


class ShedMessage(NamedTuple):
    """A message that was shed because `owner` did not keep up."""

    at_ms: int
    owner: MemberId
    partition: PartitionId
    key: bytes


class ShedLog:
    """The newest shed messages, which lead an operator to the busy key."""

    __slots__ = ("_newest",)

    def __init__(self) -> None:
        self._newest: deque[ShedMessage] = deque(maxlen=SHED_KEPT_MAX)

    def add(self, item: Arrival, owner: MemberId, now_ms: int) -> None:
        self._newest.append(ShedMessage(now_ms, owner, item.partition, item.key))

    def recent(self, now_ms: int) -> list[ShedMessage]:
        return [each for each in self._newest if now_ms - each.at_ms <= SHED_KEPT_MS]
