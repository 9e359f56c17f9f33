"""The chain of a plain function, which may hand a send to an event loop and wait for it or not.

That is not known yet when the message leaves, so it carries the chain. If it is refused for that,
it could not have run before the function's end anyway, and there is time to find out.
"""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import Future
from typing import Any, Final

from parti._chain import CALLER, behind
from parti._errors import NotExecuted

LOOK_EVERY_S: Final = 0.02
UNSEEN_S_MAX: Final = 0.5  # for a function that has no future by which it would be seen waiting


class PlainCall:
    """The `CALLER` of a plain function; make it in its thread."""

    __slots__ = ("chain", "thread")

    def __init__(self, chain: str) -> None:
        self.chain = chain  # empty once the function has ended
        self.thread = threading.get_ident()

    def __call__(self) -> str:
        return self.chain


async def was_left_behind(error: NotExecuted, deadline: float) -> bool:
    """Whether a send was refused for a function that then ended without waiting for it."""
    call = CALLER.get()
    if not isinstance(call, PlainCall) or call.thread == threading.get_ident():
        return False
    if "would wait for itself" not in error.message:
        return False
    loop = asyncio.get_running_loop()
    unseen_until = min(deadline, loop.time() + UNSEEN_S_MAX)
    while call.chain:
        futures = [one for one in behind(asyncio.current_task()) if isinstance(one, Future)]
        if any(map(_is_waited_for, futures)):
            return False
        if loop.time() >= (deadline if futures else unseen_until):
            return False
        await asyncio.sleep(LOOK_EVERY_S)
    return True


def _is_waited_for(future: Future[Any]) -> bool:
    """By `concurrent.futures.wait` or by `result`; there is no public way to ask."""
    holders = future, getattr(future, "_condition", None)
    return any(getattr(holder, "_waiters", True) for holder in holders)
