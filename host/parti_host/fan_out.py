"""Lets the equal subscriptions of a method with `fan_out` share its run after each change.

A run belongs to no subscription: it is a task that continues while any of them waits for it. Its
answer is kept until the next run, so a slow subscription neither delays the others nor causes a
second run on the same state.
"""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable, Coroutine, Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from parti_common.shared_tasks import shared_result

# Runs the method. It gets the names of the subscriptions that wait for it, which keep changing.
Start = Callable[[Sequence[bytes]], Coroutine[Any, Any, bytes]]


@dataclass(slots=True, eq=False)
class _Run:
    saved: object  # all that the method reads of its entity
    waiting: list[bytes]
    task: asyncio.Task[bytes]

    @property
    def has_answer(self) -> bool:
        return self.task.done() and not self.task.cancelled() and self.task.exception() is None


@dataclass(slots=True, eq=False)
class Group:
    """The subscriptions that the method cannot tell apart."""

    size: int = 0
    latest: _Run | None = None

    async def answer(self, saved: object, name: bytes, start: Start) -> bytes:
        """Return the answer of the latest run if that has read `saved`, or else of a new one."""
        run = self.latest
        if run is None or run.saved != saved:
            waiting: list[bytes] = []
            context = contextvars.Context()
            run = _Run(saved, waiting, asyncio.create_task(start(waiting), context=context))
            self.latest = run
        run.waiting.append(name)
        try:
            return await shared_result(run.task)
        finally:
            run.waiting.remove(name)
            if not (run.waiting or run.has_answer):
                run.task.cancel()
                self.latest = None if self.latest is run else self.latest
            del run  # its error references this frame, and the cycle would keep the state


class FanOut:
    """The groups of one worker. The limits of subscriptions bound their number and size."""

    def __init__(self) -> None:
        self._groups: dict[Hashable, Group] = {}

    @contextlib.contextmanager
    def joined(self, key: Hashable) -> Iterator[Group]:
        """Count a subscription in its group. It never gets a run that began before this."""
        group = self._groups.setdefault(key, Group())
        group.size, group.latest = group.size + 1, None
        try:
            yield group
        finally:
            group.size -= 1
            if not group.size:
                del self._groups[key]
