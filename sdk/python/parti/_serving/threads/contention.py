"""Warns once if plain handlers miss their deadlines because they compete for the CPU.

Threads that compute share the GIL or the cores, so all of them end late. The worker does not lower
their number itself, because handlers that wait need many threads.
"""

import logging
import time
from typing import Final

logger = logging.getLogger("parti.worker")

# Threads compute if they use this share of a core. It is well below 1, because of CPU limits.
COMPUTING_SHARE: Final = 0.3


class ContentionWatch:
    """Compares the late handlers and the CPU time with those of the previous check."""

    def __init__(self, thread_count: int) -> None:
        self._thread_count = thread_count
        self._may_warn = thread_count > 1
        self._last: tuple[int, int, float] | None = None  # the count, the time and the CPU time

    def check(self, late_count: int, now_ms: int) -> None:
        """Warn if further handlers were late while threads computed. Call this in the loop."""
        if not (self._may_warn and late_count):
            return
        cpu_ms = (time.process_time() - time.thread_time()) * 1000  # without the event loop's
        last_count, last_ms, last_cpu_ms = self._last or (late_count, now_ms, cpu_ms)
        self._last = late_count, now_ms, cpu_ms
        if late_count > last_count and cpu_ms - last_cpu_ms > COMPUTING_SHARE * (now_ms - last_ms):
            self._may_warn = False
            logger.warning(
                "plain handlers miss their deadlines while up to %d threads compete for the CPU: "
                "if they mostly compute, pass Worker(threads=1), or the number of cores if they "
                "release the GIL",
                self._thread_count,
            )
