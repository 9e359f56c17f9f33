"""The chain of a plain function, which may hand a send to an event loop and wait for it or not.

It is decided before the message leaves: sending a refused message again would break the order.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from concurrent.futures import Future
from typing import Any, Final

from parti._context.call_chain import behind
from parti._runtime.loop import running_loop

HANDING_S_MAX: Final = 0.5  # the thread needs microseconds, once it has a processor
_LOOK_EVERY_S: Final = 0.0001
_HANDING: Final = "run_coroutine_threadsafe"
_AWAITING: Final = ("Future.result", "Future.exception")


class PlainCall:
    """The `CALLER` of a plain function; make it in its thread."""

    __slots__ = ("_thread", "chain")

    def __init__(self, chain: str) -> None:
        self.chain = chain  # empty once the function has ended
        self._thread = threading.get_ident()

    def __call__(self) -> str:
        if not self.chain or self._thread == threading.get_ident() or running_loop() is None:
            return self.chain
        futures = (one for one in behind(asyncio.current_task()) if isinstance(one, Future))
        return self.chain if any(map(self._waits_for, futures)) else ""

    def _waits_for(self, future: Future[Any]) -> bool:
        """The loop often begins a task before the thread is back from handing it over."""
        until = time.monotonic() + HANDING_S_MAX
        while (place := self._place_with(future)) == _HANDING and time.monotonic() < until:
            time.sleep(_LOOK_EVERY_S)
        return place in _AWAITING

    def _place_with(self, future: Future[Any]) -> str:
        """The function in which the thread deals with the future; there is no public way to ask."""
        frame = sys._current_frames().get(self._thread)  # noqa: SLF001 - documented
        while frame is not None:
            name = frame.f_code.co_qualname
            variable = "self" if name in _AWAITING else "future" if name == _HANDING else ""
            if variable and frame.f_locals.get(variable) is future:
                return name
            frame = frame.f_back
        return ""
