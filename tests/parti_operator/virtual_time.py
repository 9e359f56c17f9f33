"""An event loop on virtual time, which jumps ahead whenever all tasks are waiting.

`run_virtual(main())` runs a coroutine on it. A deadlock fails at once instead of hanging.
"""

import asyncio
import selectors
from collections.abc import Coroutine
from typing import Any


class _JumpingSelector(selectors.SelectSelector):
    """A selector that advances the virtual clock by the timeout instead of sleeping."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 1_000.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        ready = super().select(0)
        if not ready:
            if timeout is None:
                raise RuntimeError("everything waits for ever: nothing is scheduled")
            self.now_s += timeout
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop whose `time` is the virtual clock, in seconds."""

    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.now_s

    def skip(self, seconds: float) -> None:
        """Advance the clock without running anything, as a blocking call does."""
        self._jumping.now_s += seconds


def run_virtual[Result](main: Coroutine[Any, Any, Result]) -> Result:
    """Run a coroutine to completion on virtual time and return its result."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(main)


def now_ms() -> int:
    """Return the running loop's time in milliseconds."""
    return round(asyncio.get_running_loop().time() * 1000)
