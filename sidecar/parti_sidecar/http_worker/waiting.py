"""Decide which waiting message is sent to the HTTP worker next, or refused. No I/O or clock.

A message first waits in its lane, which keeps the order of a partition or a key (G4), and then for
one of the `worker_concurrency` places, which the partitions share fairly (G6). Either queue refuses
messages under overload (G8).
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

from parti_common.overload import Backlog
from parti_common.slot_queue import SlotQueue, last_start_ms
from parti_sidecar.config.settings import SidecarConfig, WorkerOrder
from parti_sidecar.http_worker.calls import Call, OwnedPartition

# To choose well under overload, a queue must see many more messages than it runs.
CREDITS_PER_PLACE: Final = 128
CREDITS_MIN: Final = 1_024
CREDITS_MAX: Final = 16_384


def credits_for(config: SidecarConfig) -> tuple[int, int]:
    """Return how many messages the router may deliver at once: in total, and per partition."""
    total = min(max(CREDITS_PER_PLACE * config.worker_concurrency, CREDITS_MIN), CREDITS_MAX)
    return total, CREDITS_PER_PLACE if config.worker_order is WorkerOrder.PARTITION else total // 2


class _Lane:
    """The messages behind the one whose turn it is."""

    def __init__(self) -> None:
        self.behind: OrderedDict[Call, None] = OrderedDict()
        self.backlog = Backlog()


class WaitingMessages:
    """All messages from their delivery until `remove`."""

    def __init__(self, config: SidecarConfig) -> None:
        self._places = config.worker_concurrency
        self._by_key = config.worker_order is WorkerOrder.KEY
        self._has_lanes = self._by_key or config.worker_order is WorkerOrder.PARTITION
        self._queue: SlotQueue[Call] = SlotQueue(self._places, max(1, self._places // 2))
        self._lanes: dict[tuple[OwnedPartition, bytes], _Lane | None] = {}  # None: nothing behind
        self._vacant: list[tuple[OwnedPartition, bytes]] = []  # lanes whose turn has ended
        self._until_ms: dict[Call, float] = {}  # of the messages that have no place yet

    def add(self, call: Call, now_ms: int, paused: int) -> bool:
        """Return whether a new message may be sent now. `paused` requests are backing off."""
        name = self._lane_of(call)
        if name in self._lanes:
            lane = self._lanes[name] = self._lanes[name] or _Lane()
            lane.behind[call] = None
        else:
            if self._has_lanes:
                self._lanes[name] = None
            if self._ask_for_place(call, now_ms, paused):
                return True
        self._until_ms[call] = last_start_ms(now_ms, call.deadline_ms)
        return False

    def decide(self, now_ms: int, paused: int) -> Iterator[tuple[Call, bool]]:
        """Yield messages with whether each may be sent. The caller removes the others at once."""
        while True:
            if self._vacant:
                yield from self._advance(self._vacant.pop(), now_ms, paused)
            elif (taken := self._queue.take(now_ms, self._free(paused))) is not None:
                del self._until_ms[taken[0]]
                yield taken
            else:
                return

    def overdue(self, now_ms: int) -> list[Call]:
        """Return the messages that cannot wait any longer. The caller removes them."""
        calls = [call for call, until_ms in self._until_ms.items() if now_ms >= until_ms]
        for call in calls:
            lane = self._lanes.get(self._lane_of(call))
            queue = lane if lane is not None and call in lane.behind else self._queue
            queue.backlog.missed(call.timeout_ms)
        return calls

    def answered(self, call: Call, now_ms: int) -> None:
        """Record how long the worker took for a message."""
        took_ms, left_ms = now_ms - call.sent_ms, call.deadline_ms - now_ms
        if self._queue.waiting:
            self._queue.backlog.ended(took_ms, left_ms, call.timeout_ms)
        if (lane := self._lanes.get(self._lane_of(call))) is not None:
            lane.backlog.ended(took_ms, left_ms, call.timeout_ms)

    def remove(self, call: Call) -> None:
        """Forget a message that has its outcome."""
        self._until_ms.pop(call, None)
        self._queue.remove(call)
        name = self._lane_of(call)
        lane = self._lanes.get(name)
        if lane is None:
            self._lanes.pop(name, None)
        elif call in lane.behind:
            del lane.behind[call]
        else:
            self._vacant.append(name)

    def _advance(
        self, name: tuple[OwnedPartition, bytes], now_ms: int, paused: int
    ) -> Iterator[tuple[Call, bool]]:
        lane = self._lanes[name]
        assert lane is not None
        while behind := lane.behind:
            call, last_left_ms = next(iter(behind)), next(reversed(behind)).deadline_ms - now_ms
            left_ms = call.deadline_ms - now_ms
            if lane.backlog.refuses(left_ms, call.timeout_ms, len(behind) - 1, last_left_ms):
                yield call, False
                continue
            del behind[call]
            if self._ask_for_place(call, now_ms, paused):
                del self._until_ms[call]
                yield call, True
            return
        del self._lanes[name]

    def _lane_of(self, call: Call) -> tuple[OwnedPartition, bytes]:
        return call.owned, call.key if self._by_key else b""

    def _ask_for_place(self, call: Call, now_ms: int, paused: int) -> bool:
        return self._queue.add(call, call.owned, now_ms, call.deadline_ms, self._free(paused))

    def _free(self, paused: int) -> int:
        """Count the free places. As many messages again may back off, which needs no connection."""
        return self._places + min(paused, self._places) - len(self._queue.started)
