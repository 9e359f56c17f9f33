"""Paces reminders and tells, so that a backlog leaves the event loop and the commits to calls too.

A worker starts one message in each iteration of its loop, and saves turns in order. Without pacing,
a call would wait for a turn of every late entity at each of its steps, and then for their commits.
Turns that compute also share one time slice, because a few of them already make an iteration long.

Only the start of a turn is paced. A running turn holds nothing, so slow ones delay no others.
"""

import asyncio

from parti.entities import _limits as limits
from parti.entities._runtime.records import Effect
from parti.entities._runtime.time_slices import Pauses, TimeSlice


class Pacer:
    """Admits a few tasks in each iteration of the loop, in order, while commits keep up."""

    def __init__(self, pauses: Pauses) -> None:
        self.slice = TimeSlice(pauses)
        self._starts = asyncio.Semaphore(limits.DUE_STARTS_MAX)
        self._unsaved_rows = self._unsaved_bytes = 0
        self._has_room = asyncio.Event()
        self._has_room.set()

    async def wait(self) -> None:
        """Wait until a turn or a poll may start. Without a backlog, this does not suspend."""
        loop = asyncio.get_running_loop()
        await self._starts.acquire()
        try:
            if not self._has_room.is_set():
                await self._wait_for_room()
            if self.slice.is_over:
                await self.slice.wait()
        finally:
            loop.call_soon(self._starts.release)

    async def _wait_for_room(self) -> None:
        try:
            async with asyncio.timeout(limits.DUE_PACING_S_MAX):
                await self._has_room.wait()
        except TimeoutError:
            # The database may have failed. Waiting messages must notice that, or they delay moves.
            self._has_room.set()

    def track(self, effect: Effect) -> None:
        """Count the writes of a reminder or tell until their commit has ended."""
        rows, size_bytes = len(effect.due) + len(effect.attempts), effect.size_bytes
        self._count(rows, size_bytes)
        effect.outcome().add_done_callback(lambda _: self._count(-rows, -size_bytes))

    def _count(self, rows: int, size_bytes: int) -> None:
        self._unsaved_rows += rows
        self._unsaved_bytes += size_bytes
        if (
            self._unsaved_rows < limits.DUE_UNSAVED_ROWS_MAX
            and self._unsaved_bytes < limits.DUE_UNSAVED_BYTES_MAX
        ):
            self._has_room.set()
        else:
            self._has_room.clear()
