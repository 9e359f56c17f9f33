"""Refuse messages that have waited too long in a sidecar to end in time (G8); record their keys.

A worker sheds the messages that wait in it. But if its credits limit how many handlers run, the
whole backlog waits in sidecars, and each message would reach its handler just before its deadline.
"""

from collections import deque
from typing import Final, NamedTuple

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import MemberId, PartitionId
from parti_shard.messages.arrival import Arrival

SHED: Final = Failure(
    Reason.DEADLINE_EXCEEDED,
    Executed.NO,
    "its partition is overloaded or not being served: it waited too long to end before its "
    "deadline. See `parti top`.",
)
SHED_KEPT_MAX: Final = 256
SHED_KEPT_MS: Final = 10_000


class Cutoff:
    """Decides when the queue of one partition refuses messages that have used half of their time.

    This is the rule of `parti_common.overload` for a queue that only passes messages on. It sees no
    handler's time, so it measures the work by the answers since the last miss.
    """

    __slots__ = ("_since_ms", "answered", "half_ms")

    def __init__(self) -> None:
        self.half_ms = 0  # half of the longest missed timeout; set it to 0 when a backlog begins
        self.answered = 0  # since the last miss; the queue counts them
        self._since_ms = 0

    def missed(self, item: Arrival, now_ms: int) -> None:
        """Note that a message which had waited here for half of its time got no timely answer."""
        self.half_ms = max(self.half_ms, item.deadline_ms - item.half_time_ms)
        self.answered, self._since_ms = 0, now_ms

    def refuses(self, item: Arrival, behind: int, ahead: int, now_ms: int) -> bool:
        """Decide on a message that has waited for half of its time, and has others `behind` it.

        With it, `ahead` messages would be passed on and unanswered.
        """
        left_ms, span_ms = item.deadline_ms - now_ms, now_ms - self._since_ms
        if left_ms >= self.half_ms:
            return False
        if span_ms < self.half_ms:  # answers come in bursts, so their rate is not known yet
            return True
        each_ms = span_ms / max(1, self.answered)
        timeout_ms = 2 * (item.deadline_ms - item.half_time_ms)
        return ahead * each_ms > left_ms or (ahead + behind) * each_ms > timeout_ms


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
