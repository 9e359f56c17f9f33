"""Tells apart the turns that one run of a shared method calls at one method of one entity.

Their ids differ only in a count, so a repeat in another order would give one call the answer of
another. They are therefore sent one after the other, and the receiver reports an id that it knows
with other arguments. A single call may still vary, as one with a timestamp does.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import Future

from parti._errors import NotExecuted, Reason


class Sequence:
    """The turns of one method of one entity that a shared method calls without an id."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.differs = False  # a call has got the answer of one with other arguments
        self.last: Future[None] | None = None  # not asyncio's: a blocking client has its own loop


class Place:
    """The position of one call in a sequence. `leave` must follow `wait`, however that ends."""

    def __init__(self, sequence: Sequence) -> None:
        self._sequence = sequence
        self._previous = sequence.last
        self._own: Future[None] = Future()
        self._own.set_running_or_notify_cancel()  # so that a cancelled successor cannot end it
        self._left = False
        sequence.last = self._own

    async def wait(self) -> None:
        """Wait until the earlier calls are answered; raise if one was taken for another."""
        if self._previous is not None and not self._previous.done():
            await asyncio.wrap_future(self._previous)
        if self._sequence.differs:
            raise self._refusal()

    def answered(self, *, other_arguments: bool) -> None:
        """Let the next call begin; raise if this answer may belong to another call."""
        self._sequence.differs |= other_arguments
        self.leave()
        if other_arguments and self._previous is not None:
            raise self._refusal()

    def leave(self) -> None:
        """Let the next call begin once the earlier ones have ended."""
        if self._left:
            return
        self._left = True
        if self._previous is None:
            self._own.set_result(None)
        else:
            self._previous.add_done_callback(lambda _: self._own.set_result(None))

    def _refusal(self) -> NotExecuted:
        text = (
            f"a shared method is repeated, and calls {self._sequence.title} in another order or "
            "with other arguments than before: give each of these calls its own call_id"
        )
        return NotExecuted(text, Reason.CONFLICT)
