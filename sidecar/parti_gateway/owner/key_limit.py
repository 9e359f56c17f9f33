"""Limits the open streams of each key (`requests_per_key_max`).

A stream beyond the limit is normally refused at once. But origins hold requests back while a key
has no owner, and then send them all together. Such a burst says nothing about the key's load. So
the requests that were held back wait here for the rest of their `wait_ms`. Until then, new requests
of the key wait behind them, unless the key has had no open stream in between.
"""

import asyncio
from collections.abc import Callable

from parti_gateway.http.refusals import RefusalError, unavailable
from parti_gateway.limits import WAITING_MAX
from parti_gateway.owner.ends import OwnerEnd


class _Key:
    """The streams of a key that has any."""

    def __init__(self) -> None:
        self.running = 0
        self.waiting: dict[OwnerEnd, None] = {}  # oldest first
        self.waits_until_ms = 0  # the latest deadline of a request that was held back


class KeyLimit:
    """Calls `start` for each stream as soon as its key has room, or refuses the stream."""

    def __init__(self, streams_max: int, start: Callable[[OwnerEnd], None]) -> None:
        self.keys: dict[bytes, _Key] = {}
        self._streams_max = streams_max
        self._start = start
        self._deadlines_ms: dict[OwnerEnd, int] = {}  # of all waiting streams

    def admit(self, end: OwnerEnd, wait_ms: int, now_ms: int) -> None:
        """Start, hold or refuse a new stream. `wait_ms` is 0 unless its origin has held it back."""
        key = self.keys.get(end.key)
        if key is None:
            key = self.keys[end.key] = _Key()
        key.waits_until_ms = max(key.waits_until_ms, now_ms + wait_ms)
        if key.running < self._streams_max and not key.waiting:
            key.running += 1
            self._start(end)
            return
        until_ms = now_ms + wait_ms if wait_ms else key.waits_until_ms
        key.waiting[end] = None
        self._deadlines_ms[end] = until_ms
        if until_ms <= now_ms or len(self._deadlines_ms) > WAITING_MAX:
            end.refuse(self._refusal())

    def finished(self, end: OwnerEnd) -> None:
        """Forget a stream that has closed."""
        key = self.keys[end.key]
        if self._deadlines_ms.pop(end, None) is not None:
            del key.waiting[end]
        else:
            key.running -= 1
            # Not at once: the caller may be closing a whole epoch, with the streams that wait.
            if key.waiting:
                asyncio.get_running_loop().call_soon(self._start_waiting, key)
        if not key.running and not key.waiting:
            del self.keys[end.key]

    def tick(self, now_ms: int) -> None:
        """Refuse the streams that have waited too long."""
        for end in [each for each, until_ms in self._deadlines_ms.items() if now_ms >= until_ms]:
            end.refuse(self._refusal())

    def _start_waiting(self, key: _Key) -> None:
        while key.waiting and key.running < self._streams_max:
            end = next(iter(key.waiting))
            del key.waiting[end], self._deadlines_ms[end]
            key.running += 1
            self._start(end)

    def _refusal(self) -> RefusalError:
        text = f"the key already has {self._streams_max} open requests, which is the limit"
        return unavailable("OVERLOADED", text)
