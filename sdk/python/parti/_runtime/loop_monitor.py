"""Logs when a worker's event loop is blocked, for how long and, if possible, in which call.

A blocking call in an async handler also delays the answers to the sidecar, which drops a worker
that is silent for too long. The loop records a heartbeat twice per limit. A monitor thread logs the
loop's stack when the heartbeat is late. The loop itself logs the duration afterwards, which also
covers cases in which the monitor could not run (a paused process, or a call that held the GIL).
"""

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

FRAMES_SHOWN: Final = 8  # innermost frames of a logged stack
FRESH_S: Final = 5.0  # a stall is mentioned in a disconnect within this time after it


class LoopWatch:
    """Monitors the running loop from `start` to `stop`; does nothing if the limit is None."""

    def __init__(self, limit_s: float | None) -> None:
        if limit_s is not None and limit_s <= 0:
            raise ValueError("blocked_after must be above 0 s, or None for never")
        self._limit_s = limit_s
        self._every_s = min(limit_s or 0.0, WAIT_MS_MAX / 1000) / 2
        self._heartbeat_at = 0.0
        # The duration of the event loop's last stall; the next attribute is the time when it ended.
        self._last_s = 0.0
        self._last_at = -FRESH_S
        self._timer: asyncio.TimerHandle | None = None
        self._over = threading.Event()

    def start(self) -> None:
        """Start the heartbeat and the monitor thread; call this in the loop."""
        if self._limit_s is not None:
            self._heartbeat_at = time.monotonic()
            self._heartbeat()
            watch = threading.Thread(
                target=self._watch, args=(threading.get_ident(),), name="parti-loop-watch"
            )
            watch.daemon = True
            watch.start()

    def stop(self) -> None:
        """Stop the heartbeat and the monitor thread."""
        self._over.set()
        if self._timer is not None:
            self._timer.cancel()

    def explain(self) -> str:
        """Return a suffix for the disconnect warning if the loop stalled recently, or ""."""
        self._record_stall()
        if time.monotonic() - self._last_at > FRESH_S:
            return ""
        return f"; before, the event loop was blocked for {self._last_s:.1f} s and answered nothing"

    # -- in the loop

    def _heartbeat(self) -> None:
        self._record_stall()
        self._timer = asyncio.get_running_loop().call_later(self._every_s, self._heartbeat)

    def _record_stall(self) -> None:
        if self._limit_s is None:
            return
        now = time.monotonic()
        stalled_s = now - self._heartbeat_at - self._every_s
        self._heartbeat_at = now
        if stalled_s >= self._limit_s:
            self._last_s, self._last_at = stalled_s, now
            logger.warning("the event loop was blocked for %.1f s", stalled_s)

    # -- in the monitor thread

    def _watch(self, loop_thread: int) -> None:
        assert self._limit_s is not None
        reported_heartbeat = 0.0
        checked_at = time.monotonic()
        while not self._over.wait(self._every_s):
            now, heartbeat_at = time.monotonic(), self._heartbeat_at
            # If this monitor thread itself woke late, it was stalled together with the event loop.
            ran = now - checked_at < self._limit_s
            checked_at = now
            if (
                ran
                and now - heartbeat_at >= self._limit_s + self._every_s
                and heartbeat_at != reported_heartbeat
            ):
                reported_heartbeat = heartbeat_at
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
