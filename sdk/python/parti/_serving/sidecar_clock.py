"""Converts lease deadlines from the sidecar's clock to this process's clock.

Leases end at times of the sidecar's CLOCK_BOOTTIME, which all processes of a machine share. A
virtual machine or a time namespace has its own, so the offset is estimated. Each lease carries the
time at which it was written and cannot arrive earlier. That gives an upper bound, and the smallest
of the recent samples is used. Until there are enough samples, the lower bound from the welcome is
used, which can only end a lease early: the welcome was written after it was requested.

The clocks count as the same if the welcome's bounds allow that. A slow welcome can thus hide an
offset, so the upper bound still shortens the leases if it proves that this clock is behind.
"""

import logging
from collections import deque
from math import ceil
from typing import Final

# Number of clock readings to keep; one arrives with each lease, several times a second.
SAMPLES: Final = 16

logger = logging.getLogger("parti.worker")


class SidecarClock:
    """Converts times of the sidecar's clock to times of this process's clock."""

    def __init__(self) -> None:
        self._ahead_least_ms = 0  # lower bound of this clock minus the sidecar's
        self._ahead_most_ms: deque[int] = deque(maxlen=SAMPLES)
        self._is_ours = True
        self._last_written_ms = self._last_read_ms = 0

    def welcomed(self, theirs_ms: int, now_ms: int, took_s: float) -> None:
        """Estimate the offset from the welcome, and warn if the clocks differ.

        The welcome was written at `theirs_ms` (0 if unknown) and arrived `took_s` after
        it was requested.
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
        """Return the local deadline of a lease that the sidecar wrote at `theirs_ms`."""
        if not theirs_ms:
            return until_ms
        self._add_sample(theirs_ms, now_ms)
        if self._is_ours:
            return until_ms + min(0, *self._ahead_most_ms)
        if len(self._ahead_most_ms) < SAMPLES:
            return until_ms + self._ahead_least_ms
        return until_ms + min(self._ahead_most_ms)

    def _add_sample(self, theirs_ms: int, now_ms: int) -> None:
        """Record a lease's upper bound. Leases that have piled up during a pause count as one.

        They were all read late, and would otherwise displace the accurate samples.
        """
        read_ms, written_ms = now_ms - self._last_read_ms, theirs_ms - self._last_written_ms
        if self._last_written_ms and 2 * read_ms < written_ms:
            self._ahead_most_ms.pop()
        self._last_written_ms, self._last_read_ms = theirs_ms, now_ms
        self._ahead_most_ms.append(now_ms - theirs_ms)
