"""Tells apart the turns that one run of a shared method calls at one method of one entity.

Their ids differ only in a count, so a repeat in another order would give one call the answer of
another. They are therefore sent one after the other, and the receiver reports an id that it knows
with other arguments. A single call may still vary, as one with a timestamp does.
"""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future

from parti._errors import NotExecuted, Reason


class Sequence:
    """The turns of one method of one entity that a shared method calls without an id."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.differs = False  # a call has got the answer of one with other arguments
        self.has_begun = False
        # The places that have not been left, in order. The future of the first one is done.
        self.places: dict[Place, Future[None]] = {}
        self.lock = threading.Lock()  # a blocking client has its own thread and loop


class Place:
    """The position of one call in a sequence. `leave` must follow `wait`, however that ends."""

    def __init__(self, sequence: Sequence) -> None:
        self._sequence = sequence
        self._ready: Future[None] = Future()
        self._ready.set_running_or_notify_cancel()  # so that a cancelled wait cannot end it
        with sequence.lock:
            self._is_first, sequence.has_begun = not sequence.has_begun, True
            if not sequence.places:
                self._ready.set_result(None)
            sequence.places[self] = self._ready

    async def wait(self) -> None:
        """Wait until the earlier calls are answered; raise if one was taken for another."""
        if not self._ready.done():
            await asyncio.wrap_future(self._ready)
        if self._sequence.differs:
            raise self._refusal()

    def answered(self, *, other_arguments: bool) -> None:
        """Let the next call begin; raise if this answer may belong to another call."""
        self._sequence.differs |= other_arguments
        self.leave()
        if other_arguments and not self._is_first:
            raise self._refusal()

    def leave(self) -> None:
        """Let the next call begin once the earlier ones have ended."""
        places = self._sequence.places
        with self._sequence.lock:
            if places.pop(self, None) is not None and self._ready.done() and places:
                next(iter(places.values())).set_result(None)

    def _refusal(self) -> NotExecuted:
        text = (
            f"a shared method is repeated, and calls {self._sequence.title} in another order or "
            "with other arguments than before: give each of these calls its own call_id"
        )
        return NotExecuted(text, Reason.CONFLICT)
