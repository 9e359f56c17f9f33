"""The chain of a call: what a handler sends says who waits for the reply.

`CALLER` is set while the application's functions run, and goes with their tasks. A reply that the
handler does not await keeps nothing waiting: what is sent in the background has no chain. The same
holds for the threads of `asyncio.to_thread`. Other threads do not inherit `CALLER`.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, Protocol

from parti._context.tracing import with_trace
from parti._runtime.loop import running_loop
from parti._runtime.threads import running_job
from parti_common.formats import chains
from parti_proto import app_pb2

LOOKED_AT_MAX: Final = 1_000  # tasks and futures between a message and its handler

# Gives the chain for a message that is sent now: empty when no handler awaits the reply.
CALLER: ContextVar[Callable[[], str] | None] = ContextVar("parti-caller", default=None)


def with_chain(headers: bytes, bytes_max: int) -> bytes:
    """Add chain and trace to the serialized headers of a message that is sent now, if they fit."""
    caller = CALLER.get()
    chain = caller() if caller is not None else ""
    if chain:
        longer = headers + app_pb2.Headers(values={chains.HEADER: chain}).SerializeToString()
        headers = longer if len(longer) <= bytes_max else headers
    return with_trace(headers, bytes_max)


class Waiting(Protocol):
    """What waits as long as one of the application's functions runs."""

    def chain(self) -> str:
        """Name it, behind all that wait for it."""
        ...


class Callers:
    """The application's functions that run now, by their tasks, with what they keep waiting."""

    def __init__(self) -> None:
        self.running: dict[asyncio.Task[Any], Waiting] = {}
        self._loop = asyncio.get_running_loop()

    @contextmanager
    def calling(self, waiting: Waiting) -> Iterator[None]:
        """The running task calls one of the application's functions."""
        task = asyncio.current_task()
        assert task is not None
        self.running[task] = waiting
        CALLER.set(self.chain)
        try:
            yield
        finally:
            del self.running[task]

    def chain(self) -> str:
        """See `CALLER`."""
        waiting = self.waiting()
        return "" if waiting is None else waiting.chain()

    def waiting(self) -> Waiting | None:
        """Whoever waits for the running task or thread, however many tasks are between."""
        loop = self._loop
        first: Any = asyncio.current_task(loop) if running_loop() is loop else running_job(loop)
        for one in behind(first):
            if (waiting := self.running.get(one)) is not None:
                return waiting
        return None


def behind(first: Any) -> Iterator[Any]:
    """A task or future, and all that hear of its end, directly or not."""
    open_: list[Any] = [first]
    seen: set[int] = set()
    while open_ and len(seen) < LOOKED_AT_MAX:
        one = open_.pop()
        if one is not None and id(one) not in seen:
            seen.add(id(one))
            yield one
            open_.extend(_woken_by(one))


def _woken_by(future: Any) -> Iterator[Any]:
    """The tasks and futures that hear of its end: asyncio has no public way to ask."""
    callbacks = [pair[0] for pair in getattr(future, "_callbacks", None) or ()]
    callbacks.extend(getattr(future, "_done_callbacks", ()))  # of a thread's future
    for callback in callbacks:
        for found in _bound_to(callback):
            if asyncio.isfuture(found) or isinstance(found, Future):
                yield found
            else:  # a TaskGroup
                yield getattr(found, "_parent_task", None)


def _bound_to(callback: Any) -> Iterator[Any]:
    yield getattr(callback, "__self__", None)
    if isinstance(callback, functools.partial):
        yield from callback.args
    for cell in getattr(callback, "__closure__", None) or ():
        try:
            yield cell.cell_contents
        except ValueError:  # not bound yet
            continue
