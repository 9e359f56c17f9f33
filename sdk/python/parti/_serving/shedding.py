"""Refuses the messages that wait in lanes and cannot be answered in time (G8).

A message waits behind those of its lane, and a lane waits for the event loop while other handlers
compute. Each of these queues has a `Backlog`. Records of feeds are never refused.
"""

import math
from collections import deque
from collections.abc import Iterable
from time import perf_counter

from parti._errors import Executed, Reason
from parti._runtime.waiting import EXPIRED, give_up_ms, left_ms, timeout_of
from parti._serving.assignment_state import Assignment, Lane
from parti._serving.threads.handler_threads import HandlerThreads
from parti._values import Message
from parti_common.overload import SAMPLES, Backlog


class Shedding:
    """The backlogs of one attachment. `ready` holds the lanes that wait for the event loop."""

    def __init__(self, ready: deque[Lane], threads: HandlerThreads) -> None:
        self.crowded = False  # a message has expired in the present backlog of the loop
        self._ready = ready
        self._threads = threads
        self._loop_backlog = Backlog()
        self._began_s = 0.0  # the last start of a handler, if other lanes were ready then

    def refuses(self, lane: Lane, message: Message, now_ms: int) -> bool:
        """Return whether to refuse a message that has left its lane's queue and could start."""
        if lane.queue and _lane_refuses(lane, message, now_ms):
            return True
        return self.crowded and self._loop_refuses(message, now_ms)

    def missed(self, lane: Lane, message: Message) -> None:
        """Record that a message of this lane has expired before it could start."""
        if lane.backlog is None:
            lane.backlog = Backlog()
        lane.backlog.missed(timeout_of(message))
        if self._ready and lane.message is None:
            self._loop_backlog.missed(timeout_of(message))
            self.crowded = True

    def expire(self, assignments: Iterable[Assignment], now_ms: int) -> float:
        """Refuse the waiting messages that are about to expire; return when the next one is."""
        lanes = [lane for each in assignments for lane in each.lanes.values() if lane.queue]
        next_ms = min([self._threads.expire(now_ms), *(self._expire(x, now_ms) for x in lanes)])
        if not all(lane.queue for lane in lanes):
            self._drop_empty_lanes()
        return next_ms

    def _drop_empty_lanes(self) -> None:
        """End the ready lanes that have no message left, so that they do not count as work."""
        for _ in range(len(self._ready)):
            lane = self._ready.popleft()
            if lane.queue:
                self._ready.append(lane)
            else:
                lane.scheduled = False
                lane.assignment.lanes.pop(lane.name, None)

    def _expire(self, lane: Lane, now_ms: int) -> float:
        next_ms, queue = math.inf, lane.queue
        for _ in range(len(queue)):
            message = queue.popleft()
            due_ms = give_up_ms(message)
            # A message that was given back is refused with its handler's reason instead.
            if due_ms > now_ms or message is lane.message:
                queue.append(message)
                next_ms = min(next_ms, due_ms if due_ms > now_ms else math.inf)
            else:
                self.missed(lane, message)
                refuse(lane.assignment, message, EXPIRED)
        return next_ms

    def _loop_refuses(self, message: Message, now_ms: int) -> bool:
        backlog, ready, now_s = self._loop_backlog, self._ready, perf_counter()
        if self._began_s:
            backlog.ended((now_s - self._began_s) * 1000, math.inf, math.inf)
        newest = ready[-1].queue[-1] if ready and ready[-1].queue else message
        refused = _refuses(backlog, message, len(ready), newest, now_ms)
        if not ready:
            self.crowded, backlog.missed_ms = False, 0
        self._began_s = now_s if ready and not refused else 0.0
        return refused


def refuse(assignment: Assignment, message: Message, why: str) -> None:
    """Answer a message as not executed, with a reason that no client repeats."""
    assignment.outbox.fail(message.id, Reason.DEADLINE_EXCEEDED, Executed.NO, why)
    assignment.count_answered()


def _lane_refuses(lane: Lane, message: Message, now_ms: int) -> bool:
    if lane.began_ms and (last := lane.message) is not None:
        took_ms, lane.began_ms = now_ms - lane.began_ms, 0
        # To save time, a lane records nothing while its messages are far from their deadlines.
        if lane.backlog is None and left_ms(message, now_ms) < SAMPLES * took_ms:
            lane.backlog = Backlog()
        if lane.backlog is not None:
            lane.backlog.ended(took_ms, left_ms(last, now_ms), timeout_of(last))
    backlog, queue = lane.backlog, lane.queue
    return backlog is not None and _refuses(backlog, message, len(queue), queue[-1], now_ms)


def _refuses(backlog: Backlog, message: Message, behind: int, newest: Message, now_ms: int) -> bool:
    own_ms, newest_ms = left_ms(message, now_ms), left_ms(newest, now_ms)
    return backlog.refuses(own_ms, timeout_of(message), behind, newest_ms)
