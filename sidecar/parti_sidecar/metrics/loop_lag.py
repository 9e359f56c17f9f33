"""Measures the lag of the event loop."""

from __future__ import annotations

import asyncio

LOOP_PROBE_EVERY_MS = 100
LAG_WINDOW_PROBES = 100  # the worst lag reported is that of about the last ten seconds


class LoopLagProbe:
    """Measures how late a sleeping task is woken, which is the delay added to every message."""

    def __init__(self) -> None:
        self.last_ms = 0.0
        self.probes = 0
        self.lag_ms_total = 0.0
        self._recent = [0.0] * LAG_WINDOW_PROBES

    @property
    def worst_recent_ms(self) -> float:
        return max(self._recent)

    def record(self, lag_ms: float) -> None:
        self.last_ms = lag_ms
        self.lag_ms_total += lag_ms
        self._recent[self.probes % LAG_WINDOW_PROBES] = lag_ms
        self.probes += 1

    async def run(self) -> None:
        """Probe until cancelled; run it as a supervised task."""
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + LOOP_PROBE_EVERY_MS / 1000
            await asyncio.sleep(LOOP_PROBE_EVERY_MS / 1000)
            self.record(max(0.0, (loop.time() - due) * 1000))
