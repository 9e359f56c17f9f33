"""The lock that orders the turns of an entity, and refuses the calls that would end too late."""

import asyncio
import contextlib
import math
from collections import deque
from typing import Final

from parti._runtime.waiting import EXPIRED, Expiry, ShedError, give_up_ms, left_ms, timeout_of
from parti._values import Message, boottime_ms
from parti_common.overload import REFUSAL, Backlog
from parti_common.tasks import shield

_NO_DEADLINE: Final = Message(0, 0)
_SAVING_SHARE_MAX: Final = 0.5  # of the newest call's remaining time


class TurnLock:
    """Orders the turns of an entity. `async with` is for reminders and tells, and never refuses.

    Unlike `asyncio.Lock`, it lets a cancelled task keep its place. A resumable turn needs that: its
    reader may leave while it waits, and no later call may overtake it.
    """

    __slots__ = ("_held", "_waiters")

    def __init__(self) -> None:
        self._held = False
        self._waiters: _Waiters | None = None

    def try_acquire(self) -> bool:
        """Take the lock if it is free, and return whether it was."""
        if self._held:
            return False
        self._held = True
        return True

    async def __aenter__(self) -> None:
        await self.acquire(_NO_DEADLINE)

    async def __aexit__(self, *_error: object) -> None:
        self.release()

    async def acquire(self, message: Message, *, despite_cancellation: bool = False) -> None:
        """Wait for the lock, or raise ShedError if the message cannot be answered in time.

        With `despite_cancellation`, the caller checks `Task.cancelling`.
        """
        if self.try_acquire():
            return
        self._waiters = self._waiters or _Waiters()
        refusal = self._waiters.add(message)
        while despite_cancellation and not refusal.done():
            with contextlib.suppress(asyncio.CancelledError):
                await shield(refusal)
        try:
            why = await refusal
        except asyncio.CancelledError:
            if not (refusal.cancelled() or refusal.result()):
                self.release()
            raise
        if why:
            raise ShedError(why)

    def release(self, saving_ms: float = 0) -> None:
        """Pass the lock to the first task that has enough time for its turn and `saving_ms`."""
        assert self._held
        if self._waiters is None or not self._waiters.grant(saving_ms):
            self._held, self._waiters = False, None


class _Waiters:
    """The calls that wait for one lock."""

    __slots__ = ("_backlog", "_expiry", "_granted_ms", "_holder", "_queue")

    def __init__(self) -> None:
        self._queue: deque[tuple[asyncio.Future[str], Message]] = deque()
        self._backlog = Backlog()
        self._expiry = Expiry(self._expire)
        self._holder: Message | None = None
        self._granted_ms = 0

    def add(self, message: Message) -> asyncio.Future[str]:
        """Queue a call. Its future gets the text of a refusal, or "" with the lock."""
        refusal: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._queue.append((refusal, message))
        self._expiry.expect(give_up_ms(message))
        return refusal

    def grant(self, saving_ms: float) -> bool:
        """Give the lock to the next call; return False if none is left."""
        queue, now_ms = self._queue, boottime_ms()
        if (holder := self._holder) is not None:
            saved_ms = now_ms + saving_ms / 2  # at best, it waits only for its own commit
            took_ms = now_ms - self._granted_ms
            self._backlog.ended(took_ms, left_ms(holder, saved_ms), timeout_of(holder))
        while queue:
            newest, (refusal, message) = queue[-1][1], queue.popleft()
            if refusal.cancelled():
                continue
            if self._backlog.missed_ms and self._refuses(message, newest, now_ms, saving_ms):
                refusal.set_result(REFUSAL)
                continue
            self._holder, self._granted_ms = message, now_ms
            refusal.set_result("")
            return True
        self._expiry.cancel()
        return False

    def _refuses(self, message: Message, newest: Message, now_ms: int, saving_ms: float) -> bool:
        # The estimate is capped, so that a stalled database does not get every call refused.
        from_ms = now_ms + min(saving_ms, max(0, left_ms(newest, now_ms)) * _SAVING_SHARE_MAX)
        own_ms, newest_ms = left_ms(message, from_ms), left_ms(newest, from_ms)
        return self._backlog.refuses(own_ms, timeout_of(message), len(self._queue), newest_ms)

    def _expire(self, now_ms: int) -> float:
        for refusal, message in self._queue:
            if give_up_ms(message) <= now_ms and not refusal.done():
                self._backlog.missed(timeout_of(message))
                refusal.set_result(EXPIRED)
        self._queue = deque(waiter for waiter in self._queue if not waiter[0].done())
        return min((give_up_ms(message) for _, message in self._queue), default=math.inf)
