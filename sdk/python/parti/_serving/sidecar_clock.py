"""The clock of the sidecar, by this process's own.

Leases end at moments of the sidecar's CLOCK_BOOTTIME. On one machine that is everybody's clock. A
virtual machine or a time namespace has its own: then what a lease says is converted. Each lease
says when it was written, and cannot have come before: that bounds the difference from one side, and
the least of the last few counts. Until there are enough, the other bound does: the welcome cannot
have been written before it was asked for. It only ends a lease early.
"""

from __future__ import annotations

import logging
from collections import deque
from math import ceil
from typing import Final

LOOKS: Final = 16  # leases come several times a second

logger = logging.getLogger("parti.worker")


class SidecarClock:
    """Converts moments of the sidecar's clock into those of this process."""

    def __init__(self) -> None:
        self._ahead_least_ms = 0  # of this clock before the sidecar's
        self._ahead_most_ms: deque[int] = deque(maxlen=LOOKS)
        self._is_ours = True

    def welcomed(self, theirs_ms: int, now_ms: int, took_s: float) -> None:
        """Compare the clocks. The welcome was written at `theirs_ms` (0: an old sidecar, which does
        not say so), and has come `took_s` after it was asked for.
        """
        if not theirs_ms:
            return
        most_ms = now_ms - theirs_ms
        self._ahead_least_ms = most_ms - ceil(took_s * 1000) - 1
        self._ahead_most_ms.append(most_ms)
        self._is_ours = self._ahead_least_ms <= 0 <= most_ms
        if not self._is_ours:
            logger.warning(
                "this process and its sidecar have different boot clocks (%+d ms): leases are"
                " converted. They should run on one machine, without time namespaces between them",
                self._ahead_least_ms,
            )

    def here(self, until_ms: int, theirs_ms: int, now_ms: int) -> int:
        """When a lease ends here that was written at `theirs_ms`."""
        if self._is_ours or not theirs_ms:
            return until_ms
        self._ahead_most_ms.append(now_ms - theirs_ms)
        if len(self._ahead_most_ms) < LOOKS:
            return until_ms + self._ahead_least_ms
        return until_ms + min(self._ahead_most_ms)
