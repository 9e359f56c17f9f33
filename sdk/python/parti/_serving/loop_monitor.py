"""Says when the event loop of a worker stands still, for how long and, where it can, in what.

A call that blocks in an async handler keeps everything waiting, also the answers to the sidecar,
which gives up a worker that is silent for too long. The loop notes twice within the limit that it
runs. A thread looks at that; if the note is old it logs the stack of the loop's thread. Where that
thread could not run either (the process was paused, or a call kept all threads), the loop says
afterwards how long it was.
"""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import os
import re
import tempfile
import threading
import time
from typing import IO, Final

from parti._limits import WAIT_MS_MAX

logger = logging.getLogger("parti.worker")

FRAMES_SHOWN: Final = 8  # the innermost of a stack
FRESH_S: Final = 5.0  # a standstill explains what happens within this time after it


class LoopWatch:
    """Watches the running loop from `start` to `stop`; without a limit it does nothing."""

    def __init__(self, limit_s: float | None) -> None:
        if limit_s is not None and limit_s <= 0:
            raise ValueError("blocked_after must be above 0 s, or None for never")
        self._limit_s = limit_s
        self._every_s = min(limit_s or 0.0, WAIT_MS_MAX / 1000) / 2
        self._noted_at = 0.0
        self._last_s = 0.0  # how long the last standstill was, and when it ended
        self._last_at = -FRESH_S
        self._timer: asyncio.TimerHandle | None = None
        self._over = threading.Event()

    def start(self) -> None:
        """Begin; call it in the loop."""
        if self._limit_s is not None:
            self._noted_at = time.monotonic()
            self._note()
            watch = threading.Thread(
                target=self._watch, args=(threading.get_ident(),), name="parti-loop-watch"
            )
            watch.daemon = True
            watch.start()

    def stop(self) -> None:
        """End."""
        self._over.set()
        if self._timer is not None:
            self._timer.cancel()

    def explain(self) -> str:
        """What to add to the news that the sidecar is gone; empty if the loop ran all the time."""
        self._look_back()
        if time.monotonic() - self._last_at > FRESH_S:
            return ""
        return f"; before, the event loop was blocked for {self._last_s:.1f} s and answered nothing"

    # -- in the loop

    def _note(self) -> None:
        self._look_back()
        self._timer = asyncio.get_running_loop().call_later(self._every_s, self._note)

    def _look_back(self) -> None:
        if self._limit_s is None:
            return
        now = time.monotonic()
        stood_s = now - self._noted_at - self._every_s
        self._noted_at = now
        if stood_s >= self._limit_s:
            self._last_s, self._last_at = stood_s, now
            logger.warning("the event loop was blocked for %.1f s", stood_s)

    # -- in a thread of its own

    def _watch(self, loop_thread: int) -> None:
        assert self._limit_s is not None
        told_of = 0.0
        looked_at = time.monotonic()
        while not self._over.wait(self._every_s):
            now, noted_at = time.monotonic(), self._noted_at
            ran = now - looked_at < self._limit_s  # else this thread stood still as well
            looked_at = now
            if ran and now - noted_at >= self._limit_s + self._every_s and noted_at != told_of:
                told_of = noted_at
                logger.warning("the event loop is blocked, in\n%s", stack_of(loop_thread))


def stack_of(thread: int) -> str:
    """Return a thread's innermost calls from the interpreter's traceback dump, or "?"."""
    try:
        with _scratch_file() as dump:
            faulthandler.dump_traceback(dump, all_threads=True)
            dump.seek(0)
            sections = dump.read().decode(errors="replace").replace("\r", "").split("\n\n")
    except OSError:
        return "?"
    heading = re.compile(rf"Thread 0x0*{thread:x}\b")
    stack = next((each for each in sections if heading.match(each)), "?")
    return "\n".join(stack.splitlines()[: 1 + FRAMES_SHOWN])


def _scratch_file() -> IO[bytes]:
    """Open an anonymous file; in memory where possible, as containers are often read-only."""
    if hasattr(os, "memfd_create"):
        return os.fdopen(os.memfd_create("parti-stack"), "w+b")
    return tempfile.TemporaryFile()
