"""Limits the requests that the server works on at once (`requests_max`); the others wait fairly.

A request holds its place until its response begins, so WebSockets and event streams do not use the
limit up. Its deadline comes from its route or from gRPC; an HTTP client's own timeout is invisible.

So a request whose client is probably about to hang up is deferred: it gets only a place that would
stay idle. If its client stays, it returns to the queue and may wait for the whole `wait_ms` again,
so that a wrong estimate delays it but does not refuse it.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain
from math import inf
from typing import Final

from parti_common.overload import PROMPT_SHARE
from parti_common.slot_queue import NOTICE_MS, SlotQueue, last_start_ms
from parti_gateway.context import Context
from parti_gateway.http.refusals import unavailable
from parti_gateway.limits import WAITING_MAX
from parti_gateway.owner.ends import OwnerEnd
from parti_gateway.owner.hang_ups import WASTED_IN_A_ROW, HangUps

# Beyond this length, the queue accepts only keys that have fewer than `FEW` requests in it.
CROWDED: Final = WAITING_MAX * 7 // 8
FEW: Final = 4
# A client that leaves after this share of its timeout has timed out. gRPC clients round up the
# timeout that they send, so they cancel a call before the deadline that the gateway knows.
TIMED_OUT_SHARE: Final = 0.9


@dataclass(slots=True)
class _Times:
    arrived_ms: int
    until_ms: float  # the end of its wait
    timeout_ms: float


class ServerLimit:
    """Calls `start` for each stream when it has a place, or refuses the stream."""

    def __init__(self, context: Context, start: Callable[[OwnerEnd], None]) -> None:
        self._places = context.settings.requests_max
        self.queue: SlotQueue[OwnerEnd] = SlotQueue(self._places, max(1, self._places - 1))
        self._context = context
        self._start = start
        self._times: dict[OwnerEnd, _Times] = {}  # of all streams that wait or hold a place
        self._hang_ups = HangUps()
        self._timed_out = 0  # streams in a row that started late, and whose clients then timed out
        self._deferred: dict[bytes, dict[OwnerEnd, None]] = {}  # by key; oldest first

    def admit(self, end: OwnerEnd) -> None:
        """Start, hold or refuse a new stream."""
        if (waiting := self._waiting()) >= CROWDED:
            own = self.queue.waiting_in(end.key) + len(self._deferred.get(end.key, ()))
            if own >= FEW or waiting >= WAITING_MAX:
                self._refuse(end, "too many requests wait for it")
                return
        now_ms, deadline_ms = self._context.now_ms(), end.expires_ms or inf
        until_ms = min(last_start_ms(now_ms, deadline_ms), now_ms + self._context.settings.wait_ms)
        self._times[end] = _Times(now_ms, until_ms, deadline_ms - now_ms)
        if self.queue.add(end, end.key, now_ms, deadline_ms, self._free()):
            self._start(end)
        else:
            self._start_waiting()

    def release(self, end: OwnerEnd) -> None:
        """Free the place of a stream whose response has begun, or that has closed."""
        if (times := self._times.pop(end, None)) is None:
            return
        now_ms = self._context.now_ms()
        self.queue.remove(end)
        if end in self._deferred.get(end.key, ()):
            self._remove_deferred(end)
        if end.started_ms:
            # The server's time counts even if the deadline has cut the request off.
            took_ms = min(now_ms - end.started_ms, times.timeout_ms)
            self.queue.backlog.ended(took_ms, (end.expires_ms or inf) - now_ms, times.timeout_ms)
            self._count_timeout(end, times, now_ms - times.arrived_ms)
        if end.is_abandoned and self._can_wait_from(times, now_ms - times.arrived_ms):
            self._hang_ups.hung_up(times.arrived_ms, end.started_ms, now_ms)
        elif end.started_ms:
            self._hang_ups.answered()
        if self.queue.waiting or self._deferred:
            # Not at once: the caller may be closing a whole epoch, with the streams that wait.
            asyncio.get_running_loop().call_soon(self._start_waiting)

    def tick(self, now_ms: int) -> None:
        """Defer and resume streams by their age, and refuse those that cannot wait any longer."""
        self._hang_ups.tick(now_ms, has_backlog=self._waiting() > 0)
        if self._hang_ups.until_ms or self._deferred:
            self._review_deferred(now_ms)
        for end in [e for e in self.queue.waiting if now_ms >= self._times[e].until_ms]:
            self.queue.backlog.missed(self._times[end].timeout_ms)
            self._refuse(end, "the request cannot wait any longer")

    def _free(self) -> int:
        return self._places - len(self.queue.started)

    def _waiting(self) -> int:
        return len(self._times) - len(self.queue.started)

    def _start_waiting(self) -> None:
        while True:
            if (taken := self.queue.take(self._context.now_ms(), self._free())) is None:
                if not (self._deferred and self._resume_for_idle_place()):
                    return
            elif taken[1]:
                self._start(taken[0])
            else:
                self._refuse(taken[0], "the request would probably end after its deadline")

    def _count_timeout(self, end: OwnerEnd, times: _Times, age_ms: int) -> None:
        """Record a miss once the queue has made several clients in a row time out.

        One is not enough: while only slow calls time out, shedding would refuse the quick ones.
        """
        has_timed_out = end.is_abandoned and age_ms >= TIMED_OUT_SHARE * times.timeout_ms
        has_waited = end.started_ms - times.arrived_ms > PROMPT_SHARE * age_ms
        self._timed_out = self._timed_out + 1 if has_timed_out and has_waited else 0
        if self._timed_out >= WASTED_IN_A_ROW:
            self.queue.backlog.missed(times.timeout_ms)

    def _can_wait_from(self, times: _Times, age_ms: float) -> bool:
        """Return whether a stream's deadline leaves it a whole `wait_ms` from this age on."""
        return age_ms + self._context.settings.wait_ms + NOTICE_MS < times.timeout_ms

    def _review_deferred(self, now_ms: int) -> None:
        from_ms, until_ms = self._hang_ups.from_ms, self._hang_ups.until_ms
        for end in [*chain.from_iterable(self._deferred.values()), *self.queue.waiting]:
            times, is_queued = self._times[end], end in self.queue.waiting
            is_at_risk = from_ms < now_ms - times.arrived_ms < until_ms
            if is_at_risk and self._can_wait_from(times, until_ms):
                times.until_ms = times.arrived_ms + until_ms + self._context.settings.wait_ms
                if is_queued:
                    self.queue.remove(end)
                    self._deferred.setdefault(end.key, {})[end] = None
            elif not is_queued:
                self._resume(end)
        self._start_waiting()

    def _resume_for_idle_place(self) -> bool:
        """Resume a young stream that can take a free place; return whether there is one."""
        if (free := self._free()) > 0:
            for key in reversed(self._deferred):  # it passes only keys that hold places
                if self.queue.has_place(key, free):
                    self._resume(next(reversed(self._deferred[key])))
                    return True
        return False

    def _resume(self, end: OwnerEnd) -> None:
        self._remove_deferred(end)
        self.queue.add(end, end.key, self._context.now_ms(), end.expires_ms or inf, free=0)

    def _remove_deferred(self, end: OwnerEnd) -> None:
        del self._deferred[end.key][end]
        if not self._deferred[end.key]:
            del self._deferred[end.key]

    def _refuse(self, end: OwnerEnd, why: str) -> None:
        self._context.counts.shed += 1
        text = f"the server is at its limit of {self._places} requests, and {why}"
        end.refuse(unavailable("OVERLOADED", text))
