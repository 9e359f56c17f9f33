"""A log handler that never blocks on the reader of standard error.

A hung pipe or a paused terminal would block the event loop, and the member would lose its lease. A
line is written at once if there is room, and otherwise buffered for a background thread. Beyond a
limit lines are dropped, and their number is logged later.
"""

import logging
import os
import select
import sys
import threading
import time

from parti_common.logs import event

UNWRITTEN_BYTES_MAX = 4 << 20
LAST_LINES_S = 1.0  # how long the exit waits for buffered lines to be read

_log = logging.getLogger(__name__)


def log_output() -> LogOutput | None:
    """Return a handler for standard error; None if that is closed or a file, which never blocks."""
    if sys.stderr is None or sys.stderr.seekable():
        return None
    return LogOutput(sys.stderr.fileno(), sys.stderr.encoding)


class LogOutput(logging.Handler):
    """Writes only when `poll` shows room; O_NONBLOCK would affect other users of the descriptor."""

    def __init__(self, descriptor: int, encoding: str) -> None:
        super().__init__()
        self._descriptor = descriptor
        self._encoding = encoding
        self._unwritten = bytearray()
        self._dropped = 0
        self._catching_up = False

    def emit(self, record: logging.LogRecord) -> None:
        if len(self._unwritten) >= UNWRITTEN_BYTES_MAX:
            self._dropped += 1
            return
        try:
            self._add(f"{self.format(record)}\n".encode(self._encoding, "backslashreplace"))
        except Exception:  # noqa: BLE001  # a log handler must not raise
            self.handleError(record)

    def write_lines(self, lines: bytes) -> bool:
        """Write finished lines, or return False and drop them. They leave room for events."""
        assert self.lock is not None
        with self.lock:
            if len(self._unwritten) >= UNWRITTEN_BYTES_MAX // 2:
                self._dropped += lines.count(b"\n")
                return False
            self._add(lines)
            return True

    def _add(self, lines: bytes) -> None:
        self._unwritten += lines
        self._write_what_fits()
        if self._unwritten and not self._catching_up:
            threading.Thread(target=self._catch_up, name="log output", daemon=True).start()
            self._catching_up = True

    def flush(self) -> None:
        """Write the buffered lines for up to LAST_LINES_S; `logging` calls this at exit."""
        deadline = time.monotonic() + LAST_LINES_S
        assert self.lock is not None
        with self.lock:
            while self._unwritten and self._has_room(max(0, deadline - time.monotonic())):
                self._write_what_fits()

    def _catch_up(self) -> None:
        assert self.lock is not None
        while True:
            self._has_room(None)
            with self.lock:
                self._write_what_fits()
                if not self._unwritten:
                    self._catching_up = False
                    dropped, self._dropped = self._dropped, 0
                    break
        if dropped:
            event(
                _log,
                "log lines dropped: standard error was not read",
                level=logging.ERROR,
                lines=dropped,
            )

    def _write_what_fits(self) -> None:
        try:
            while self._unwritten and self._has_room(0):
                # Whole lines, because a sidecar and its gateway process write to the same pipe.
                end = self._unwritten.rfind(b"\n", 0, select.PIPE_BUF) + 1 or select.PIPE_BUF
                del self._unwritten[: os.write(self._descriptor, self._unwritten[:end])]
        except BlockingIOError:  # another writer filled the pipe
            return
        except OSError:  # the reader is gone
            self._unwritten.clear()

    def _has_room(self, within_s: float | None) -> bool:
        poller = select.poll()
        poller.register(self._descriptor, select.POLLOUT)
        return bool(poller.poll(None if within_s is None else within_s * 1000))
