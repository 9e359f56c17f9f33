"""Limits the requests that the server works on at once (`requests_max`); the others wait fairly.

A request holds its place until its response begins, so WebSockets and event streams do not use the
limit up. Its deadline comes from its route or from gRPC. An HTTP client's own timeout is invisible,
and shows only when clients hang up. If several do so in a row, the longest of their times counts as
the timeout of all requests until the queue is empty.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from parti_common.slot_queue import SlotQueue, last_start_ms
from parti_gateway.context import Context
from parti_gateway.http.refusals import unavailable
from parti_gateway.limits import WAITING_MAX
from parti_gateway.owner.ends import OwnerEnd

HANGUPS: Final = 8  # without an answer in between
TIMEOUT_MS_MIN: Final = 250  # a client that hangs up sooner has not timed out
# Beyond this length, the queue accepts only keys that have fewer than `FEW` requests in it.
CROWDED: Final = WAITING_MAX * 7 // 8
FEW: Final = 4


@dataclass(slots=True)
class _Times:
    arrived_ms: int
    deadline_ms: float
    waits_until_ms: float


class ServerLimit:
    """Calls `start` for each stream when it has a place, or refuses the stream."""

    def __init__(self, context: Context, start: Callable[[OwnerEnd], None]) -> None:
        self._places = context.settings.requests_max
        self.queue: SlotQueue[OwnerEnd] = SlotQueue(self._places, max(1, self._places - 1))
        self._context = context
        self._start = start
        self._times: dict[OwnerEnd, _Times] = {}
        self._hangups_ms: list[int] = []
        self._timeout_ms = inf  # of clients, as their hang-ups show it

    def admit(self, end: OwnerEnd) -> None:
        """Start, hold or refuse a new stream."""
        queue, now_ms = self.queue, self._context.now_ms()
        if not queue.waiting:
            self._timeout_ms = inf
            self._hangups_ms.clear()
        elif len(queue.waiting) >= (WAITING_MAX if queue.waiting_in(end.key) < FEW else CROWDED):
            self._refuse(end, "too many requests wait for it")
            return
        times = self._times[end] = self._times_of(end, now_ms)
        if queue.add(end, end.key, now_ms, times.deadline_ms, self._free()):
            self._start(end)
        else:
            self._start_waiting()

    def release(self, end: OwnerEnd) -> None:
        """Free the place of a stream whose response has begun, or that has closed."""
        times, now_ms = self._times.pop(end, None), self._context.now_ms()
        if times is None:
            return
        self.queue.remove(end)
        if end.started_ms:
            self.queue.backlog.ended(now_ms - end.started_ms, times.deadline_ms - now_ms)
        if end.is_abandoned:
            self._note_hangup(now_ms - times.arrived_ms)
        elif end.started_ms:
            self._hangups_ms.clear()
        if self.queue.waiting:
            # Not at once: the caller may be closing a whole epoch, with the streams that wait.
            asyncio.get_running_loop().call_soon(self._start_waiting)

    def tick(self, now_ms: int) -> None:
        """Refuse the streams that cannot wait any longer."""
        for end in [e for e in self.queue.waiting if now_ms >= self._times[e].waits_until_ms]:
            self.queue.backlog.missed()
            self._refuse(end, "the request cannot wait any longer")

    def _times_of(self, end: OwnerEnd, arrived_ms: int) -> _Times:
        deadline_ms = min(end.expires_ms or inf, arrived_ms + self._timeout_ms)
        longest_ms = arrived_ms + self._context.settings.wait_ms
        until_ms = min(last_start_ms(arrived_ms, deadline_ms), longest_ms)
        return _Times(arrived_ms, deadline_ms, until_ms)

    def _note_hangup(self, after_ms: int) -> None:
        # While a much older request still waits, this was not the usual timeout of clients.
        oldest = next(iter(self.queue.waiting), None)
        if oldest is None or after_ms < TIMEOUT_MS_MIN:
            return
        if self._context.now_ms() - self._times[oldest].arrived_ms > 2 * after_ms:
            return
        self.queue.backlog.missed()
        self._hangups_ms.append(after_ms)
        if len(self._hangups_ms) < HANGUPS:
            return
        timeout_ms, self._hangups_ms = max(self._hangups_ms), []
        if timeout_ms < 0.9 * self._timeout_ms:
            self._timeout_ms = timeout_ms
            for end in list(self.queue.waiting):
                times = self._times[end] = self._times_of(end, self._times[end].arrived_ms)
                self.queue.set_deadline(end, times.deadline_ms)

    def _free(self) -> int:
        return self._places - len(self.queue.started)

    def _start_waiting(self) -> None:
        while (taken := self.queue.take(self._context.now_ms(), self._free())) is not None:
            end, starts = taken
            if starts:
                self._start(end)
            else:
                self._refuse(end, "the request would probably end after its deadline")

    def _refuse(self, end: OwnerEnd, why: str) -> None:
        self._context.counts.shed += 1
        text = f"the server is at its limit of {self._places} requests, and {why}"
        end.refuse(unavailable("OVERLOADED", text))
