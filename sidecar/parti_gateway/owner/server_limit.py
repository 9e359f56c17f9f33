"""Limits the requests that the server works on at once (`requests_max`); the others wait fairly.

A request holds its place until its response begins, so WebSockets and event streams do not use the
limit up. Its deadline comes from its route or from gRPC; an HTTP client's own timeout is invisible.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from parti_common.slot_queue import SlotQueue, last_start_ms
from parti_gateway.context import Context
from parti_gateway.http.refusals import unavailable
from parti_gateway.limits import WAITING_MAX
from parti_gateway.owner.ends import OwnerEnd

# Beyond this length, the queue accepts only keys that have fewer than `FEW` requests in it.
CROWDED: Final = WAITING_MAX * 7 // 8
FEW: Final = 4


class ServerLimit:
    """Calls `start` for each stream when it has a place, or refuses the stream."""

    def __init__(self, context: Context, start: Callable[[OwnerEnd], None]) -> None:
        self._places = context.settings.requests_max
        self.queue: SlotQueue[OwnerEnd] = SlotQueue(self._places, max(1, self._places - 1))
        self._context = context
        self._start = start
        self._times_ms: dict[OwnerEnd, tuple[float, float]] = {}  # the end of its wait; its timeout

    def admit(self, end: OwnerEnd) -> None:
        """Start, hold or refuse a new stream."""
        queue, now_ms = self.queue, self._context.now_ms()
        if len(queue.waiting) >= (WAITING_MAX if queue.waiting_in(end.key) < FEW else CROWDED):
            self._refuse(end, "too many requests wait for it")
            return
        deadline_ms, longest_ms = end.expires_ms or inf, now_ms + self._context.settings.wait_ms
        until_ms = min(last_start_ms(now_ms, deadline_ms), longest_ms)
        self._times_ms[end] = until_ms, deadline_ms - now_ms
        if queue.add(end, end.key, now_ms, deadline_ms, self._free()):
            self._start(end)
        else:
            self._start_waiting()

    def release(self, end: OwnerEnd) -> None:
        """Free the place of a stream whose response has begun, or that has closed."""
        if (times_ms := self._times_ms.pop(end, None)) is None:
            return
        self.queue.remove(end)
        if end.started_ms:
            now_ms, timeout_ms = self._context.now_ms(), times_ms[1]
            # The server's time counts even if the deadline has cut the request off.
            took_ms = min(now_ms - end.started_ms, timeout_ms)
            self.queue.backlog.ended(took_ms, (end.expires_ms or inf) - now_ms, timeout_ms)
        if self.queue.waiting:
            # Not at once: the caller may be closing a whole epoch, with the streams that wait.
            asyncio.get_running_loop().call_soon(self._start_waiting)

    def tick(self, now_ms: int) -> None:
        """Refuse the streams that cannot wait any longer."""
        for end in [e for e in self.queue.waiting if now_ms >= self._times_ms[e][0]]:
            self.queue.backlog.missed(self._times_ms[end][1])
            self._refuse(end, "the request cannot wait any longer")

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
